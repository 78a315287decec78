//! An NBD connection with simple replies and one request in flight.

use crate::stream::Stream;
use crate::{Disk, Error, Export};
use quoin_load::{Attachment, Kind, Request};
use quoin_nbd::Errno;
use quoin_nbd::client::{ClientHandshake, Command, OpenedExport, RelayError, SimpleReply};
use quoin_os::clock::now;
use std::io;

/// An open export.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    opened: OpenedExport,
    cookie: u64,
}

impl Connection {
    pub(crate) fn open(export: &Export, mut handshake: ClientHandshake) -> Result<Self, Error> {
        let (stream, opened) = Stream::open(export, &mut handshake)?;
        Ok(Self { stream, opened, cookie: 0 })
    }

    /// The size of the export.
    pub const fn size_bytes(&self) -> u64 {
        self.opened.size_bytes
    }

    const fn command(&self, kind: Kind) -> Command {
        match kind {
            Kind::Read => Command::Read,
            Kind::Write { fua } => Command::Write { fua },
            // Quoin promises that trimmed blocks read as zeroes, but NBD does not.
            Kind::Trim if self.opened.attachment.is_some() => Command::Trim,
            Kind::Trim => Command::WriteZeroes,
            Kind::Flush => Command::Flush,
        }
    }
}

impl Disk for Connection {
    fn call(&mut self, request: Request, data: &[u8]) -> Result<Vec<u8>, Error> {
        self.cookie += 1;
        self.stream.begun = now();
        let mut message = self.command(request.kind).header(self.cookie, request.offset(), request.length());
        message.extend_from_slice(data);
        self.stream.send(&message)?;

        let mut header = [0; SimpleReply::BYTES];
        self.stream.receive(&mut header)?;
        let SimpleReply { errno, cookie } =
            SimpleReply::parse(&header).map_err(|error| Error::broken(&error))?;
        if cookie != self.cookie {
            return Err(Error::broken(&RelayError::CookieUnknown(cookie)));
        }
        if errno == Errno::Shutdown.code() {
            return Err(Error::Broken("the server no longer serves the export".to_owned()));
        }
        if errno != 0 {
            // NBD's error numbers are those of Linux.
            let reason = io::Error::from_raw_os_error(errno.cast_signed());
            return Err(Error::Failed(format!("{request} failed: {reason}")));
        }
        let mut answer = vec![0; if request.kind == Kind::Read { request.length() as usize } else { 0 }];
        self.stream.receive(&mut answer)?;
        Ok(answer)
    }

    fn attachment(&self) -> Option<Attachment> {
        self.opened
            .attachment
            .map(|told| Attachment { epoch: told.epoch, unbroken_since: told.unbroken_since })
    }
}
