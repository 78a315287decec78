//! Remembers the trims and zeroing that were carried out too late, so that their repetitions are answered at once. They
//! may cover terabytes and take longer than any timeout, and would otherwise time out again and again.

use super::relay::REQUEST_BYTES;
use crate::spec::command;
use bytes::Buf;
use std::collections::BTreeMap;
use std::ops::Range;

/// Requests that were carried out after the kernel had stopped waiting. They are shared by all connections of a device,
/// because the kernel may repeat a request on another one.
///
/// A repeated request is the same and has the same tag, which no other request gets before this one is answered. So if
/// a different request arrives with that tag, the old one is forgotten. With an I/O scheduler, a repeated request may
/// get another tag, and its entry stays. So a write to that range also removes the entry.
#[derive(Debug, Default)]
pub struct CarriedOut(pub(super) BTreeMap<u32, [u8; REQUEST_BYTES]>);

impl CarriedOut {
    pub(super) fn note(&mut self, cookie: u64, request: &[u8]) {
        if let Some(header) = request.first_chunk() {
            self.0.insert(tag(cookie), without_cookie(header));
        }
    }

    /// Whether this request was already carried out before the kernel repeated it.
    pub(super) fn take(&mut self, cookie: u64, header: &[u8; REQUEST_BYTES]) -> bool {
        if header[6..8] == command::WRITE.to_be_bytes() {
            let written = range(header);
            self.0.retain(|_, done| range(done).end <= written.start || written.end <= range(done).start);
        }
        self.0.remove(&tag(cookie)) == Some(without_cookie(header))
    }
}

/// The part of the cookie that stays the same when the kernel repeats a request (`nbd_cmd_handle` in
/// `drivers/block/nbd.c`): one half, in the machine's own byte order. The other half is a counter.
fn tag(cookie: u64) -> u32 {
    u64::from_ne_bytes(cookie.to_be_bytes()) as u32
}

fn range(header: &[u8; REQUEST_BYTES]) -> Range<u64> {
    let mut fields = &header[16..];
    let offset = fields.get_u64();
    offset..offset.saturating_add(fields.get_u32().into())
}

fn without_cookie(header: &[u8; REQUEST_BYTES]) -> [u8; REQUEST_BYTES] {
    let mut header = *header;
    header[8..16].fill(0);
    header
}
