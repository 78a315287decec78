//! The targets that a gateway offers to initiators.

use super::login::Applicant;
use super::{Link, Target};
use crate::access::Rules;
use crate::control::Control;
use crate::convert;
use crate::core::Core;
use quoin_iscsi::Wanted;
use quoin_scsi::LogicalUnit;
use quoin_types::VolumeId;

impl Control {
    /// Creates the target of an attached volume. Keep it until the attachment ends, because it has the reservations.
    pub fn new_target<L: Link>(&self, core: &Core, id: VolumeId) -> Option<Target<L>> {
        let volume = self.attached(id)?;
        let identity = convert::identity(self.cluster()?, self.naming()?, id, &volume.name);
        let (revision, table) = volume.reservations.clone();
        let unit = LogicalUnit::new(identity, core.size_bytes(id)?, table);
        Some(Target::new(self.listing(id, &volume.name)?, unit, revision))
    }

    /// The answer to `SendTargets` in a discovery session, from the ids and names of all volumes. `None` until a
    /// manager has said how targets are named.
    pub fn discover(
        &self,
        applicant: &Applicant,
        wanted: &Wanted,
        rules: &Rules,
        volumes: &[(VolumeId, String)],
    ) -> Option<Vec<quoin_iscsi::Target>> {
        let prefix = &self.naming()?.target_prefix;
        let is_wanted = |id: &VolumeId| match wanted {
            Wanted::Named(target) => quoin_iscsi::target_number(prefix, target) == Some(id.0),
            _ => true,
        };
        volumes
            .iter()
            .filter(|(id, name)| is_wanted(id) && rules.lists(applicant.initiator(), name))
            .map(|(id, name)| self.listing(*id, name))
            .collect()
    }

    fn listing(&self, volume: VolumeId, name: &str) -> Option<quoin_iscsi::Target> {
        let name = quoin_iscsi::target_name(&self.naming()?.target_prefix, volume.0, name);
        Some(quoin_iscsi::Target { name, addresses: self.profile().iscsi_addresses.clone() })
    }
}
