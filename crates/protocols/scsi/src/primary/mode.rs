//! MODE SENSE and MODE SELECT (SPC-4 6.11 to 6.14, 7.5). Nothing can be changed or saved.

use crate::cdb::{Cdb, Field};
use crate::step::Purpose;
use crate::unit::Disk;
use crate::{Access, BLOCK_BYTES, Sense, Step, WriteCache};
use bytes::BufMut;

const PAGE_HEADER_BYTES: usize = 2;
const LONG_DESCRIPTOR_BYTES: usize = 16;
const PAGE_FORMAT: Field = Field::bit(1, 4);

/// All pages, in the order of their codes.
fn pages(disk: Disk) -> [Vec<u8>; 2] {
    [caching(disk.cache), control()]
}

/// SBC-3 6.5.5.
fn caching(cache: WriteCache) -> Vec<u8> {
    const WCE: u8 = 0x04;
    page(0x08, 0x12, &[if cache == WriteCache::Enabled { WCE } else { 0 }])
}

/// SPC-4 7.5.8. The zeros say: one task set, fixed sense, an error aborts nothing, aborted commands get no status.
fn control() -> Vec<u8> {
    const GLTSD: u8 = 0x02;
    const UNRESTRICTED_REORDERING: u8 = 0x10;
    const BUSY_UNLIMITED: u8 = 0xff;
    page(0x0a, 0x0a, &[GLTSD, UNRESTRICTED_REORDERING, 0, 0, 0, 0, BUSY_UNLIMITED, BUSY_UNLIMITED])
}

fn page(code: u8, length: u8, first_bytes: &[u8]) -> Vec<u8> {
    let mut out = [&[code, length], first_bytes].concat();
    out.resize(PAGE_HEADER_BYTES + usize::from(length), 0);
    out
}

/// SBC-3 6.5.2.
fn block_descriptor(blocks: u64, long: bool) -> Vec<u8> {
    let mut out = Vec::new();
    if long {
        out.put_u64(blocks);
        out.put_u32(0);
    } else {
        out.put_u32(blocks.try_into().unwrap_or(u32::MAX));
    }
    out.put_u32(BLOCK_BYTES);
    out
}

pub(crate) fn sense(cdb: Cdb<'_>, disk: Disk) -> Result<Step, Sense> {
    const LLBAA: Field = Field::bit(1, 4);
    const DBD: Field = Field::bit(1, 3);
    const WP: u8 = 0x80;
    const DPOFUA: u8 = 0x10;
    let pages = asked_pages(cdb, disk)?;
    let long = cdb.length() == 10 && cdb.has(LLBAA);
    let descriptor = if cdb.has(DBD) { Vec::new() } else { block_descriptor(disk.blocks, long) };
    let flags = DPOFUA | if disk.access == Access::ReadOnly { WP } else { 0 };
    let (body_bytes, descriptor_bytes) = ((descriptor.len() + pages.len()) as u8, descriptor.len() as u8);
    let long_lba = u8::from(descriptor.len() == LONG_DESCRIPTOR_BYTES);
    let header = match cdb.length() {
        6 => vec![3 + body_bytes, 0, flags, descriptor_bytes],
        _ => vec![0, 6 + body_bytes, 0, flags, long_lba, 0, 0, descriptor_bytes],
    };
    Ok(Step::reply([header, descriptor, pages].concat(), cdb.count()))
}

fn asked_pages(cdb: Cdb<'_>, disk: Disk) -> Result<Vec<u8>, Sense> {
    const PAGE_CONTROL: Field = Field::bits(2, 7, 2);
    const PAGE_CODE: Field = Field::bits(2, 5, 6);
    const SUBPAGE_CODE: Field = Field::bytes(3, 1);
    const CHANGEABLE: u32 = 0b01;
    const SAVED: u32 = 0b11;
    const ALL_PAGES: u8 = 0x3f;
    const ALL_SUBPAGES: u32 = 0xff;
    let code = cdb.get(PAGE_CODE) as u8;
    let mut requested: Vec<_> =
        pages(disk).into_iter().filter(|page| code == ALL_PAGES || code == page[0]).collect();
    if requested.is_empty() {
        return Err(Sense::invalid_in_cdb(PAGE_CODE));
    }
    if cdb.get(SUBPAGE_CODE) != ALL_SUBPAGES {
        cdb.forbid(SUBPAGE_CODE)?;
    }
    match cdb.get(PAGE_CONTROL) {
        SAVED => return Err(Sense::SAVING_NOT_SUPPORTED),
        CHANGEABLE => requested.iter_mut().for_each(|page| page[PAGE_HEADER_BYTES..].fill(0)),
        _ => {}
    }
    Ok(requested.concat())
}

pub(crate) fn select(cdb: Cdb<'_>, disk: Disk, offered_bytes: u32) -> Result<Step, Sense> {
    const SAVE_PAGES: Field = Field::bit(1, 0);
    cdb.forbid(SAVE_PAGES)?;
    let select = Select { disk, long_header: cdb.length() == 10, page_format: cdb.has(PAGE_FORMAT) };
    Ok(Step::receive_all(cdb.count(), offered_bytes, Purpose::ModeSelect(select)))
}

/// A MODE SELECT that lacks only its parameter list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Select {
    disk: Disk,
    long_header: bool,
    page_format: bool,
}

impl Select {
    /// Accepts a list that changes nothing.
    pub(crate) fn check(self, list: &[u8]) -> Result<(), Sense> {
        let mut at = self.check_header(list)?;
        if at < list.len() && !self.page_format {
            return Err(Sense::invalid_in_cdb(PAGE_FORMAT));
        }
        while at < list.len() {
            at = self.check_page(list, at)?;
        }
        Ok(())
    }

    /// Checks the header and the block descriptor, and returns where they end.
    fn check_header(self, list: &[u8]) -> Result<usize, Sense> {
        const LONGLBA: Field = Field::bit(4, 0);
        let (header_bytes, medium_type, descriptor_length) = match self.long_header {
            false => (4, Field::bytes(1, 1), Field::bytes(3, 1)),
            true => (8, Field::bytes(2, 1), Field::bytes(6, 2)),
        };
        let end = header_bytes + descriptor_length.read(list) as usize;
        let sent = list.get(header_bytes..end).ok_or(Sense::PARAMETER_LIST_LENGTH)?;
        medium_type.forbid(list)?;
        if sent.is_empty() {
            return Ok(end);
        }
        let long = self.long_header && LONGLBA.is_set(list);
        let current = block_descriptor(self.disk.blocks, long);
        if sent.len() != current.len() {
            return Err(Sense::invalid_in_parameters(descriptor_length));
        }
        let (count, block_length) = match long {
            false => (Field::bytes(0, 4), Field::bytes(5, 3)),
            true => (Field::bytes(0, 8), Field::bytes(12, 4)),
        };
        // Zero keeps the capacity, and all ones ask for the greatest.
        if ![0, count.read(&current), count.read(&[0xff; 8])].contains(&count.read(sent)) {
            return Err(Sense::invalid_in_parameters(count.at(header_bytes)));
        }
        if block_length.read(sent) != u64::from(BLOCK_BYTES) {
            return Err(Sense::invalid_in_parameters(block_length.at(header_bytes)));
        }
        Ok(end)
    }

    /// Checks the page that begins at `at`, and returns where it ends.
    fn check_page(self, list: &[u8], at: usize) -> Result<usize, Sense> {
        const SUBPAGE_FORMAT: Field = Field::bit(0, 6);
        const CODE: Field = Field::bits(0, 5, 6);
        const LENGTH: Field = Field::bytes(1, 1);
        SUBPAGE_FORMAT.at(at).forbid(list)?;
        let end = at + PAGE_HEADER_BYTES + LENGTH.at(at).read(list) as usize;
        let sent = list.get(at..end).ok_or(Sense::PARAMETER_LIST_LENGTH)?;
        let current = pages(self.disk).into_iter().find(|page| CODE.read(page) == CODE.read(sent));
        let current = current.ok_or(Sense::invalid_in_parameters(CODE.at(at)))?;
        if sent.len() != current.len() {
            return Err(Sense::invalid_in_parameters(LENGTH.at(at)));
        }
        match (PAGE_HEADER_BYTES..sent.len()).find(|byte| sent[*byte] != current[*byte]) {
            None => Ok(end),
            Some(byte) => {
                let bit = (sent[byte] ^ current[byte]).ilog2() as u8;
                Err(Sense::invalid_in_parameters(Field::bit(0, bit).at(at + byte)))
            }
        }
    }
}
