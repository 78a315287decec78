//! Changes the capacity of a disk at its start.

use crate::engine::Engine;
use crate::format::superblock;
use crate::startup::open::write_durably;
use crate::{Error, Identity};
use quoin_types::EXTENT_BYTES;

/// The reserve, in slots, of a disk with this many slots.
pub(crate) fn reserve_slots(reserve_bytes: u64, slots: u64) -> u64 {
    (reserve_bytes / EXTENT_BYTES).min(slots / 8)
}

impl Engine {
    /// Changes the disk's capacity. If data lies beyond the new end, the capacity stays as it is, and the least
    /// possible one is returned. No record may be left to replay, because it could name a slot that no longer exists.
    pub(crate) fn resize(&mut self, capacity_bytes: u64, reserve_bytes: u64) -> Result<Option<u64>, Error> {
        let slots = capacity_bytes / EXTENT_BYTES;
        if slots == self.slots.count() {
            return Ok(None);
        }
        if capacity_bytes > superblock::CAPACITY_BYTES_MAX {
            return Err(Error::Option { what: "capacity_bytes is more than 256 TiB" });
        }
        let least = self.slots.used_end();
        if slots < least {
            return Ok(Some(least * EXTENT_BYTES));
        }
        // The superblock comes first, because a slot beyond its capacity would be taken for damage.
        let identity = Identity { capacity_bytes, ..self.identity.clone() };
        write_durably(&*self.dir, superblock::NAME, 0, &superblock::encode(&identity))?;
        let shrinks = slots < self.slots.count();
        self.slots.resize(slots);
        self.reserve_slots = reserve_slots(reserve_bytes, slots);
        self.identity = identity;
        if shrinks && self.data.len().map_err(Error::io("data"))? > slots * EXTENT_BYTES {
            self.data.set_len(slots * EXTENT_BYTES).map_err(Error::io("shortening data"))?;
        }
        Ok(None)
    }
}
