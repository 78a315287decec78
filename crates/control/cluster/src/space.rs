//! When a disk is too full: for writes, for a repair, or for a copy that is only moved.

/// Below this much free space, a storage node delays or fails writes to new places. It promises each gateway half of
/// its free space, and less than this is too little to work with.
const FULL_BELOW_BYTES: u64 = 64 << 20;
/// From this share of used space on, operators are told that a disk is filling up.
const FILLING_PERCENT: u64 = 80;

/// Why the managers want to put a copy on a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// A copy is missing.
    Repair,
    /// A drain, rebalancing or `--local` moves a copy that works. That must leave room for repairs.
    Move,
}

/// The size of a disk, and how much of it new writes may take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// Its size.
    pub capacity_bytes: u64,
    /// What is neither used nor reserved.
    pub free_bytes: u64,
}

impl Space {
    /// Whether the managers may add a copy of this size.
    pub fn fits(self, bytes: u64, need: Need) -> bool {
        let spare = self.spare_bytes(need);
        let spare = if bytes == 0 { spare } else { spare.max(FULL_BELOW_BYTES) };
        self.free_bytes.checked_sub(bytes).is_some_and(|left| left >= spare)
    }

    /// How much the managers may add.
    pub fn room_bytes(self, need: Need) -> u64 {
        self.free_bytes.saturating_sub(self.spare_bytes(need).max(FULL_BELOW_BYTES))
    }

    /// Whether writes to new places wait or fail.
    pub fn is_full(self) -> bool {
        self.free_bytes < FULL_BELOW_BYTES
    }

    /// Whether only repairs still bring data here.
    pub fn is_nearly_full(self) -> bool {
        self.free_bytes <= self.spare_bytes(Need::Move)
    }

    /// Whether operators should think about more space.
    pub fn is_filling(self) -> bool {
        self.used_percent() >= FILLING_PERCENT
    }

    /// How much has to be freed for the disk to be neither [filling](Self::is_filling) nor [full](Self::is_full).
    pub fn excess_bytes(self) -> u64 {
        let wanted = u128::from(self.capacity_bytes) * u128::from(100 - FILLING_PERCENT) / 100 + 1;
        u64::try_from(wanted).unwrap_or(u64::MAX).max(FULL_BELOW_BYTES).saturating_sub(self.free_bytes)
    }

    /// The share that is not free, rounded down.
    pub fn used_percent(self) -> u64 {
        let used = u128::from(self.capacity_bytes.saturating_sub(self.free_bytes));
        u64::try_from(used * 100 / u128::from(self.capacity_bytes.max(1))).unwrap_or(100)
    }

    /// What must stay free: 5 % of the disk after a repair, and 10 % after a move.
    fn spare_bytes(self, need: Need) -> u64 {
        match need {
            Need::Repair => self.capacity_bytes / 20,
            Need::Move => self.capacity_bytes / 10,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn moves_stop_before_repairs_and_repairs_before_writes() {
        let limits = |free_gib: u64| {
            let space = Space { capacity_bytes: 100 * GIB, free_bytes: free_gib * GIB };
            [space.is_filling(), space.is_nearly_full(), !space.fits(0, Need::Repair), space.is_full()]
        };
        let reached = [21, 20, 11, 10, 5, 4, 0].map(|free| limits(free).iter().filter(|is| **is).count());
        assert_eq!(reached, [0, 1, 1, 2, 2, 3, 4]);
    }

    #[test]
    fn a_copy_must_not_make_a_small_disk_full() {
        let space = Space { capacity_bytes: 200 << 20, free_bytes: 100 << 20 };
        assert!(space.fits(36 << 20, Need::Repair) && !space.fits(37 << 20, Need::Repair));
    }
}
