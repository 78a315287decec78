//! A fleet's managers with their directories, and what their work costs in real time.

use crate::Outage;
use crate::layout::id;
use crate::network::{Network, peers};
use prost::Message;
use quoin_cluster::State;
use quoin_cluster_manager::Survivor;
use quoin_cluster_manager::member::{Answer, Member, MemberConfig, Request, Ticket};
use quoin_disk::Dir;
use quoin_os::clock;
use quoin_types::Moment;
use std::collections::BTreeMap;
use std::time::Duration;

/// What the managers have done. The times are real ones, and never influence the simulation.
#[derive(Clone, Copy, Default, Debug)]
pub struct Meter {
    /// For how long the leader worked, without watches.
    pub busy: Duration,
    /// The most of that within one tick.
    pub longest: Duration,
    /// The size of all heartbeats.
    pub heartbeat_bytes: usize,
    /// The size of all messages to watchers.
    pub watch_bytes: usize,
    /// How long it took to make those. In a real cluster, all managers share that.
    pub watch_time: Duration,
    /// The size of the snapshots that were sent to other managers.
    pub snapshot_bytes: usize,
}

/// Up to three managers, each on the machine with its number.
pub struct Managers {
    /// What they have done since this was last reset.
    pub meter: Meter,
    /// The running managers.
    pub network: Network,
    directories: Vec<Box<dyn Dir>>,
    /// Those that stand still, by machine.
    hung: BTreeMap<u64, Member>,
    replace_after: Duration,
    /// The revision of the state whose invariants were checked last.
    checked: u64,
}

impl Managers {
    pub(crate) fn new(replace_after: Duration) -> Self {
        Self {
            meter: Meter::default(),
            network: Network::new(1),
            directories: Vec::new(),
            hung: BTreeMap::new(),
            replace_after,
            checked: 0,
        }
    }

    /// The virtual time.
    pub fn now(&self) -> Moment {
        self.network.now
    }

    /// All managers, in the order of their numbers.
    pub fn members(&self) -> Vec<&Member> {
        self.network.members.values().collect()
    }

    /// The leader, or the first manager while there is none.
    pub fn leader(&self) -> &Member {
        &self.network.members[&self.network.contact()]
    }

    /// The directory of the manager with this index.
    pub fn directory(&self, index: usize) -> &dyn Dir {
        &*self.directories[index]
    }

    /// Starts the next manager, and returns its number.
    pub fn add(&mut self, directory: Box<dyn Dir>) -> u64 {
        self.directories.push(directory);
        self.restart(self.directories.len() - 1);
        self.directories.len() as u64
    }

    /// Ends the manager with this index and starts it again from its directory.
    pub fn restart(&mut self, index: usize) {
        let number = index as u64 + 1;
        let config =
            MemberConfig { replace_after: self.replace_after, ..self.network.config(number, peers(3)) };
        self.network.start(number, config, &*self.directories[index]);
    }

    pub(crate) fn take_away(&mut self, machine: u64, outage: Outage) {
        match outage {
            Outage::Dead => return self.network.lose(machine),
            Outage::Hung => self.hung.extend(self.network.members.remove_entry(&machine)),
            Outage::CutOff => {}
        }
        self.network.silent.insert(machine);
    }

    pub(crate) fn bring_back(&mut self, machine: u64, outage: Outage) {
        self.network.silent.remove(&machine);
        self.network.members.extend(self.hung.remove_entry(&machine));
        if outage == Outage::Dead && machine as usize <= self.directories.len() {
            self.restart(machine as usize - 1);
        }
    }

    /// Suspends all machines: the clock moves on, and nothing else happens.
    pub fn suspend(&mut self, time: Duration) {
        self.network.now = self.network.now + time;
    }

    /// Loses all managers but the first, and does to its directory what `quoin manager recover` does.
    pub fn recover_from_first(&mut self) {
        self.recover_without(&[], false);
    }

    /// The same with `--lost`, and perhaps `--accept-loss`.
    pub fn recover_without(&mut self, lost: &[&str], accepts_loss: bool) {
        let lost: Vec<String> = lost.iter().map(ToString::to_string).collect();
        self.network.members.clear();
        self.directories.truncate(1);
        let ids = [0; 2].map(|_| id(self.network.random.next()));
        Survivor::read(&*self.directories[0])
            .and_then(|first| first.without_nodes(&lost, accepts_loss).recover(1, ids, 0))
            .expect("a good directory");
        self.restart(0);
    }

    /// Begins a request, without letting time pass.
    pub fn request(&mut self, request: Request) -> Ticket {
        let (leader, request_id) = (self.network.contact(), self.network.request_id());
        self.network.request(leader, request_id, request).expect("a running manager")
    }

    /// Sends a heartbeat. Decoding it counts as the leader's work.
    pub(crate) fn heartbeat<M: Message + Default>(
        &mut self,
        message: &M,
        request: fn(M) -> Request,
    ) -> Ticket {
        let bytes = message.encode_to_vec();
        self.meter.heartbeat_bytes += bytes.len();
        let begun = clock::now();
        let decoded = M::decode(bytes.as_slice()).expect("what was just encoded");
        self.network.busy += clock::now().since(begun);
        self.request(request(decoded))
    }

    /// The answer to a request, if it came with the last tick.
    pub(crate) fn answer(&mut self, ticket: Ticket) -> Option<Answer> {
        self.network.answers.remove(&ticket)
    }

    /// The next message of a watch stream.
    pub(crate) fn watch<M: Message>(&mut self, next: impl FnOnce(&State) -> Option<M>) -> Option<M> {
        let begun = clock::now();
        let message = next(&self.leader().state());
        self.meter.watch_bytes += message.as_ref().map_or(0, |message| message.encode_to_vec().len());
        self.meter.watch_time += clock::now().since(begun);
        message
    }

    /// Lets a step pass, and the managers talk until they have nothing more to say.
    pub(crate) fn tick(&mut self) {
        self.network.answers.clear();
        self.network.tick();
        let busy = std::mem::take(&mut self.network.busy);
        self.meter.busy += busy;
        self.meter.longest = self.meter.longest.max(busy);
        self.meter.snapshot_bytes += std::mem::take(&mut self.network.snapshot_bytes);
        self.check_state();
    }

    /// A large state is checked less often, so that the time for each revision does not grow with it.
    fn check_state(&mut self) {
        let Some(leader) = self.network.leader() else { return };
        let state = self.network.members[&leader].state();
        if state.revision().abs_diff(self.checked) > state.counters().replica / 256 {
            state.check_invariants();
            self.checked = state.revision();
        }
    }
}
