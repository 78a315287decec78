//! What the status says about movers, and what becomes of a job that hangs while its mover reports.

use crate::movers::Site;
use crate::*;

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn the_status_lists_the_movers_that_are_online_or_missed() {
    let mut site = Site::new(1, 3, HOUR);
    let listed = |site: &Site| -> Vec<(String, bool, u32)> {
        site.fleet.status(true).movers.into_iter().map(|one| (one.name, one.online, one.jobs)).collect()
    };
    site.movers[1].core.on_opened("main", Err("the bucket is gone".to_owned()));
    site.report(1);
    let farewell = v1::MoverHeartbeatRequest { leaving: true, ..site.movers[2].core.heartbeat(|_| 0) };
    site.fleet.call(farewell).unwrap();
    site.back_up("db", "now");
    site.until(&[0, 1], true, |site| site.is_busy(0));
    assert_eq!(listed(&site), [("mover-0".to_owned(), true, 1), ("mover-1".to_owned(), true, 0)]);
    let movers = site.fleet.status(true).movers;
    let [open, unusable] = [0, 1].map(|index| &movers[index].repositories[0]);
    assert_eq!((open.id.len(), unusable.id.len(), unusable.trouble.as_str()), (16, 0, "the bucket is gone"));

    site.until(&[0], true, |site| !listed(site)[1].1);
    let successor =
        v1::MoverHeartbeatRequest { instance: vec![9; 16], ..site.movers[1].core.heartbeat(|_| 0) };
    site.fleet.call(successor).unwrap();
    assert_eq!(listed(&site)[1..], [("mover-1".to_owned(), true, 0)]);
}
