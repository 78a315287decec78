//! All managers are lost for good, and an operator rebuilds their state from the disks (rule C6).

use super::lost::CHECK_AGAIN;
use super::{NodeProcess, Process, World};
use crate::faults::Fault;
use crate::queue::Nanos;
use quoin_api::v1::Inventory;
use quoin_cluster::rebuild::{Condition, rebuild};
use quoin_cluster_manager::Survivor;
use quoin_cluster_manager::member::{Member, Request};
use quoin_disk::{Dir, MemDir};
use quoin_storage_node::inventory;
use std::error::Error;
use std::sync::Arc;

impl World {
    /// Ends every process wherever it is. The storage nodes come back one by one, so that the first attach may have to
    /// do without the best replica.
    pub(crate) fn lose_all_managers(&mut self, away: Nanos) {
        if !self.managers.are_complete() {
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
        self.observer.copies.forget_state();
        if let Err(error) = self.rebuild_first_manager() {
            self.fail(format!("the managers cannot be rebuilt: {error}"));
        }
        self.add_managers();
    }

    fn rebuild_first_manager(&mut self) -> Result<(), Box<dyn Error>> {
        let take = |process: &NodeProcess| {
            let disk: Arc<dyn Dir> = Arc::new(process.disk.clone());
            let catalog = Some(process.catalog.clone()).filter(|catalog| catalog.roster.is_some());
            inventory::take(&disk, 0).map(|found| Inventory { name: process.name.clone(), catalog, ..found })
        };
        let inventories: Vec<Inventory> = self.nodes.iter().map(take).collect::<Result<_, _>>()?;
        let rebuilt = rebuild(&inventories, 0)?;
        self.trace.line(self.now, || format!("rebuilt {:?} from {inventories:?}", rebuilt.state.volumes()));
        let whole = rebuilt.volumes.iter().filter(|found| found.condition == Condition::Whole);
        if !whole.map(|found| &found.name).eq(self.setup.volumes.iter().map(|volume| &volume.name)) {
            return Err(format!("all disks are there, but they have {:?}", rebuilt.volumes).into());
        }
        let ids = [self.id_random.bytes_16(), self.id_random.bytes_16()];
        Ok(Survivor::with_state(&self.managers.members[0].directory, rebuilt.state)?.recover(1, ids, 0)?)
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
