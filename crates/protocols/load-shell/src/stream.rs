//! The socket of an NBD connection, and its handshake.

use crate::export::UNIX;
use crate::{Error, Export};
use bytes::BytesMut;
use quoin_nbd::client::{ClientHandshake, ClientStep, OpenedExport};
use quoin_os::clock::now;
use quoin_types::Moment;
use socket2::Socket;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::time::Duration;

const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How often a blocked call checks whether it should give up.
const WAKE_EVERY: Duration = Duration::from_millis(100);

/// A socket whose calls end when the export is cancelled or its patience runs out.
#[derive(Debug)]
pub(crate) struct Stream {
    socket: Socket,
    export: Export,
    /// The start of the handshake, or of the last request.
    pub(crate) begun: Moment,
}

impl Stream {
    pub(crate) fn open(
        export: &Export,
        handshake: &mut ClientHandshake,
    ) -> Result<(Self, OpenedExport), Error> {
        let begun = now();
        export.may_continue(begun)?;
        let address = &export.address;
        let socket = connect(address).map_err(|error| Error::Broken(format!("{address}: {error}")))?;
        let mut stream = Self { socket, export: export.clone(), begun };
        let mut input = BytesMut::new();
        loop {
            match handshake.advance(&mut input).map_err(|error| Error::Refused(error.to_string()))? {
                ClientStep::NeedMore { missing } => {
                    let received = input.len();
                    input.resize(received + missing, 0);
                    stream.receive(&mut input[received..])?;
                }
                ClientStep::Send(bytes) => stream.send(&bytes)?,
                ClientStep::Opened(opened) => return Ok((stream, opened)),
            }
        }
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.transfer(bytes.len(), |socket, done| socket.write(&bytes[done..]))
    }

    pub(crate) fn receive(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        self.transfer(bytes.len(), |socket, done| socket.read(&mut bytes[done..]))
    }

    fn transfer(
        &mut self,
        length: usize,
        mut step: impl FnMut(&mut Socket, usize) -> io::Result<usize>,
    ) -> Result<(), Error> {
        let mut done = 0;
        while done < length {
            self.export.may_continue(self.begun)?;
            match step(&mut self.socket, done) {
                Ok(0) => return Err(Error::Broken("the server has closed it".to_owned())),
                Ok(bytes) => done += bytes,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) => return Err(Error::broken(&error)),
            }
        }
        Ok(())
    }
}

fn connect(address: &str) -> io::Result<Socket> {
    let socket = match address.strip_prefix(UNIX) {
        Some(path) => Socket::from(UnixStream::connect(path)?),
        None => Socket::from(connect_tcp(address)?),
    };
    socket.set_read_timeout(Some(WAKE_EVERY))?;
    socket.set_write_timeout(Some(WAKE_EVERY))?;
    Ok(socket)
}

fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let mut last_error = io::Error::from(ErrorKind::AddrNotAvailable);
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, CONNECT_MAX) {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}
