//! With one machine away, every request of the API succeeds, or is listed in [`REFUSED`] and is refused at once. When the
//! machine is back, the cluster becomes as safe as before without any command.
//!
//! A new method fails these tests until one of the modules here calls it.

mod backups;
mod members;
mod volumes;

use crate::identities::{OWNER, known};
use crate::lineage::*;
use crate::movers::Site;
use crate::outages::shapes;
use crate::restores::pin_jobs;
use crate::witness::{join_third, three_machines};
use crate::*;
use quoin_cluster_manager::member::{Caller, Method};
use quoin_fleet::Outage;

/// What cannot be done while a machine is away: the method, and the code of its refusal.
const REFUSED: &[(&str, &str)] = &[
    // Another machine must not stop, or lose its manager: clients or the managers would have no majority.
    ("AnnounceMaintenance", "maintenance_unsafe"),
    ("RemoveManager", "too_few_managers"),
    // The absent manager can neither lead nor show that it has the new CA.
    ("TransferLeader", "manager_not_voting"),
    ("RotateAuthority", "ca_not_everywhere"),
    // No machine is free for another copy of an existing volume.
    ("MoveReplica", "too_few_other_nodes"),
    ("SetReplicas", "too_few_other_nodes"),
    ("RemoveNode", "node_holds_replicas"),
    // The absent gateway may still serve clients. `DetachVolume` overrides that.
    ("CloneVolume", "gateway_silent"),
    ("DeleteVolume", "gateway_silent"),
    ("RenameVolume", "gateway_silent"),
    ("RollBack", "gateway_silent"),
    // The only copy in reach has nothing to be compared with.
    ("VerifyVolume", "no_majority"),
    // No volume has lost its majority.
    ("SalvageVolume", "salvage_not_needed"),
];

/// The models of storage nodes, gateways and movers make these all the time, and nothing works without them.
const OF_MODELS: [&str; 5] =
    ["RegisterNode", "NodeHeartbeat", "ReportReplicas", "GatewayHeartbeat", "MoverHeartbeat"];

macro_rules! methods {
    (Cluster $cluster:tt Agent $agent:tt Identity $identity:tt Internal $internal:tt) => {
        [methods!($cluster), methods!($agent), methods!($identity)].concat()
    };
    ({ $($method:ident $name:ident($request:ty) -> $reply:ty = $handler:path, $audience:ident, $effect:ident;)* }) => {
        vec![$(stringify!($name)),*]
    };
}

/// A request with these fields, and defaults for the others.
macro_rules! request {
    ($name:ident $(, $field:ident: $value:expr)* $(,)?) => {{
        #[allow(clippy::needless_update, reason = "some requests have no other field")]
        let request = v1::$name { $($field: $value.into(),)* ..Default::default() };
        request
    }};
}
use request;

/// A cluster with a machine away, and the methods that were called in it.
struct Trial {
    site: Site,
    /// How many machines have a storage node and a gateway.
    servers: u64,
    away: u64,
    /// A server that is there.
    here: u64,
    called: BTreeSet<&'static str>,
}

impl Trial {
    /// The detached volume `db` has the snapshot `monday`, and each gateway serves the volume `used-NUMBER`.
    fn new(servers: u64, away: u64) -> Self {
        let mut fleet =
            three_machines(Layout { nodes: servers, gateways: servers, copy_time: SECOND, ..SMALL });
        if servers == 2 {
            join_third(&mut fleet, true);
        }
        for index in 0..fleet.gateways.len() {
            let name = format!("used-{}", index + 1);
            fleet.nodes[index].disk_format = 5;
            fleet.gateways[index].keys.names = ["old", "new"].into();
            fleet.gateways[index].serve_iscsi(&format!("192.0.2.{index}:3260"));
            fleet.call(small(&name)).unwrap();
            fleet.ask(&fleet.gateways[index].attach(&name)).unwrap();
            snapshot(&mut fleet, &name, "monday").unwrap();
        }
        fleet.call(small("db")).unwrap();
        fleet.call(small("idle")).unwrap();
        snapshot(&mut fleet, "db", "monday").unwrap();
        fleet.call(v1::TransferLeaderRequest { from: 0, to: 1 }).unwrap();
        rest(&mut fleet);
        let site = Site::beside(fleet, 1, 2, 60 * MINUTE);
        Self { site, servers, away, here: if away == 1 { 2 } else { 1 }, called: OF_MODELS.into() }
    }

    fn is_server_away(&self) -> bool {
        self.away <= self.servers
    }

    fn gateway(&self) -> String {
        format!("gateway-{}", self.here)
    }

    fn volume(&self, name: &str) -> Option<v1::VolumeRef> {
        reference(&self.site.fleet, name)
    }

    /// Makes a request, and repeats it as the commands do while it waits for a mover.
    #[track_caller]
    fn ok<M: Method + Clone>(&mut self, request: M) -> M::Reply {
        let method = request.clone().into().method();
        self.called.insert(method);
        let before = destruction::holdings(&self.site.fleet);
        for request in std::iter::repeat_n(request, 3) {
            match restores::call(&mut self.site, request) {
                Ok(reply) => {
                    let is_kept = destruction::holdings(&self.site.fleet).is_superset(&before);
                    assert!(is_kept || !destruction::is_harmless(method), "{method} is not harmless");
                    return reply;
                }
                Err(refused) => assert_eq!(refused.code, "pin_pending", "{method}: {refused:?}"),
            }
            self.until(|site| pin_jobs(site) == 0);
        }
        panic!("{method} keeps waiting for a mover");
    }

    #[track_caller]
    fn ok_as<M: Method + Clone>(&mut self, caller: &Caller, request: M) -> M::Reply {
        self.called.insert(request.clone().into().method());
        self.site.fleet.call_as(caller, request).unwrap()
    }

    #[track_caller]
    fn refused<M: Method + Clone>(&mut self, request: M) {
        let method = request.clone().into().method();
        self.called.insert(method);
        let begun = self.site.fleet.managers.now();
        let refused = self.site.fleet.call_as(&known(OWNER), request).err().expect(method);
        assert!(
            REFUSED.contains(&(method, refused.code)) && !refused.hint.is_empty(),
            "{method}: {refused:?}"
        );
        assert!(self.site.fleet.managers.now().since(begun) < 2 * SECOND, "{method} was not refused at once");
    }

    /// Waits for what a request has begun. The second mover is on the machine that is away.
    #[track_caller]
    fn until(&mut self, is_so: impl Fn(&Site) -> bool) {
        let begun = self.site.fleet.managers.now();
        self.site.until(&[0], false, is_so);
        assert!(self.site.fleet.managers.now().since(begun) < MINUTE, "it has waited for the absent machine");
    }
}

fn small(name: &str) -> v1::CreateVolumeRequest {
    request!(CreateVolumeRequest, name: name, size_bytes: 3_u64 << 16)
}

fn try_all(servers: u64, away: u64, outage: Outage) {
    println!("machine {away} is {outage:?}");
    let mut trial = Trial::new(servers, away);
    trial.site.fleet.take_away(away, outage);
    trial.site.fleet.run(10 * SECOND);
    volumes::try_all(&mut trial);
    backups::try_all(&mut trial);
    members::try_all(&mut trial);
    let mut missing = quoin_cluster_manager::requests!(methods);
    missing.retain(|method| !trial.called.contains(method));
    assert_eq!(missing, [""; 0], "these methods were not called");

    let mut site = trial.site;
    site.fleet.bring_back(away, outage);
    let end = site.fleet.managers.now() + 3 * MINUTE;
    site.until(&[0, 1], false, |site| {
        let state = site.fleet.state();
        let busy = state.tended_volumes().find(|volume| volume.serving().is_none() || volume.is_changing());
        assert!(site.fleet.managers.now() < end, "{busy:?}: {:#?}", site.fleet.status(true).problems);
        busy.is_none() && is_healthy(&site.fleet)
    });
    assert_eq!(site.fleet.status(true).verdict.unwrap().condition(), v1::Condition::Safe);
    let volumes = site.fleet.state().volumes().clone();
    for volume in volumes.values().filter(|volume| !volume.deleting) {
        assert_eq!(
            shapes(&site.fleet, &volume.name),
            [(servers as usize, servers as usize)],
            "{}",
            volume.name
        );
    }
}

#[test]
fn on_three_machines() {
    (1..=3).for_each(|away| Outage::ALL.into_iter().for_each(|outage| try_all(3, away, outage)));
}

#[test]
fn on_two_servers_and_a_witness() {
    (1..=3).for_each(|away| Outage::ALL.into_iter().for_each(|outage| try_all(2, away, outage)));
}
