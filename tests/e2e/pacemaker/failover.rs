//! PostgreSQL under Pacemaker, on two servers with a witness.
//!
//! Server N is a guest, and the processes `gateway-N`, `node-N` and `manager-N`. Those run on this machine for speed,
//! but share the guest's fate. The witness is `manager-3`.

use super::client::Client;
use super::{PATIENCE, install, prepare, sh, until_disk_is};
use quoin_e2e::guest::{Cable, FORWARDED_PORT};
use quoin_e2e::network::Link;
use quoin_e2e::processes::{self, Signal};
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Guest, Roles, until};
use std::sync::Arc;

/// A server's roles and how their processes' names begin, in the order of a shutdown.
const ROLES: [(&str, &str); 3] =
    [("gateway", "gateway"), ("storage-node", "node"), ("cluster-manager", "manager")];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    ShutDown,
    Killed,
    Frozen,
    CutOff,
}

const FAULTS: [Fault; 4] = [Fault::ShutDown, Fault::Killed, Fault::Frozen, Fault::CutOff];

#[test]
fn no_confirmed_row_is_lost_when_the_active_server_is_shut_down_killed_frozen_or_cut_off() {
    let mut roles = Roles::setup().managers(3).on_network().start_managers();
    let client = Arc::<Client>::default();
    let [mut active, mut standby] = start_servers(&mut roles, &client);
    for fault in FAULTS {
        if !processes::runs(standby.guest.pid()) {
            sh(&mut active.guest, "mend_cable");
            standby = standby.boot_again(&mut roles);
            standby.join(&client);
        }
        sh(&mut active.guest, "until is_settled; do sleep 5; done");
        roles.until_healthy();
        client.until_served_by(active.guest.forwarded());

        let last_before = client.commits.lock().len() - 1;
        active.fail(&roles, fault);
        sh(&mut standby.guest, "cut_cable");
        client.until_served_by(standby.guest.forwarded());
        let pause = client.commits.lock()[last_before..].windows(2).map(|pair| pair[1].at - pair[0].at).max();

        roles.network().heal();
        if matches!(fault, Fault::Frozen | Fault::CutOff) {
            // It returns with its filesystem mounted and a commit under way, and still believes that it is active.
            active.signal(&roles, Signal::CONT);
            until_disk_is(&mut active.guest, "failed");
            sh(
                &mut active.guest,
                "until crm_mon --one-shot | grep 'disk of db has failed'; do sleep 5; done",
            );
            active.end(&roles, Signal::KILL);
        }
        client.until_served_by(standby.guest.forwarded());
        let rows = client.check(standby.guest.forwarded());
        println!("{fault:?}: commits paused for {:.1?}; all {rows} confirmed rows are there", pause.unwrap());
        std::mem::swap(&mut active, &mut standby);
    }
}

/// The first of them is the active one.
fn start_servers(roles: &mut Roles, client: &Arc<Client>) -> [Server; 2] {
    (1..=2).for_each(|n| roles.start_node(n));
    roles.until_ready();
    prepare(roles);
    let proxy = |(n, address): (u32, &str)| {
        roles.network().proxy(&format!("manager-{n}"), address.parse().unwrap()).to_string()
    };
    let managers = (1..).zip(roles.managers.split(',')).map(proxy).collect::<Vec<_>>().join(",");
    let ends = [free_address(), free_address()];
    let mut servers = [(1, ends[0], ends[1]), (2, ends[1], ends[0])].map(|(n, near, far)| {
        let gateway = roles.start_gateway(&format!("gateway-{n}"));
        let agent = install(roles, &managers, n, gateway);
        let script = format!("{agent}N={n} PORT={FORWARDED_PORT}\n{}", include_str!("server.sh"));
        Server::boot(roles, n, Cable { near, far }, script)
    });
    sh(&mut servers[0].guest, "create_database");
    servers.iter_mut().for_each(|server| server.join(client));
    let first = until("a commit", PATIENCE, || {
        client.commits.lock().first().copied().ok_or_else(|| "none".to_owned())
    });
    servers.sort_by_key(|server| server.guest.forwarded() != first.server);
    servers
}

struct Server {
    n: u32,
    cable: Cable,
    script: String,
    guest: Guest,
}

impl Server {
    fn boot(roles: &Roles, n: u32, cable: Cable, script: String) -> Self {
        let guest = Guest::boot_debian_on(cable, &script);
        roles.network().call(&format!("guest-{n}"), guest.pid());
        Self { n, cable, script, guest }
    }

    fn boot_again(self, roles: &mut Roles) -> Self {
        for (role, name) in ROLES {
            roles.start_again(role, &format!("{name}-{}", self.n));
        }
        Self::boot(roles, self.n, self.cable, self.script)
    }

    fn join(&mut self, client: &Arc<Client>) {
        sh(&mut self.guest, "start_cluster");
        client.write_to(self.guest.forwarded());
    }

    fn fail(&mut self, roles: &Roles, fault: Fault) {
        match fault {
            Fault::ShutDown => {
                sh(&mut self.guest, "stop_cluster");
                self.end(roles, Signal::TERM);
                self.isolate(roles);
            }
            Fault::Killed => {
                // A machine without power does not reset its connections.
                self.isolate(roles);
                self.end(roles, Signal::KILL);
            }
            Fault::Frozen => self.signal(roles, Signal::STOP),
            Fault::CutOff => self.isolate(roles),
        }
    }

    fn pids(&self, roles: &Roles) -> Vec<u32> {
        let mut pids = vec![self.guest.pid()];
        pids.extend(ROLES.map(|(_, name)| roles.pid(&format!("{name}-{}", self.n))));
        pids
    }

    fn signal(&self, roles: &Roles, signal: Signal) {
        self.pids(roles).into_iter().for_each(|pid| processes::send(pid, signal));
    }

    fn end(&self, roles: &Roles, signal: Signal) {
        for pid in self.pids(roles) {
            processes::send(pid, signal);
            processes::until_gone(pid, PATIENCE);
        }
    }

    /// Cuts Quoin's links to the other machines. The client still reaches PostgreSQL.
    fn isolate(&self, roles: &Roles) {
        let parts = |n: u32| ["guest", "gateway", "node", "manager"].map(|name| format!("{name}-{n}"));
        for other in (1..=3).filter(|n| *n != self.n).flat_map(parts) {
            for own in parts(self.n) {
                roles.network().set(&own, &other, Link::PARTITION);
                roles.network().set(&other, &own, Link::PARTITION);
            }
        }
    }
}
