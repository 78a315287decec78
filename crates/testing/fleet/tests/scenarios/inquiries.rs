//! Questions that the leader passes on to gateways and storage nodes. Those of the fleet never answer by themselves.

use crate::*;

fn question() -> v1::MeasureRequest {
    v1::MeasureRequest { last_ms: 10_000, volumes: vec![1], detailed: true, ..Default::default() }
}

#[test]
fn members_that_do_not_answer_are_named_and_nothing_is_logged() {
    let mut fleet = start(Layout { nodes: 3, gateways: 1, volumes: 1, attached: 1, ..USUAL });
    fleet.until(MINUTE, is_at_rest);
    let applied =
        |fleet: &Fleet| fleet.status(true).managers.iter().map(|manager| manager.applied_index).max();
    fleet.run(5 * SECOND);
    let (begun, before) = (fleet.managers.now(), applied(&fleet));
    let all = fleet.call(question()).unwrap();
    assert_eq!(all.silent.len(), 4, "{all:?}");
    assert!(all.volumes.is_empty() && fleet.managers.now().since(begun) < 4 * SECOND);
    assert_eq!(applied(&fleet), before);
}

#[test]
fn questions_are_limited_in_size_and_number() {
    let mut fleet = start(Layout { nodes: 3, gateways: 1, volumes: 1, attached: 1, ..USUAL });
    for bad in [
        v1::MeasureRequest { last_ms: 999, ..question() },
        v1::MeasureRequest { nodes: (0..101).collect(), ..question() },
        v1::MeasureRequest { volumes: vec![1, 2], ..question() },
    ] {
        fleet.call(bad).unwrap_err();
    }
    for _ in 0..16 {
        fleet.managers.request(question().into());
    }
    assert!(format!("{:?}", fleet.call(question()).unwrap_err()).contains("too_many_questions"));
    fleet.run(5 * SECOND);
    fleet.call(question()).unwrap();
}
