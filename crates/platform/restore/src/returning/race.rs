//! Two members of a group may choose its instant at once: in two controllers, or while a creation that has timed out is
//! still on its way. The volume that was created first wins, and the other is deleted before its claim gets it.

use super::Origin;
use super::backups::all_of;
use crate::all::origin_of;
use crate::{Obstacle, Question};
use quoin_api::v1::Volume;
use quoin_backup::Group;
use quoin_mover::Listed;

/// The label of a volume that has chosen its group's instant. It has the highest id of the restored volumes that the
/// choice has seen.
const CHOSE_AFTER: &str = "csi.quoin.io/chose-after";

/// A volume that has chosen its group's instant, and has not been given to its claim yet.
#[derive(Clone, Copy, Debug)]
pub struct Race<'a> {
    own: &'a Volume,
    seen: u64,
}

impl<'a> Race<'a> {
    /// The label for a volume that chooses an instant while these `restored` volumes exist.
    pub fn label(restored: &[Volume]) -> (String, String) {
        (CHOSE_AFTER.to_owned(), restored.iter().map(|one| one.id).max().unwrap_or(0).to_string())
    }

    /// `None` if the volume has chosen no instant, or if the operator has seen it bound to its claim.
    pub fn of(own: &'a Volume) -> Option<Self> {
        let seen = own.labels.get(CHOSE_AFTER)?.parse().ok()?;
        own.labels.contains_key(Origin::LABEL).then_some(Self { own, seen })
    }

    /// Those of the `restored` volumes that have chosen an instant for some group, and were created between its choice
    /// and itself.
    pub fn rivals(self, restored: &[Volume]) -> Vec<&Volume> {
        let is_between = |one: &Volume| self.seen < one.id && one.id < self.own.id;
        restored.iter().filter(|one| is_between(one) && one.labels.contains_key(CHOSE_AFTER)).collect()
    }

    /// The first of the rivals that is of its group, if that has another instant. Later ones have to follow that one, too,
    /// so every controller gets the same result whenever it asks.
    ///
    /// # Errors
    /// The listing lacks one of the two backups.
    pub fn lost_to<'b>(
        self,
        rivals: &[&'b Volume],
        listed: &[Listed],
    ) -> Result<Option<&'b Volume>, Question> {
        let unknown = |volume: &Volume| {
            let message = format!("the repository does not list the backup of volume {}", volume.name);
            Question::new(Obstacle::Unreadable, message)
                .hint(format!("if this lasts, run `quoin volume delete {}`", self.own.name))
        };
        let ((series, _), group) =
            origin_of(self.own).zip(group_of(self.own, listed)).ok_or_else(|| unknown(self.own))?;
        let is_partner = |rival: &&Volume| {
            let names_own = group_of(rival, listed).is_some_and(|one| one.volumes.contains(&series.volume.0));
            origin_of(rival).is_some_and(|(other, _)| {
                other.cluster == series.cluster && (names_own || group.volumes.contains(&other.volume.0))
            })
        };
        let Some(first) = rivals.iter().copied().filter(is_partner).min_by_key(|one| one.id) else {
            return Ok(None);
        };
        let theirs = group_of(first, listed).ok_or_else(|| unknown(first))?;
        Ok((theirs.id != group.id).then_some(first))
    }
}

/// The group of the backup that a volume was restored from.
fn group_of<'a>(volume: &Volume, listed: &'a [Listed]) -> Option<&'a Group> {
    let (series, name) = origin_of(volume)?;
    let listed = listed.iter().find(|one| one.series == series)?;
    all_of(listed).rfind(|backup| backup.about.name == name)?.about.group.as_ref()
}
