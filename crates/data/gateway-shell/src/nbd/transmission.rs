//! The transmission phase: receives a client's requests, and submits them in batches.

use super::{Answers, QueueSink};
use crate::Shell;
use crate::front_end::{Client, Ended, READ_BYTES, Tag};
use crate::socket::ClientSocket;
use bytes::{BufMut, BytesMut};
use quoin_gateway::nbd::{self, Sink};
use quoin_nbd::{ProtocolError, Received, Transmission};
use quoin_os::landing::{CHUNK_BYTES_MAX, Chunk};
use quoin_transport::seldom;
use std::io;
use std::pin::pin;
use std::time::Duration;

/// How often to look whether a client that waits has gone. Its socket has unread requests, so no event would say that.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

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
        let shell = self.shell;
        let mut shutdown = pin!(seldom(shell.shutdown.cancelled()));
        loop {
            let leaving = self.take_requests(input)?;
            if leaving || shell.shutdown.is_cancelled() {
                return self.leave().await;
            }
            tokio::select! {
                // The client may only have ended its writing side, and still wait for answers.
                has_more = self.receive(input) => if !has_more? { return self.leave().await },
                () = &mut shutdown => {}
            }
        }
    }

    /// Sends the last answers, unless the client has gone.
    async fn leave(&self) -> Result<(), Ended> {
        self.unless_vanished(self.client.leave()).await.unwrap_or(Ok(()))
    }

    /// Waits for something, but no longer than the client takes answers.
    async fn unless_vanished<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = wait => Some(done),
            () = self.vanished() => None,
        }
    }

    /// Waits until a client that is owed an answer is known not to take it.
    ///
    /// Over TCP, a client that has closed its connection looks like one that has only ended its requests, until it is sent
    /// something. So it gets the first byte of the next reply at once.
    async fn vanished(&self) {
        while !self.socket.has_hung_up() {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        let is_owed = !self.answers.requests.borrow().is_empty();
        if is_owed && !self.answers.has_begun.replace(true) {
            self.client.queue(|queue| queue.append(|out| out.put_u8(self.answers.encoder.first_byte())));
            self.client.flush();
        }
        self.socket.hung_up().await;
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
                    Received::Answered(answered) => client.queue(|queue| {
                        QueueSink(queue, &self.answers.has_begun)
                            .header(|out| out.put_slice(&answered.reply));
                    }),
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
            return Ok(self.unless_vanished(self.client.room()).await.is_some());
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
        if self.unless_vanished(self.client.room_to_receive(input.len() + missing)).await.is_none() {
            return Ok(false);
        }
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
