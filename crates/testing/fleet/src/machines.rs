//! Takes a whole machine away, and brings it back.

use crate::{Fleet, Life};

/// How a machine is away.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outage {
    /// Its processes have ended, and start again when it returns.
    Dead,
    /// They stand still, and continue later. Nobody who sends them something gets an error.
    Hung,
    /// They run, but reach no other machine.
    CutOff,
}

impl Outage {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Dead, Self::Hung, Self::CutOff];
}

impl Fleet {
    /// Takes away the manager and the gateway with this number, and the storage nodes on `machine-NUMBER`.
    pub fn take_away(&mut self, machine: u64, outage: Outage) {
        self.managers.take_away(machine, outage);
        for node in self.nodes.iter_mut().filter(|node| node.is_on(machine)) {
            node.is_silent = true;
        }
        if let Some(gateway) = self.gateways.get_mut(machine as usize - 1) {
            // Even if it runs, it holds no lease on another machine.
            gateway.life = Life::Dead;
        }
    }

    /// Undoes [`Fleet::take_away`].
    pub fn bring_back(&mut self, machine: u64, outage: Outage) {
        self.managers.bring_back(machine, outage);
        for node in self.nodes.iter_mut().filter(|node| node.is_on(machine)) {
            node.is_silent = false;
            if outage == Outage::Dead {
                node.kill();
                node.start();
            }
        }
        match self.gateways.get_mut(machine as usize - 1) {
            Some(gateway) if outage == Outage::Dead => gateway.start(),
            Some(gateway) => gateway.life = Life::Running,
            None => {}
        }
    }
}
