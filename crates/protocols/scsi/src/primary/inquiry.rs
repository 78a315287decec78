//! INQUIRY (SPC-4 6.6), with the pages of vital product data.

use crate::cdb::{Cdb, Field};
use crate::identity::{ISCSI, TARGET_PORT, name_string};
use crate::{Identity, Sense, Step, WriteCache, limits};
use bytes::BufMut;

const VENDOR: &[u8; 8] = b"QUOIN   ";
const PRODUCT: &[u8; 16] = b"VOLUME          ";
/// Not the program's version: an upgrade must not look like another device.
const REVISION: &[u8; 4] = b"0001";

/// Peripheral qualifier and device type.
const DISK: u8 = 0x00;
const NO_UNIT: u8 = 0x7f;

const SUPPORTED_PAGES: u8 = 0x00;
/// The length of the pages 86h, B0h and B1h without their header.
const FIXED_PAGE_BYTES: usize = 0x3c;

type Page = fn(&Identity, WriteCache) -> Vec<u8>;
const PAGES: [(u8, Page); 7] = [
    (SUPPORTED_PAGES, |_, _| supported_pages()),
    (0x80, |identity, _| identity.serial().into()),
    (0x83, |identity, _| identification(identity)),
    (0x86, |_, cache| extended(cache)),
    (0xb0, |_, _| block_limits()),
    (0xb1, |_, _| characteristics()),
    (0xb2, |_, _| provisioning()),
];

/// `unit` is `None` at a LUN that does not exist.
pub(crate) fn inquiry(cdb: Cdb<'_>, unit: Option<(&Identity, WriteCache)>) -> Result<Step, Sense> {
    const CMDDT: Field = Field::bit(1, 1);
    const EVPD: Field = Field::bit(1, 0);
    const PAGE_CODE: Field = Field::bytes(2, 1);
    const ALLOCATION_LENGTH: Field = Field::bytes(3, 2);
    cdb.forbid(CMDDT)?;
    let device = if unit.is_some() { DISK } else { NO_UNIT };
    if !cdb.has(EVPD) {
        cdb.forbid(PAGE_CODE)?;
        return Ok(Step::reply(standard(device), cdb.get(ALLOCATION_LENGTH)));
    }
    let code = cdb.get(PAGE_CODE) as u8;
    let body = match (unit, PAGES.iter().find(|page| page.0 == code)) {
        (Some((identity, cache)), Some((_, page))) => page(identity, cache),
        (Some(_), None) => return Err(Sense::invalid_in_cdb(PAGE_CODE)),
        (None, _) if code == SUPPORTED_PAGES => vec![SUPPORTED_PAGES],
        (None, _) => return Err(Sense::NO_SUCH_UNIT),
    };
    let mut out = vec![device, code];
    out.put_u16(body.len() as u16);
    out.extend(body);
    Ok(Step::reply(out, cdb.get(ALLOCATION_LENGTH)))
}

/// SPC-4 6.6.2.
fn standard(device: u8) -> Vec<u8> {
    const LENGTH: u8 = 96;
    const VERSION_SPC_4: u8 = 0x06;
    const HISUP: u8 = 0x10;
    const RESPONSE_FORMAT: u8 = 0x02;
    const CMDQUE: u8 = 0x02;
    const STANDARDS_AT: usize = 58;
    /// SAM-5, iSCSI, SPC-4 and SBC-3, without naming revisions.
    const STANDARDS: [u16; 4] = [0x00a0, 0x0960, 0x0460, 0x04c0];
    let mut out = vec![device, 0, VERSION_SPC_4, HISUP | RESPONSE_FORMAT, LENGTH - 5, 0, 0, CMDQUE];
    out.extend(VENDOR.iter().chain(PRODUCT).chain(REVISION));
    out.resize(STANDARDS_AT, 0);
    out.extend(STANDARDS.into_iter().flat_map(u16::to_be_bytes));
    out.resize(LENGTH.into(), 0);
    out
}

/// SPC-4 7.8.16.
fn supported_pages() -> Vec<u8> {
    PAGES.iter().map(|page| page.0).collect()
}

/// SPC-4 7.8.6.
fn identification(identity: &Identity) -> Vec<u8> {
    // Code sets.
    const BINARY: u8 = 1;
    const ASCII: u8 = 2;
    const UTF_8: u8 = 3;
    // Associations; the last two with the bit that makes the protocol valid.
    const UNIT: u8 = 0x00;
    const PORT: u8 = 0x90;
    const TARGET: u8 = 0xa0;
    // Types.
    const T10_VENDOR: u8 = 1;
    const NAA: u8 = 3;
    const RELATIVE_PORT: u8 = 4;
    const PORT_GROUP: u8 = 5;
    const NAME: u8 = 8;
    let mut out = Vec::new();
    let mut put = |association: u8, kind: u8, code_set: u8, designator: &[u8]| {
        let protocol = if association == UNIT { 0 } else { ISCSI << 4 };
        out.extend([protocol | code_set, association | kind, 0, designator.len() as u8]);
        out.extend(designator);
    };
    // Linux ranks NAA 3 no higher than the vendor's id. In this order it takes the NAA, as udev does.
    put(UNIT, T10_VENDOR, ASCII, &[VENDOR, identity.serial().as_bytes()].concat());
    put(UNIT, NAA, BINARY, &identity.naa());
    put(PORT, RELATIVE_PORT, BINARY, &u32::from(TARGET_PORT).to_be_bytes());
    put(PORT, PORT_GROUP, BINARY, &u32::from(TARGET_PORT).to_be_bytes());
    put(PORT, NAME, UTF_8, &name_string(&identity.target_name, &format!(",t,0x{TARGET_PORT:04x}")));
    put(TARGET, NAME, UTF_8, &name_string(&identity.target_name, ""));
    out
}

/// SPC-4 7.8.7.
fn extended(cache: WriteCache) -> Vec<u8> {
    const SIMPSUP: u8 = 0x01;
    const V_SUP: u8 = 0x01;
    padded(vec![0, SIMPSUP, if cache == WriteCache::Enabled { V_SUP } else { 0 }])
}

/// SBC-3 6.6.3.
fn block_limits() -> Vec<u8> {
    const WSNZ: u8 = 0x01;
    const NO_PREFETCH_LIMIT: u32 = 0;
    const UNMAP_ALIGNED_AT_ZERO: u32 = 1 << 31;
    let mut out = vec![WSNZ, limits::COMPARE_AND_WRITE_BLOCKS_MAX];
    out.put_u16(1 << limits::PHYSICAL_EXPONENT);
    out.put_u32(limits::TRANSFER_BLOCKS_MAX);
    out.put_u32(limits::TRANSFER_BLOCKS_OPTIMAL);
    out.put_u32(NO_PREFETCH_LIMIT);
    out.put_u32(limits::UNMAP_BLOCKS_MAX);
    out.put_u32(limits::UNMAP_DESCRIPTORS_MAX);
    out.put_u32(limits::UNMAP_GRANULARITY_BLOCKS);
    out.put_u32(UNMAP_ALIGNED_AT_ZERO);
    out.put_u64(limits::WRITE_SAME_BLOCKS_MAX.into());
    padded(out)
}

/// SBC-3 6.6.2.
fn characteristics() -> Vec<u8> {
    const NOT_ROTATING: u16 = 1;
    padded(NOT_ROTATING.to_be_bytes().into())
}

/// SBC-3 6.6.4.
fn provisioning() -> Vec<u8> {
    const LBPU: u8 = 0x80;
    const LBPWS: u8 = 0x40;
    const LBPWS10: u8 = 0x20;
    const LBPRZ: u8 = 0x04;
    const THIN: u8 = 0x02;
    vec![0, LBPU | LBPWS | LBPWS10 | LBPRZ, THIN, 0]
}

fn padded(mut body: Vec<u8>) -> Vec<u8> {
    body.resize(FIXED_PAGE_BYTES, 0);
    body
}
