//! Simulates the control plane of a whole fleet, in one thread and in virtual time.
//!
//! The three cluster managers are the shipped code, with their logs. Storage nodes and gateways are models that only talk
//! to the managers and hold no data, so hours and thousands of machines are affordable. `quoin_simulator` tests what
//! happens to the data. Tests of the managers alone use [`network`] directly.
//!
//! Everything here panics if the managers do something that no caller expects.

mod gateway;
mod keys;
mod layout;
mod machines;
mod managers;
pub mod network;
mod node;
mod sizes;
mod sources;

pub use gateway::{Gateway, Life};
pub use keys::Keys;
pub use layout::Layout;
pub use machines::Outage;
pub use managers::{Managers, Meter};
pub use node::{Defect, Node};

use gateway::Obstacles;
use quoin_api::v1;
use quoin_cluster::State;
use quoin_cluster_manager::lists;
use quoin_cluster_manager::member::{Answer, Caller, Method, Refused, Reply, Request, Ticket};
use quoin_disk::Dir;
use sizes::CopyBytes;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::time::Duration;

/// The version that all roles name.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// One step of the simulation, and one tick of the managers.
const STEP: Duration = Duration::from_millis(100);
/// The steps from one heartbeat to the next. Each step has the heartbeats of other processes.
const STEPS_PER_HEARTBEAT: u32 = 10;

/// Managers, storage nodes and gateways.
pub struct Fleet {
    /// What it was made from.
    pub layout: Layout,
    /// The cluster managers.
    pub managers: Managers,
    /// The storage nodes. The first one is `node-1`, with the id 1.
    pub nodes: Vec<Node>,
    /// The gateways. The first one is `gateway-1`, on the machine of `node-1`.
    pub gateways: Vec<Gateway>,
    sizes: CopyBytes,
    steps: usize,
}

impl Fleet {
    /// Starts the first manager in a directory that [`Layout::write`] has filled.
    pub fn open(layout: Layout, directory: Box<dyn Dir>) -> Self {
        let mut managers = Managers::new(layout.replace_after);
        managers.add(directory);
        let nodes = (1..=layout.nodes).map(|number| Node::new(&layout, number)).collect();
        let gateways = (1..=layout.gateways).map(|number| Gateway::new(&layout, number)).collect();
        Self { layout, managers, nodes, gateways, sizes: CopyBytes::new(layout.copy_bytes), steps: 0 }
    }

    /// Starts another manager in an empty directory, and adds it to the cluster.
    pub fn add_manager(&mut self, directory: Box<dyn Dir>) {
        let number = self.managers.add(directory);
        self.ask(&Request::AddManager(v1::AddManagerRequest {
            id: number,
            address: network::address(number),
        }))
        .expect("the manager is added");
    }

    /// Starts another storage node.
    pub fn add_node(&mut self) {
        self.add_node_with(|_| {});
    }

    /// Starts another storage node that differs from the others.
    pub fn add_node_with(&mut self, change: impl FnOnce(&mut Node)) {
        let mut node = Node::new(&self.layout, self.nodes.len() as u64 + 1);
        change(&mut node);
        node.start();
        self.nodes.push(node);
        self.run(STEP * STEPS_PER_HEARTBEAT);
    }

    /// Starts another gateway.
    pub fn add_gateway(&mut self, name: &str) -> &mut Gateway {
        let number = self.managers.network.random.next() | 1;
        self.gateways.push_mut(Gateway::named(&self.layout, number, name.to_owned()))
    }

    /// Sets what each copy of a volume's segments takes.
    pub fn set_copy_bytes(&mut self, volume: &str, bytes: u64) {
        let id = self.state().volume_named(volume).expect("a known volume").id;
        self.sizes.set(id, bytes);
    }

    /// The leader's state.
    pub fn state(&self) -> impl Deref<Target = State> + '_ {
        self.managers.leader().state()
    }

    /// What the leader answers to `quoin status`.
    pub fn status(&self, brief: bool) -> v1::ClusterStatus {
        self.managers.leader().view(self.managers.now(), |view| {
            lists::status(&view, Vec::new(), v1::GetStatusRequest { brief })
        })
    }

    /// What the leader answers to `quoin node show`.
    pub fn single_node(&self, id: quoin_types::NodeId) -> v1::Node {
        self.managers.leader().view(self.managers.now(), |view| view.single_node(&view.state.nodes()[&id]))
    }

    /// Like [`Fleet::ask`], with the reply's own type.
    ///
    /// # Errors
    /// The managers refuse the request.
    pub fn call<M: Method>(&mut self, request: M) -> Result<M::Reply, Refused> {
        Ok(M::reply(self.ask(&request.into())?).expect("the reply to this request"))
    }

    /// Like [`Fleet::call`], for a caller with a certificate. The models of nodes and gateways have none.
    ///
    /// # Errors
    /// The managers refuse the request.
    pub fn call_as<M: Method>(&mut self, caller: &Caller, request: M) -> Result<M::Reply, Refused> {
        let request: Request = request.into();
        let reply = self.until_answered(&request, None, |managers| {
            managers.network.caller = caller.clone();
            let ticket = managers.request(request.clone());
            managers.network.caller = Caller::Anonymous;
            ticket
        })?;
        Ok(M::reply(reply).expect("the reply to this request"))
    }

    /// Like [`Fleet::call`], while a process that the fleet has no model of keeps sending this heartbeat.
    ///
    /// # Errors
    /// The managers refuse the request.
    pub fn call_beside<M: Method>(&mut self, request: M, heartbeat: &Request) -> Result<M::Reply, Refused> {
        let request = request.into();
        let reply =
            self.until_answered(&request, Some(heartbeat), |managers| managers.request(request.clone()))?;
        Ok(M::reply(reply).expect("the reply to this request"))
    }

    /// Asks as an operator would, and lets time pass until the answer is there.
    ///
    /// # Errors
    /// The managers refuse the request.
    pub fn ask(&mut self, request: &Request) -> Result<Reply, Refused> {
        self.until_answered(request, None, |managers| managers.request(request.clone()))
    }

    /// Like [`Fleet::ask`], with an id under which the request can be repeated.
    ///
    /// # Errors
    /// The managers refuse the request.
    pub fn ask_as(&mut self, id: quoin_cluster::RequestId, request: &Request) -> Result<Reply, Refused> {
        self.until_answered(request, None, |Managers { network, .. }| {
            network.request(network.contact(), id, request.clone()).expect("a running manager")
        })
    }

    fn until_answered(
        &mut self,
        request: &Request,
        heartbeat: Option<&Request>,
        send: impl Fn(&mut Managers) -> Ticket,
    ) -> Result<Reply, Refused> {
        for _ in 0..100 {
            let ticket = send(&mut self.managers);
            let answer = loop {
                if let Some(heartbeat) = heartbeat {
                    self.managers.request(heartbeat.clone());
                }
                self.step();
                if let Some(answer) = self.managers.answer(ticket) {
                    break answer;
                }
            };
            match answer {
                Answer::Reply(reply) => return Ok(reply),
                Answer::Refused(refused) => return Err(refused),
                Answer::TryAgain { .. } => {}
            }
        }
        panic!("nobody answers {request:?}");
    }

    /// Lets time pass.
    pub fn run(&mut self, time: Duration) {
        (0..time.as_millis() / STEP.as_millis()).for_each(|_| self.step());
    }

    /// Lets time pass until a condition holds, which is checked each second. Returns how long that took.
    #[track_caller]
    pub fn until(&mut self, at_most: Duration, mut is_so: impl FnMut(&Self) -> bool) -> Duration {
        let begun = self.managers.now();
        while !is_so(self) {
            assert!(
                self.managers.now().since(begun) < at_most,
                "not within {at_most:?}: {:#?}",
                self.status(true).problems
            );
            self.run(Duration::from_secs(1));
        }
        self.managers.now().since(begun)
    }

    fn step(&mut self) {
        self.steps += 1;
        let is_due = |index: usize| (index + self.steps).is_multiple_of(STEPS_PER_HEARTBEAT as usize);
        let nodes = |is_so: fn(&Node) -> bool| -> BTreeSet<u64> {
            self.nodes.iter().filter(|node| is_so(node)).map(|node| node.last_id.0).collect()
        };
        let obstacles = Obstacles {
            closed: nodes(|node| !node.is_up() || node.defect == Some(Defect::Unreachable)),
            hung: nodes(|node| matches!(node.defect, Some(Defect::DiskHangs | Defect::ReadsFail))),
            cannot_pull: nodes(|node| node.defect == Some(Defect::CannotPull)),
        };
        for (index, node) in self.nodes.iter_mut().enumerate() {
            // A new copy takes all its space at once here, so a neighbour's older report would be off by a whole copy.
            let index = node.filesystem.as_ref().map_or(index, |(nodes, _)| nodes[0].0 as usize);
            node.step(&mut self.managers, &self.gateways, &self.sizes, is_due(index));
        }
        for (index, gateway) in self.gateways.iter_mut().enumerate() {
            gateway.step(&mut self.managers, &obstacles, is_due(index));
        }
        self.managers.tick();
    }
}
