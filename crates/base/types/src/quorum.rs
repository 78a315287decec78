//! Majorities.

/// The smallest number of voters out of `voters` such that any two such sets share a member.
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The smallest number of voters out of `voters` that meets every majority.
pub const fn meets_every_majority(voters: usize) -> usize {
    voters - majority(voters) + 1
}

/// Whether a write may have been acknowledged by copies that are all on `unseen` disks. The `found` copies cannot disprove
/// that, because they may have been learners or former voters. `voters` may be outdated, too.
/// `one_may_count`: a single unseen copy is enough for other reasons.
pub const fn may_be_unseen(voters: usize, one_may_count: bool, found: usize, unseen: usize) -> bool {
    // If copies are unaccounted for, the number of voters has changed. One of two may have been allowed to continue alone.
    let may_be_alone = one_may_count || voters == 2 || found.saturating_add(unseen) < voters;
    unseen >= if may_be_alone { 1 } else { majority(voters) }
}

/// The greatest value that a majority of `positions` has reached; `None` if there are none. Reorders its argument.
pub fn majority_position<T: Ord + Copy>(positions: &mut [T]) -> Option<T> {
    positions.sort_unstable_by(|a, b| b.cmp(a));
    positions.get(majority(positions.len()) - 1).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majorities_share_a_member() {
        for voters in 1..=9 {
            assert!(2 * majority(voters) > voters);
            assert!(majority(voters) + meets_every_majority(voters) > voters);
            assert!(majority(voters) + meets_every_majority(voters) - 1 == voters);
        }
    }

    #[test]
    fn a_majority_has_reached_the_position() {
        assert_eq!(majority_position::<u64>(&mut []), None);
        assert_eq!(majority_position(&mut [7]), Some(7));
        assert_eq!(majority_position(&mut [7, 3]), Some(3));
        assert_eq!(majority_position(&mut [1, 9, 5]), Some(5));
        assert_eq!(majority_position(&mut [1, 2, 3, 4, 5]), Some(3));
    }
}
