//! Limits on how fast clients read and write.

use crate::publications::volume;
use crate::*;
use quoin_cluster_manager::watch::NodeWatch;

const SMALL: Layout = Layout { nodes: 3, gateways: 1, volumes: 3, attached: 2, ..USUAL };

fn iops(iops: u32) -> v1::IoLimitsChange {
    v1::IoLimitsChange { iops: Some(iops), ..Default::default() }
}

fn limit(fleet: &mut Fleet, id: u64, change: v1::IoLimitsChange) -> Result<v1::Volume, Refused> {
    fleet.call(v1::LimitVolumeRequest { volume: volume(fleet, id), change: Some(change) })
}

#[test]
fn limits_reach_the_gateway_in_its_attachment_and_the_catalogs_and_outlast_the_leader() {
    let mut fleet = start(SMALL);
    let epoch = limit(&mut fleet, 1, iops(3000)).unwrap().epoch;
    change_leader(&mut fleet);
    let change = v1::IoLimitsChange { iops: None, bytes_per_second: Some(125 << 20), burst_ms: Some(5000) };
    let wanted = Some(v1::IoLimits { iops: 3000, bytes_per_second: 125 << 20, burst_ms: 5000 });
    for _ in 0..2 {
        assert_eq!(limit(&mut fleet, 1, change).unwrap().limits, wanted);
    }
    fleet.run(SECOND);
    let seen = &fleet.gateways[0].view().volumes[0];
    assert_eq!((seen.limits, seen.epoch), (wanted, epoch));
    let mut watch = NodeWatch::new(NodeId(1), fleet.state().nodes()[&NodeId(1)].disk, true);
    assert_eq!(watch.next(&fleet.state()).unwrap().volumes[0].limits, wanted);
    let none = v1::IoLimitsChange { bytes_per_second: Some(0), ..iops(0) };
    assert_eq!(limit(&mut fleet, 1, none).unwrap().limits, None);
    let events = fleet.call(v1::ListEventsRequest::default()).unwrap().events;
    assert_eq!(events.iter().filter(|event| event.kind == "volume_limited").count(), 3);
}

#[test]
fn limits_that_would_make_clients_time_out_are_refused() {
    let mut fleet = start(SMALL);
    for wrong in [
        iops(99),
        v1::IoLimitsChange { bytes_per_second: Some((1 << 20) - 1), ..iops(100) },
        v1::IoLimitsChange { burst_ms: Some(0), ..iops(100) },
        v1::IoLimitsChange { burst_ms: Some(60_001), ..iops(100) },
        v1::IoLimitsChange { burst_ms: Some(5000), ..Default::default() },
    ] {
        assert_eq!(limit(&mut fleet, 1, wrong).unwrap_err().code, "invalid", "{wrong:?}");
        let check = v1::LimitVolumeRequest { volume: None, change: Some(wrong) };
        assert_eq!(fleet.call(check).unwrap_err().code, "invalid", "{wrong:?}");
    }
    let mut create = |iops| {
        let limits = Some(v1::IoLimits { iops, bytes_per_second: 0, burst_ms: 1000 });
        let request =
            v1::CreateVolumeRequest { name: "db".into(), size_bytes: 1 << 30, limits, ..Default::default() };
        fleet.call(request).map(|volume| volume.io_limits().iops).map_err(|refused| refused.code)
    };
    assert_eq!([create(99), create(100)], [Err("invalid"), Ok(100)]);
}

#[test]
fn the_status_names_volumes_that_are_held_back() {
    let mut fleet = start(SMALL);
    fleet.run(2 * SECOND);
    assert_eq!(fleet.status(true).problems, [""; 0], "no volume has a limit");
    limit(&mut fleet, 2, iops(100)).unwrap();
    limit(&mut fleet, 3, iops(100)).unwrap();
    fleet.gateways[0].held_back_ms = 12_000;
    fleet.run(2 * SECOND);
    assert_eq!(fleet.status(true).problems, ["limits hold back the clients of volume-2 (for 12 s so far)"]);
    assert!(is_healthy(&fleet));
}
