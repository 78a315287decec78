//! Reads the journal batch by batch, for recovery and the offline check.

use crate::format::batch::{self, BatchHeader};
use crate::format::checkpoint::Checkpoint;
use crate::format::record::Record;
use crate::format::{BLOCK, Salt, round_up};
use crate::journal::ring::Ring;
use crate::{Error, Lsn};
use bytes::Bytes;
use quoin_disk::Dir;

/// How much of the journal is read at once to search for headers.
const SCAN_BYTES: usize = 1 << 20;

/// The place in the journal, and what was found so far.
pub(crate) struct Reader {
    ring: Ring,
    disk: Salt,
    salt: Salt,
    incarnation: u64,
    /// Where the live part begins. It is at most as long as the ring.
    start: u64,
    pub(crate) position: u64,
    pub(crate) next: Lsn,
    /// No record after this one is read.
    pub(crate) limit: Lsn,
    /// Whether it is known that there is no record, so that not even the first header is read.
    pub(crate) is_empty: bool,
    /// E4: the highest durable position that any batch header reports.
    pub(crate) durable: Lsn,
    /// The checkpoint at which reading began, and the latest one that any batch header names.
    checkpoint: u64,
    latest_checkpoint: u64,
}

impl Reader {
    /// Begins at the checkpoint.
    pub(crate) fn new(ring: Ring, disk: Salt, checkpoint: &Checkpoint) -> Self {
        Self {
            ring,
            disk,
            salt: disk.of_incarnation(checkpoint.incarnation),
            incarnation: checkpoint.incarnation,
            start: checkpoint.position,
            position: checkpoint.position,
            next: Lsn(checkpoint.lsn.0 + 1),
            limit: Lsn(u64::MAX),
            is_empty: false,
            durable: checkpoint.lsn,
            checkpoint: checkpoint.number,
            latest_checkpoint: checkpoint.number,
        }
    }

    /// E2: fails if a later checkpoint was once durable. Slots that it freed may have been used again, and replaying
    /// from this one would write old data over new.
    pub(crate) fn check_checkpoint(&self) -> Result<(), Error> {
        if self.latest_checkpoint > self.checkpoint {
            let (latest, found) = (self.latest_checkpoint, self.checkpoint);
            let detail = format!("number {latest} was durable, but only {found} can be read");
            return Err(Error::corrupt("the checkpoint", detail));
        }
        Ok(())
    }

    fn note(&mut self, header: &BatchHeader) {
        self.durable = self.durable.max(header.durable_lsn);
        self.latest_checkpoint = self.latest_checkpoint.max(header.checkpoint);
    }

    /// The last record that was read.
    pub(crate) fn end(&self) -> Lsn {
        Lsn(self.next.0 - 1)
    }

    /// The records of the next batch up to the first invalid one, and whether all of them were valid.
    pub(crate) fn next_batch(&mut self) -> Result<Option<(Vec<Record>, bool)>, Error> {
        let left = self.start + self.ring.bytes() - self.position;
        if self.is_empty || left < BLOCK as u64 {
            return Ok(None);
        }
        let mut block = [0; batch::HEADER_BYTES];
        self.ring.read(self.position, &mut block).map_err(Error::io("reading the journal"))?;
        let Some(header) = BatchHeader::decode(&block, self.disk) else { return Ok(None) };
        let total = round_up(batch::HEADER_BYTES + header.body_bytes as usize, BLOCK) as u64;
        if header.incarnation != self.incarnation || header.first_lsn != self.next || total > left {
            return Ok(None);
        }
        self.note(&header);
        let mut body = vec![0; header.body_bytes as usize];
        let body_position = self.position + batch::HEADER_BYTES as u64;
        self.ring.read(body_position, &mut body).map_err(Error::io("reading the journal"))?;
        let mut rest = Bytes::from(body);
        let mut records = Vec::new();
        for _ in 0..header.records {
            if self.next > self.limit {
                return Ok(Some((records, false)));
            }
            let Some((record, length)) = Record::decode(&rest, self.next, self.salt, self.disk) else {
                quoin_types::mark!("recovery.torn_batch");
                // An incomplete change does not count at all.
                while records.pop_if(|record: &mut Record| record.continues).is_some() {
                    self.next.0 -= 1;
                }
                return Ok(Some((records, false)));
            };
            rest = rest.slice(length..);
            self.next.0 += 1;
            records.push(record);
        }
        self.position += total;
        Ok(Some((records, true)))
    }

    /// E4: searches the rest of the ring for headers that report more records as durable than were found. This detects
    /// damage in the middle of the journal, and a checkpoint that was lost after its predecessor's journal was
    /// recycled.
    pub(crate) fn scan_rest(&mut self, dir: &dyn Dir) -> Result<(), Error> {
        let end = self.start + self.ring.bytes();
        let mut position = self.position;
        let mut buffer = vec![0; SCAN_BYTES.min(self.ring.bytes() as usize)];
        while position < end {
            let length = buffer.len().min((end - position) as usize);
            self.ring
                .read_unused(dir, position, &mut buffer[..length])
                .map_err(Error::io("reading the journal"))?;
            for block in buffer[..length].chunks(BLOCK) {
                if let Some(header) = BatchHeader::decode(block, self.disk) {
                    self.note(&header);
                }
            }
            position += length as u64;
        }
        Ok(())
    }
}
