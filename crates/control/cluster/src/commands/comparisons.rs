//! Comparisons of a volume's copies. Whoever has the volume carries them out (rules V1, V2).

use crate::codec::amendment_codec;
use crate::{Refusal, State, VolumeStage};
use quoin_api::v1::Comparison;
use quoin_types::VolumeId;

/// The most extents that are recorded as undecided.
const UNDECIDED_MAX: usize = 64;

/// Begins a comparison, unless one that is at least as thorough is in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginComparison {
    /// The volume.
    pub volume: VolumeId,
    /// Whether every block is also checked against its checksum.
    pub checks_data: bool,
}

amendment_codec!(BeginComparison <=> bool as checks_data);

impl BeginComparison {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume: id, checks_data } = *self;
        let volume = state.living(id)?;
        if volume.stage() != VolumeStage::Ready {
            return Err(Refusal::VolumeNotReady(volume.name.clone()));
        }
        let last = volume.comparison.clone().unwrap_or_default();
        if !last.running || (checks_data && !last.checks_data) {
            let next = Comparison { id: last.id + 1, running: true, checks_data, ..last };
            state.change_volume(id, |volume| volume.comparison = Some(next));
        }
        Ok(())
    }
}

/// Records the result of a comparison. One that has ended or was replaced is left as it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndComparison {
    /// The volume.
    pub volume: VolumeId,
    /// What its gateway has reported.
    pub result: Comparison,
}

amendment_codec!(EndComparison <=> Comparison as result);

impl EndComparison {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume: id, ref result } = *self;
        let volume = state.living(id)?;
        if !volume.comparison.as_ref().is_some_and(|known| known.running && known.id == result.id) {
            return Ok(());
        }
        let name = volume.name.clone();
        let mut ended =
            Comparison { running: false, permille: 0, ended_unix_ms: state.unix_ms(), ..result.clone() };
        // The copy that was left out may be the one that differs.
        let earlier = volume.comparison.iter().filter(|_| result.partial).flat_map(|last| &last.undecided);
        ended.undecided.extend(earlier.filter(|extent| !result.undecided.contains(extent)));
        ended.undecided.truncate(UNDECIDED_MAX);
        state.change_volume(id, |volume| volume.comparison = Some(ended));
        let (wrong, undecided) = (result.wrong_extents, result.undecided.len());
        if wrong > 0 || undecided > 0 {
            let text = format!(
                "the copies of volume {name} differ, so a disk has probably dropped writes; extents being repaired: {wrong}, left as they are: {undecided}"
            );
            state.record("copies_differ", &name, text);
        }
        Ok(())
    }
}
