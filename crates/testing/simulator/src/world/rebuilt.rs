//! All managers are lost for good, and an operator rebuilds their state from the disks (rule C6).

use super::lost::CHECK_AGAIN;
use super::{Event, NodeProcess, Process, World};
use crate::faults::Fault;
use crate::queue::{Nanos, SECOND};
use quoin_api::v1::{Inventory, Source};
use quoin_cluster::rebuild::{Condition, Finding, rebuild};
use quoin_cluster_manager::Survivor;
use quoin_cluster_manager::member::{Member, Request};
use quoin_disk::{Dir, MemDir};
use quoin_storage_node::inventory;
use quoin_types::{SnapshotId, VolumeId, mark};
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;

impl World {
    /// Ends every process wherever it is. The storage nodes come back one by one, so that the first attach may have to
    /// do without the best replica.
    pub(crate) fn lose_all_managers(&mut self, away: Nanos) {
        if !self.managers.are_complete() || !self.catalogs_know_sources() {
            return;
        }
        for index in 0..self.nodes.len() {
            let away = self.fault_random.wait(8 * away);
            self.kill(Process::Node(index), away);
        }
        (0..self.gateways.len()).for_each(|index| self.kill(Process::Gateway(index), 0));
        for index in 0..self.managers.members.len() {
            self.kill(Process::Manager(index), 0);
            self.managers.members[index].directory = MemDir::new();
        }
        self.managers.forget_all();
        self.observer.managers_are_lost();
        let unix_ms = self.backups_at_rebuild();
        if let Err(error) = self.rebuild_first_manager(unix_ms) {
            self.fail(format!("the managers cannot be rebuilt: {error}"));
        }
        self.add_managers();
    }

    /// Whether the disks have heard of every finished rollback, and name no source or pin that is gone. Rule D3 does not
    /// cover the moments in between, after which an operator has to step in.
    fn catalogs_know_sources(&self) -> bool {
        let mut catalogs: Vec<_> = self.nodes.iter().map(|process| &process.catalog).collect();
        catalogs.sort_by_key(|catalog| catalog.revision);
        let described: BTreeMap<_, _> =
            catalogs.iter().flat_map(|catalog| &catalog.volumes).map(|one| (VolumeId(one.id), one)).collect();
        let exists = |source: &Source| {
            let owner = self.managers.volume(VolumeId(source.volume));
            let has =
                |id| owner.is_some_and(|owner| owner.snapshot(id).is_some() || owner.restore(id).is_some());
            has(SnapshotId(source.snapshot)) && (source.mark == 0 || has(SnapshotId(source.mark)))
        };
        described.iter().all(|(id, known)| {
            let Some(volume) = self.managers.volume(*id).filter(|volume| !volume.deleting) else {
                return true;
            };
            let mark = volume.source.and_then(|source| source.mark);
            known.source.iter().all(exists)
                && known.restores.iter().all(|restore| volume.restore(SnapshotId(restore.id)).is_some())
                && mark.is_none_or(|mark| known.source.is_some_and(|source| source.mark == mark.0))
        })
    }

    /// All disks are there, so every volume with clients must be whole, and so must its sources. Only those that were
    /// being cloned or deleted may be found besides, in any condition.
    fn check_found(&self, found: &[Finding]) -> Result<(), String> {
        let is_whole =
            |name: &str| found.iter().any(|one| one.name == name && one.condition == Condition::Whole);
        if self.volumes.values().all(|volume| is_whole(&volume.setup.name))
            && (self.setup.has_sources || found.len() == self.volumes.len())
        {
            return Ok(());
        }
        Err(format!("all disks are there, but they have {found:?}"))
    }

    fn rebuild_first_manager(&mut self, unix_ms: u64) -> Result<(), Box<dyn Error>> {
        let take = |process: &NodeProcess| {
            let disk: Arc<dyn Dir> = Arc::new(process.disk.clone());
            let catalog = Some(process.catalog.clone()).filter(|catalog| catalog.roster.is_some());
            inventory::take(&disk, 0).map(|found| Inventory { name: process.name.clone(), catalog, ..found })
        };
        let inventories: Vec<Inventory> = self.nodes.iter().map(take).collect::<Result<_, _>>()?;
        if self.nodes.iter().any(|process| !process.catalog.unlisted.is_empty()) {
            mark!("rebuild.finds_unlisted_volume");
        }
        let rebuilt = rebuild(&inventories, 0)?;
        self.trace.line(self.now, || format!("rebuilt {:?} from {inventories:?}", rebuilt.state.volumes()));
        self.check_found(&rebuilt.volumes)?;
        // The disks must not forget what they know of a volume that is left out. Only another rebuild shows that.
        let is_news = self.nodes.iter().all(|process| process.catalog.unlisted.is_empty());
        if is_news && rebuilt.volumes.iter().any(|found| found.condition == Condition::Incomplete) {
            mark!("rebuild.leaves_volume_out");
            self.queue.push(self.now + self.fault_random.below(SECOND), Event::ManagersLost);
        }
        for volume in rebuilt.state.volumes().values() {
            self.observer.of(volume.id).stewards.forget_above(volume.epoch);
        }
        self.note_rebuild(&rebuilt.state, &inventories);
        let ids = [self.id_random.bytes_16(), self.id_random.bytes_16()];
        Ok(Survivor::with_state(&self.managers.members[0].directory, rebuilt.state)?
            .recover(1, ids, unix_ms)?)
    }

    /// Lets the operator add the other managers, one after the other.
    pub(crate) fn add_managers(&mut self) {
        let mut numbered = (1..).zip(&self.managers.members).skip(1);
        let waiting =
            numbered.find(|(_, process)| process.member.as_ref().and_then(Member::member_id).is_none());
        if let Some((number, process)) = waiting {
            self.operate(Request::AddManager(quoin_api::v1::AddManagerRequest {
                id: number,
                address: process.machine.to_string(),
            }));
            self.end_later(Fault::Managers, 0, 0, CHECK_AGAIN);
        }
    }
}
