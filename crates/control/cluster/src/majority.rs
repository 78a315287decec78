//! Whether enough of a segment's voters remain, and with what margin. Callers decide which copies count.

use quoin_types::quorum;

/// How many of some voters are good.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Tally {
    /// The voters that count.
    pub good: usize,
    /// All voters.
    pub voters: usize,
}

impl Tally {
    /// Counts the voters of one configuration. A joint configuration has two: see [`halves`].
    pub fn of<V>(voters: impl IntoIterator<Item = V>, is_good: impl Fn(V) -> bool) -> Self {
        voters.into_iter().fold(Self::default(), |Self { good, voters }, voter| Self {
            good: good + usize::from(is_good(voter)),
            voters: voters + 1,
        })
    }

    /// Whether the good voters are a majority.
    pub fn has_majority(self) -> bool {
        self.spare().is_some()
    }

    /// Whether clients are served: by a majority, or by one of two voters if that may go on alone (rule C3).
    pub fn serves(self, may_go_alone: bool) -> bool {
        self.has_majority() || (may_go_alone && self == Self { good: 1, voters: 2 })
    }

    /// How many more voters can be lost; `None` if the majority is lost already.
    pub fn spare(self) -> Option<usize> {
        self.good.checked_sub(quorum::majority(self.voters))
    }

    /// How many voters must come back before there is a majority.
    pub fn shortfall(self) -> usize {
        quorum::majority(self.voters).saturating_sub(self.good)
    }

    /// How many voters are not good.
    pub fn lost(self) -> usize {
        self.voters - self.good
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tally_has_voters_to_spare_or_a_shortfall() {
        let margin = |good, voters| {
            let tally = Tally::of(0..voters, |voter| voter < good);
            (tally.spare(), tally.shortfall())
        };
        assert_eq!(
            [3, 2, 1, 0].map(|good| margin(good, 3)),
            [(Some(1), 0), (Some(0), 0), (None, 1), (None, 2)]
        );
        assert_eq!([margin(2, 4), margin(1, 2), margin(0, 0)], [(None, 1); 3]);
    }
}
