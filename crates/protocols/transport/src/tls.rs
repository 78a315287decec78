//! The records of a TLS connection whose handshake has ended.

use bytes::{Buf, BytesMut};
use parking_lot::FairMutex;
use rustls::Connection;
use std::io::{self, BufRead, IoSlice, Write};
use std::sync::Arc;
use tokio::net::TcpStream;

/// How much encrypted output waits for the socket at most. It stays in the processor's cache until it is sent.
const OUTPUT_BYTES_MAX: usize = 256 << 10;
/// How much is read from the socket at once. rustls itself would read one record at a time, or less.
const READ_BYTES_MIN: usize = 32 << 10;
const READ_BYTES_MAX: usize = 256 << 10;

/// The state of both directions, which rustls cannot separate. The owner reads while a sender may write. The lock is
/// fair, so the owner waits for one piece of output at most.
#[derive(Clone, Debug)]
pub(crate) struct Session(Arc<FairMutex<Connection>>);

#[derive(Debug)]
pub(crate) struct Tls {
    pub(crate) session: Session,
    /// What was received and is not decrypted yet.
    incoming: BytesMut,
    /// Whether a read may succeed without the socket.
    pub(crate) has_more: bool,
}

impl Tls {
    pub(crate) fn new(mut session: Connection) -> Self {
        session.set_buffer_limit(Some(OUTPUT_BYTES_MAX));
        let session = Session(Arc::new(FairMutex::new(session)));
        // Data may have come together with the end of the handshake.
        Self { session, incoming: BytesMut::new(), has_more: true }
    }

    /// Passes up to `room` decrypted bytes to `put`, and returns how many; 0 at the end. `receive` reads the socket once.
    pub(crate) fn read(
        &mut self,
        room: usize,
        receive: impl FnOnce(&mut BytesMut) -> io::Result<usize>,
        mut put: impl FnMut(&[u8]),
    ) -> io::Result<usize> {
        let mut read = if self.has_more { self.decrypt(room, &mut put)? } else { Some(0) };
        if read == Some(0) {
            self.incoming.reserve(room.clamp(READ_BYTES_MIN, READ_BYTES_MAX));
            if receive(&mut self.incoming)? == 0 {
                return Ok(0);
            }
            read = self.decrypt(room, &mut put)?;
        }
        match read {
            Some(0) => Err(io::ErrorKind::WouldBlock.into()),
            read => Ok(read.unwrap_or(0)),
        }
    }

    /// Decrypts what has been received. `None` at the end of the session.
    fn decrypt(&mut self, room: usize, put: &mut impl FnMut(&[u8])) -> io::Result<Option<usize>> {
        let mut session = self.session.0.lock();
        let mut read = 0;
        self.has_more = true;
        while read < room {
            let mut reader = session.reader();
            match reader.fill_buf() {
                Ok([]) => return Ok((read > 0).then_some(read)),
                Ok(plain) => {
                    let count = plain.len().min(room - read);
                    put(&plain[..count]);
                    reader.consume(count);
                    read += count;
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.incoming.is_empty() => {
                    self.has_more = false;
                    break;
                }
                Err(_) => {
                    let taken = session.read_tls(&mut self.incoming.as_ref())?;
                    self.incoming.advance(taken);
                    session.process_new_packets().map_err(io::Error::other)?;
                }
            }
        }
        Ok(Some(read))
    }
}

impl Session {
    /// Encrypts as many of the bytes as there is room for, and sends what the socket takes.
    pub(crate) fn write(&self, socket: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if !self.flush(socket)? {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let taken = self.0.lock().writer().write_vectored(slices)?;
        self.flush(socket).map(|_| taken)
    }

    /// Sends as much of the encrypted output as the socket takes. `true`: all of it.
    pub(crate) fn flush(&self, socket: &TcpStream) -> io::Result<bool> {
        let mut session = self.0.lock();
        while session.wants_write() {
            match session.write_tls(&mut Writer(socket)) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

struct Writer<'a>(&'a TcpStream);

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
