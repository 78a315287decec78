//! Changes the capacity of a disk at its start.

use crate::engine::Engine;
use crate::format::superblock;
use crate::startup::open::write_durably;
use crate::{Error, Identity};
use quoin_types::EXTENT_BYTES;

impl Engine {
    /// Changes the disk's capacity. If data lies beyond the new end, the capacity stays as it is, and the least
    /// possible one is returned. No record may be left to replay, because it could name a slot that no longer exists.
    pub(crate) fn resize(&mut self, capacity_bytes: u64) -> Result<Option<u64>, Error> {
        let slots = capacity_bytes / EXTENT_BYTES;
        if slots == self.space.slots().count() {
            return Ok(None);
        }
        if capacity_bytes > superblock::CAPACITY_BYTES_MAX {
            return Err(Error::Option { what: "capacity_bytes is more than 256 TiB" });
        }
        let least = self.space.slots().used_end();
        if slots < least {
            return Ok(Some(least * EXTENT_BYTES));
        }
        // The superblock comes first, because a slot beyond its capacity would be taken for damage.
        let identity = Identity { capacity_bytes, ..self.identity.clone() };
        write_durably(&*self.dir, superblock::NAME, 0, &superblock::encode(&identity, self.format))?;
        self.identity = identity;
        self.space.resize(slots)?;
        Ok(None)
    }
}
