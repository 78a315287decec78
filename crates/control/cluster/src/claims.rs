//! What the managers know of Kubernetes claims that return (rule B14). Each *life* of a claim is a volume of its own, with
//! the same namespace and name in its labels. Backups carry these labels, so they must stay readable.

use crate::planner::policies;
use crate::policy::Policy;
use crate::{Feature, Labels, State, Volume, rules};
use quoin_types::VolumeId;

/// The label with the namespace of a volume's claim.
pub const NAMESPACE_LABEL: &str = "namespace";
/// The label with the name of a volume's claim.
pub const CLAIM_LABEL: &str = "claim";
/// The label of a volume whose claim's class lets it return.
pub const RETURNS_LABEL: &str = "csi.quoin.io/returns";
/// The label with the time at which a returned volume's first life began, in milliseconds since 1970.
pub const BORN_LABEL: &str = "csi.quoin.io/born";
/// The label of a volume that was restored with a claim's labels, until the operator sees a claim bound to it.
pub const UNBOUND_LABEL: &str = "csi.quoin.io/unbound";
/// The label of a volume after which another one with its claim's name was deleted. That may be gone by now, and have left
/// a backup.
pub const FOLLOWED_LABEL: &str = "csi.quoin.io/followed";

/// When the data of a volume with these labels began. Policies go by that, or a claim with short lives would never be old
/// enough for a backup.
pub fn born_unix_ms(created_unix_ms: u64, labels: &Labels) -> u64 {
    labels
        .get(BORN_LABEL)
        .and_then(|time| time.parse().ok())
        .map_or(created_unix_ms, |born| created_unix_ms.min(born))
}

fn claim_of(volume: &Volume) -> Option<(&String, &String)> {
    volume.settings.labels.get(NAMESPACE_LABEL).zip(volume.settings.labels.get(CLAIM_LABEL))
}

impl State {
    /// Whether a volume is a returning claim's, in the bin, and a policy has yet to back it up as it was deleted.
    pub(crate) fn awaits_last_backup(&self, policy: &Policy, volume: &Volume) -> bool {
        let Some(bin) = volume.bin().filter(|_| self.supports(Feature::ClaimsInBin)) else { return false };
        let labels = &volume.settings.labels;
        policy.repository.is_some()
            && labels.contains_key(RETURNS_LABEL)
            && !labels.contains_key(UNBOUND_LABEL)
            && volume.is_primary()
            && policy.applies_to(volume.former_name(), labels)
            // Its snapshots in the bin have the time of its deletion.
            && policies::last_taken(self, policy, volume) != Some(bin.deleted_unix_ms.max(1))
            // Nothing is filled in the bin, so no obstacle would pass.
            && policies::obstacle(self, policy, volume).is_none()
    }

    /// Whether any policy has yet to make the last backup of a volume in the bin.
    pub fn owes_last_backup(&self, volume: &Volume) -> bool {
        volume.is_in_bin() && self.policies.values().any(|policy| self.awaits_last_backup(policy, volume))
    }

    /// A volume is about to be deleted. Tells the lives of its claim that may be earlier.
    pub(crate) fn note_later_life(&mut self, id: VolumeId) {
        let volume = &self.volumes[&id];
        let is_life = !volume.is_temporary() && !volume.settings.labels.contains_key(UNBOUND_LABEL);
        let is_news = self.supports(Feature::ClaimsInBin) && volume.retained.is_none() && is_life;
        let Some(claim) = claim_of(volume).filter(|_| is_news) else { return };
        let is_earlier = |other: &&Volume| {
            let labels = &other.settings.labels;
            other.id != id
                && !other.deleting
                && claim_of(other) == Some(claim)
                && !labels.contains_key(FOLLOWED_LABEL)
                && labels.len() < rules::LABELS_MAX
        };
        for earlier in Vec::from_iter(self.volumes.values().filter(is_earlier).map(|other| other.id)) {
            self.change_volume(earlier, |volume| {
                volume.settings.labels.insert(FOLLOWED_LABEL.to_owned(), true.to_string());
            });
        }
    }
}
