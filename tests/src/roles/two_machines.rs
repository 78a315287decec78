//! Two servers and a witness. The gateway is on the first server, and the witness only has `manager-3`.

use super::{Roles, Setup};
use crate::Cluster;
use crate::network::Link;
use std::net::SocketAddr;

const ACTIVE: [&str; 3] = ["gateway-a", "node-1", "manager-1"];
/// The processes of the second server, in the order in which they stop.
pub const OTHER: [&str; 2] = ["node-2", "manager-2"];

/// Starts them with a volume of which one copy may go on alone, and returns the gateway's address, too.
#[track_caller]
pub fn start(setup: Setup, volume: &str) -> (Roles, SocketAddr) {
    let mut roles = setup.managers(3).on_network().start_managers();
    (1..=2).for_each(|n| roles.start_node(n));
    let address = roles.start_gateway("gateway-a");
    let options = ["--size=64MiB", "--copies=2", "--min-copies=1", "--durability=write-through"];
    roles.quoin(&[&["volume", "create", volume], &options[..]].concat()).ok();
    (roles, address)
}

/// Makes the manager of this machine the leader.
#[track_caller]
pub fn lead_from(roles: &Roles, machine: u32) {
    roles.quoin(&["manager", "transfer-leader", &machine.to_string()]).ok();
}

/// Sets the link from the first server to the second. Both still reach the witness.
pub fn cut(roles: &Roles, link: Link) {
    for (active, other) in ACTIVE.into_iter().flat_map(|active| OTHER.map(|other| (active, other))) {
        roles.network().set(active, other, link);
        roles.network().set(other, active, Link { there: link.back, back: link.there });
    }
}
