//! The transmission phase: receives a client's requests, and submits them in batches.

use super::Answers;
use crate::Shell;
use crate::front_end::{Client, Ended, READ_BYTES, Tag};
use crate::socket::ClientSocket;
use bytes::BytesMut;
use quoin_gateway::nbd;
use quoin_nbd::{ProtocolError, Received, Transmission};
use quoin_os::landing::{CHUNK_BYTES_MAX, Chunk};
use quoin_transport::seldom;
use std::io;
use std::pin::pin;

/// The transmission phase of one client.
pub(super) struct Session<'a> {
    shell: &'a Shell,
    socket: &'a ClientSocket,
    client: &'a Client,
    transmission: Transmission,
    answers: &'a Answers,
    /// The payload of a large write, which is received outside of the input.
    arriving: Option<Chunk>,
    /// Whether the input has grown for a very large write. An idle connection would keep that memory for good.
    has_grown: bool,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        shell: &'a Shell,
        socket: &'a ClientSocket,
        client: &'a Client,
        transmission: Transmission,
        answers: &'a Answers,
    ) -> Self {
        Self { shell, socket, client, transmission, answers, arriving: None, has_grown: false }
    }

    pub(super) async fn run(&mut self, input: &mut BytesMut) -> Result<(), Ended> {
        let (shell, client) = (self.shell, self.client);
        let mut shutdown = pin!(seldom(shell.shutdown.cancelled()));
        loop {
            let leaving = self.take_requests(input)?;
            if leaving || shell.shutdown.is_cancelled() {
                return client.leave().await;
            }
            tokio::select! {
                // The client may only have ended its writing side, and still wait for answers.
                has_more = self.receive(input) => if !has_more? { return client.leave().await },
                () = &mut shutdown => {}
            }
        }
    }

    /// Submits the complete requests in the input, as long as there is room for their answers. `true`: the client
    /// disconnects.
    fn take_requests(&mut self, input: &mut BytesMut) -> Result<bool, Ended> {
        let client = self.client;
        client.batch(|core, _| {
            while client.may_submit()
                && let Some(received) = self.next_request(input)?
            {
                match received {
                    Received::Request(request) => {
                        let (operation, reply_to) = nbd::begin(request);
                        let tag = Tag(self.answers.requests.borrow_mut().insert(reply_to));
                        client.submit(core, tag, operation)?;
                    }
                    Received::Answered(answered) => client.send(answered.reply),
                    Received::Disconnect => return Ok(true),
                }
            }
            Ok(false)
        })
    }

    fn next_request(&mut self, input: &mut BytesMut) -> Result<Option<Received>, ProtocolError> {
        match self.arriving.take_if(|payload| payload.is_full()) {
            Some(payload) => Ok(Some(self.transmission.payload_arrived(payload.freeze()))),
            None => self.transmission.next_request(input),
        }
    }

    /// Waits until a request can be taken, or more bytes have arrived. `false`: no more will come.
    async fn receive(&mut self, input: &mut BytesMut) -> io::Result<bool> {
        if !self.client.may_submit() {
            self.client.room().await;
            return Ok(true);
        }
        let missing = self.transmission.missing(input);
        if missing == 0 || self.arriving.as_ref().is_some_and(Chunk::is_full) {
            // There was no room for the request a moment ago, but now there is.
            return Ok(true);
        }
        let is_large = input.len() + missing > CHUNK_BYTES_MAX;
        if std::mem::replace(&mut self.has_grown, is_large) && !is_large {
            *input = BytesMut::from(&input[..]);
        }
        self.client.room_to_receive(input.len() + missing).await;
        self.begin_landing(input);
        let read = match &mut self.arriving {
            None => self.socket.fill(input, missing.max(READ_BYTES)).await?,
            Some(payload) => {
                let read = self.socket.fill_into(payload.unfilled()).await?;
                payload.advance(read);
                read
            }
        };
        self.client.received(read);
        Ok(read > 0)
    }

    /// Arranges for the payload of a large write to be received [where it can stay](Client::landing).
    fn begin_landing(&mut self, input: &mut BytesMut) {
        let Some(bytes) = self.transmission.awaited_write() else { return };
        if self.arriving.is_none()
            && let Some(mut chunk) = self.client.landing(bytes)
        {
            chunk.fill_from(input);
            self.arriving = Some(chunk);
        }
    }
}
