//! An NBD connection for large transfers. Each call sends many requests at once, and waits for all their replies.

use crate::stream::Stream;
use crate::{Error, Export};
use quoin_nbd::client::{ClientHandshake, Command, Content, Malformed, OpenedExport, ReplyPart};
use quoin_nbd::{StatusExtent, status_flag};
use quoin_os::clock::now;
use std::io;
use std::ops::Range;

/// A read is split into requests of this size, so that the server works on one while it sends another.
const READ_BYTES: usize = 512 << 10;
/// No reply is taken while requests are sent. So few replies fit into any socket, so the server never waits.
const IN_FLIGHT_MAX: usize = 64;

/// An open export. After an error, it is of no more use.
#[derive(Debug)]
pub struct Bulk {
    stream: Stream,
    opened: OpenedExport,
    tells_allocation: bool,
}

/// A write or a trim of at most 32 MiB.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change<'a> {
    /// Its place, in bytes.
    pub offset: u64,
    /// What the range is to contain.
    pub data: &'a [u8],
    /// Whether that is only zeroes, and a trim will do. Only Quoin promises that trimmed blocks read as zeroes.
    pub trims: bool,
}

/// A request that was sent. Its cookie is its index among those in flight.
struct Awaited<'a> {
    offset: u64,
    /// For the data of a read.
    buffer: &'a mut [u8],
    filled_bytes: usize,
    extents: Vec<StatusExtent>,
    is_answered: bool,
}

impl Bulk {
    pub(crate) fn open(export: &Export, mut handshake: ClientHandshake) -> Result<Self, Error> {
        let (stream, opened) = Stream::open(export, &mut handshake)?;
        Ok(Self { stream, opened, tells_allocation: handshake.tells_allocation() })
    }

    /// What the server has said about the export.
    pub const fn opened(&self) -> OpenedExport {
        self.opened
    }

    /// Fills the buffer.
    ///
    /// # Errors
    /// The connection or a request has failed.
    pub fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), Error> {
        let piece_bytes = (self.opened.payload_bytes_max as usize).clamp(512, READ_BYTES);
        let mut pieces = buffer.chunks_mut(piece_bytes).zip((offset..).step_by(piece_bytes)).peekable();
        while pieces.peek().is_some() {
            let mut awaited = Vec::new();
            for (buffer, offset) in pieces.by_ref().take(IN_FLIGHT_MAX) {
                let sent = self.send(Command::Read, awaited.len(), offset, buffer.len())?;
                awaited.push(Awaited { buffer, ..sent });
            }
            self.await_all(&mut awaited)?;
        }
        Ok(())
    }

    /// Makes these changes, in any order.
    ///
    /// # Errors
    /// The connection or a request has failed.
    pub fn change(&mut self, changes: &[Change<'_>]) -> Result<(), Error> {
        for batch in changes.chunks(IN_FLIGHT_MAX) {
            let mut awaited = Vec::new();
            for &Change { offset, data, trims } in batch {
                let command = if trims { Command::Trim } else { Command::Write { fua: false } };
                awaited.push(self.send(command, awaited.len(), offset, data.len())?);
                self.stream.send(if trims { &[] } else { data })?;
            }
            self.await_all(&mut awaited)?;
        }
        Ok(())
    }

    /// Makes the answered changes durable.
    ///
    /// # Errors
    /// The connection or the request has failed.
    pub fn flush(&mut self) -> Result<(), Error> {
        let awaited = self.send(Command::Flush, 0, 0, 0)?;
        self.await_all(&mut [awaited])
    }

    /// The parts of a range, of less than 4 GiB, that may have something else than zeroes, in order.
    ///
    /// # Errors
    /// The connection or a request has failed.
    pub fn data_in(&mut self, range: Range<u64>) -> Result<Vec<Range<u64>>, Error> {
        if !self.tells_allocation {
            return Ok(vec![range]);
        }
        let (mut data, mut at) = (Vec::new(), range.start);
        while at < range.end {
            let mut awaited = [self.send(Command::BlockStatus, 0, at, (range.end - at) as usize)?];
            self.await_all(&mut awaited)?;
            let [Awaited { extents, .. }] = awaited;
            if extents.is_empty() {
                return Err(Malformed.into());
            }
            for extent in extents {
                let end = range.end.min(at.saturating_add(extent.len));
                data.extend((extent.flags & status_flag::ZERO == 0 && at < end).then_some(at..end));
                at = end;
            }
        }
        Ok(data)
    }

    fn send<'a>(
        &mut self,
        command: Command,
        index: usize,
        offset: u64,
        len: usize,
    ) -> Result<Awaited<'a>, Error> {
        self.stream.begun = now();
        let len = u32::try_from(len).expect("the caller keeps requests small");
        self.stream.send(&command.header(index as u64, offset, len))?;
        Ok(Awaited { offset, buffer: &mut [], filled_bytes: 0, extents: Vec::new(), is_answered: false })
    }

    fn await_all(&mut self, awaited: &mut [Awaited<'_>]) -> Result<(), Error> {
        while awaited.iter().any(|one| !one.is_answered) {
            self.stream.begun = now();
            let ReplyPart { cookie, is_last, content } = ReplyPart::read(|bytes| self.stream.receive(bytes))?;
            let one = awaited.get_mut(cookie as usize).filter(|one| !one.is_answered).ok_or(Malformed)?;
            match content {
                Content::None => {}
                Content::Simple => self.stream.receive(one.part(one.offset, one.buffer.len())?)?,
                Content::Data { offset, len } => self.stream.receive(one.part(offset, len as usize)?)?,
                Content::Hole { offset, len } => one.part(offset, len as usize)?.fill(0),
                Content::Extents(extents) => one.extents = extents,
                Content::Error(errno) => {
                    // NBD's error numbers are those of Linux.
                    let reason = io::Error::from_raw_os_error(errno.cast_signed());
                    return Err(Error::Failed(format!("a request at byte {} failed: {reason}", one.offset)));
                }
            }
            // Otherwise the buffer's former content would pass for the export's.
            if is_last && one.filled_bytes != one.buffer.len() {
                return Err(Malformed.into());
            }
            one.is_answered = is_last;
        }
        Ok(())
    }
}

impl Awaited<'_> {
    /// The place for a part of the data, which then counts as filled.
    fn part(&mut self, offset: u64, len: usize) -> Result<&mut [u8], Malformed> {
        let start = offset.checked_sub(self.offset).ok_or(Malformed)?;
        self.filled_bytes += len;
        self.buffer.get_mut(start as usize..).and_then(|rest| rest.get_mut(..len)).ok_or(Malformed)
    }
}
