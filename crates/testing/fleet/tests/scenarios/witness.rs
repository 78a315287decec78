//! Two servers and a witness, and the clusters that must not be taken for that.

use crate::enrollment::{admit, asking, join, terms, token};
use crate::*;
use quoin_cluster::Host;
use quoin_cluster_manager::member::Caller;

/// Three machines with a manager each. The third has no storage node, and has not joined.
pub(crate) fn two_servers() -> Fleet {
    three_machines(Layout { nodes: 2, gateways: 1, volumes: 0, attached: 0, copy_time: SECOND, ..USUAL })
}

/// A cluster with a CA, whose managers are on the first three machines.
pub(crate) fn three_machines(layout: Layout) -> Fleet {
    let mut fleet = start(layout);
    for number in 1..=3 {
        fleet.managers.network.hosts.insert(number, Host::reported(&format!("machine-{number}"), ""));
    }
    let mut fleet = identities::secure(fleet, 1);
    fleet.run(10 * SECOND);
    token(&mut fleet, 1, terms("", 9, 1));
    fleet
}

pub(crate) fn join_third(fleet: &mut Fleet, as_witness: bool) -> Caller {
    let manager_address = quoin_fleet::network::address(3);
    join(fleet, v1::JoinRequest { manager_address, as_witness, ..asking(1, "machine-3", 10) }).unwrap()
}

/// The copies and the minimum that a new volume gets.
fn created(fleet: &mut Fleet, name: &str, replicas: u32) -> Result<(u32, Option<u32>), Refused> {
    create(fleet, name, replicas, None)?;
    let settings = fleet.state().volume_named(name).unwrap().settings.clone();
    Ok((settings.replicas, settings.min_replicas))
}

#[test]
fn beside_a_witness_one_of_two_copies_may_go_on_alone() {
    let mut fleet = two_servers();
    let witness = join_third(&mut fleet, true);
    assert_eq!(created(&mut fleet, "db", 0).unwrap(), (2, Some(1)));
    fleet.until(MINUTE, is_at_rest);
    assert_eq!(fleet.status(true).verdict.unwrap().condition(), v1::Condition::Safe);
    assert_eq!(created(&mut fleet, "strict", 2).unwrap(), (2, None));
    for (replicas, has_room) in [(0, true), (3, false)] {
        let capacity = fleet.call(v1::GetCapacityRequest { replicas, ..Default::default() }).unwrap();
        assert_eq!(capacity.bytes > 0, has_room);
    }

    assert!(admit(&mut fleet, &witness, "machine-3", "storage-node/machine-3-sdb").is_err());
    let without_manager = v1::JoinRequest { as_witness: true, ..asking(1, "late", 11) };
    assert!(join(&mut fleet, without_manager).is_err());
}

#[test]
fn a_third_server_without_its_disk_is_no_witness() {
    let mut fleet = two_servers();
    assert!(created(&mut fleet, "db", 0).is_err());
    join_third(&mut fleet, false);
    let hint = created(&mut fleet, "db", 0).unwrap_err().hint;
    assert!(hint.contains("third machine") && hint.contains("--copies 2 --min-copies 1"), "{hint}");
}

#[test]
fn a_third_server_ends_the_default_even_if_it_is_empty_or_down() {
    for has_disk in [false, true] {
        let mut fleet = two_servers();
        join_third(&mut fleet, true);
        if has_disk {
            fleet.add_node_with(|node| node.set_machine("machine-4"));
            fleet.run(5 * SECOND);
            fleet.nodes[2].kill();
            fleet.run(15 * SECOND);
        } else {
            join(&mut fleet, asking(1, "machine-4", 11)).unwrap();
        }
        let expected = if has_disk { Ok((3, None)) } else { Err("too_few_nodes") };
        assert_eq!(created(&mut fleet, "db", 0).map_err(|refused| refused.code), expected);
    }
}
