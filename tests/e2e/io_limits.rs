//! A volume's limits hold for all its clients together. A busy machine can only make them slower, so this counts what
//! was answered against what the time allows.

use crate::PATIENCE;
use quoin_e2e::clock::now;
use quoin_e2e::iscsi::run_tool;
use quoin_e2e::nbd::Command;
use quoin_e2e::{Cluster, Dev, Nbd, Roles, http, until};

const IOPS: f64 = 100.0;

#[test]
fn nbd_and_iscsi_share_one_limit_which_can_be_removed_while_they_wait() {
    let dev = Dev::start(&["--size", "64MiB", "--iscsi", "--iscsi-listen", "127.0.0.1:0"]);
    let create =
        |iops| dev.quoin(&["volume", "create", "db", "--size", "64MiB", "--iops", iops, "--burst", "100ms"]);
    assert!(create("99").code(2).stderr.contains("the lowest is 100"));
    create("100").ok();
    let limit = |bandwidth| dev.quoin(&["volume", "limit", "db", "--bandwidth", bandwidth]);
    assert!(limit("1023KiB/s").code(2).stderr.contains("the lowest is 1MiB/s"));
    limit("1MiB/s").ok();
    let (disk, mut nbd) = (dev.disk("db"), dev.try_nbd("db").unwrap());

    let (begun, count) = (now(), 150);
    for block in 0..count {
        nbd.send(Command::Write { fua: false }, block * 4096, &[7; 4096]).unwrap();
    }
    run_tool("qemu-img", &["bench", "-f", "raw", "-c", &count.to_string(), "-d", "16", &disk.uri()]).ok();
    (0..count).for_each(|_| drop(nbd.receive().unwrap().1.unwrap()));
    let allowed = 1.0 + IOPS * (0.1 + begun.elapsed().as_secs_f64());
    assert!((2 * count) as f64 <= allowed, "{} requests were answered, and {allowed} allowed", 2 * count);

    limit("10MiB/s").ok();
    for _ in 0..1000 {
        nbd.send(Command::Read(4096), 0, &[]).unwrap();
    }
    let held_back =
        || http::metric(dev.admin("gateway-1"), r#"quoin_gateway_held_back_seconds_total{volume="db"}"#);
    until("the limit to be reported", PATIENCE, || {
        let (seconds, status) = (held_back()?, dev.quoin(&["status"]).stdout);
        (seconds > 0.0 && status.contains("limits hold back the clients of db")).then_some(()).ok_or(status)
    });
    let shown = dev.quoin(&["volume", "show", "db"]).ok().stdout;
    assert!(shown.contains("100 IOPS and 10 MiB/s, with a burst of 100 ms; held back for"), "{shown}");
    assert!(dev.json(&["volume", "limit", "db", "--none"])["limits"].is_null());
    (0..1000).for_each(|_| assert_eq!(nbd.receive().unwrap().1.unwrap(), [7; 4096]));
    assert!(held_back().is_err(), "the gateway still has the limits");
}

/// A client that has timed out would otherwise wait behind its own first attempts, and time out again.
#[test]
fn the_requests_of_a_replaced_connection_do_not_use_up_the_limit() {
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "db", "--size", "64MiB", "--iops", "100", "--burst", "100ms"]).ok();
    let gateway = roles.start_gateway("gateway-a");
    let name = b"one client, its connection 0";
    let mut first = Nbd::open_named(gateway, "db", name).unwrap();
    first.write(0, &[7; 4096]).unwrap();
    // Ten seconds of writes, and too few to be withdrawn for their number alone.
    let last = 999;
    for block in 1..=last {
        first.send(Command::Write { fua: false }, block * 4096, &[7; 4096]).unwrap();
    }
    // A flush passes the queue, so its answer shows that the gateway has taken all the writes.
    let flush = first.send(Command::Flush, 0, &[]).unwrap();
    while first.receive().unwrap().0 != flush {}

    let mut second = Nbd::open_named(gateway, "db", name).unwrap();
    assert!(second.read(last * 4096, 4096).unwrap() == [0; 4096], "the read has waited for the old writes");
    assert_eq!(second.read(0, 4096).unwrap(), [7; 4096]);
}
