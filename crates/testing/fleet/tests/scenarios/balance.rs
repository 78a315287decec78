//! New nodes, full disks and quotas.

use crate::*;

#[test]
fn new_nodes_are_filled_one_copy_at_a_time_and_no_copy_moves_twice() {
    let mut fleet = start(Layout { volumes: 28, ..USUAL });
    let begun = copies_begun(&fleet);
    (0..3).for_each(|_| fleet.add_node());
    fleet.run(29 * MINUTE);
    assert_eq!(copies_begun(&fleet), begun);
    fleet.until(20 * MINUTE, |fleet| {
        let filled: Vec<u64> =
            segments(fleet).iter().flat_map(Segment::learners).map(|copy| copy.node.0).collect();
        assert!(
            BTreeSet::from_iter(&filled).len() == filled.len() && filled.iter().all(|node| *node > 12),
            "{filled:?}"
        );
        let used: BTreeSet<u64> = fleet.status(true).nodes.iter().map(|node| node.used_bytes).collect();
        used.last().unwrap() - used.first().unwrap() <= USUAL.capacity_bytes / 10
    });
    fleet.run(5 * MINUTE);
    assert!(is_at_rest(&fleet));
    assert_eq!(copies_begun(&fleet) - begun, made_for(&fleet, Reason::Balance).len());
    assert_in_three_zones(&fleet);
}

#[test]
fn disks_are_named_at_80_and_at_90_percent_and_quotas_hold() {
    let mut fleet = start(Layout { nodes: 3, volumes: 7, attached: 0, ..USUAL });
    assert_eq!(fleet.status(true).problems, [""; 0]);
    for (name, words) in [("a", "disks are filling up: node-1 (80 %)"), ("b", "disks are nearly full")] {
        create(&mut fleet, name, 3, None).unwrap();
        fleet.run(2 * SECOND);
        assert_says(&fleet, words);
    }
    fleet
        .ask(&Request::SetQuota(v1::SetQuotaRequest { prefix: "a".to_owned(), bytes: Some(100 << 30) }))
        .unwrap();
    fleet.ask(&Request::SetOvercommit(v1::SetOvercommitRequest { percent: Some(100) })).unwrap();
    assert!(create(&mut fleet, "a2", 3, None).unwrap_err().message.contains("quota"));
    create(&mut fleet, "c", 3, None).unwrap();
    assert_eq!(create(&mut fleet, "d", 3, None).unwrap_err().code, "overcommitted");
}
