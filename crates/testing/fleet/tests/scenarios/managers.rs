//! Managers that are lost but for one.

use crate::*;

#[test]
fn the_only_survivor_finishes_a_repair_and_takes_in_new_managers() {
    let mut fleet = start(USUAL);
    fleet.nodes[0].kill();
    fleet.until(11 * MINUTE, |fleet| fleet.state().changing_volumes().next().is_some());
    let epoch = |fleet: &Fleet| fleet.state().volume_named("volume-1").unwrap().epoch.0;
    let before = epoch(&fleet);
    fleet.managers.recover_without(&["node-1"], false);
    (0..2).for_each(|_| fleet.add_manager(Box::new(MemDir::new())));
    fleet.until(5 * MINUTE, |fleet| copies_on(fleet, 1) == 0 && is_at_rest(fleet));
    assert_in_three_zones(&fleet);
    fleet.ask(&fleet.gateways[1].attach("volume-1")).unwrap();
    assert!(epoch(&fleet) > before + 1000, "the lost managers may have given out the next epochs");
    assert_eq!(fleet.state().managers().len(), 3);
}
