//! Without a majority, writes wait: they neither fail nor are acknowledged.

use crate::PATIENCE;
use quoin_e2e::nbd::{Command, NbdError};
use quoin_e2e::processes::{Signal, memory};
use quoin_e2e::{Cluster, Dev, Nbd, Roles, until};
use std::time::Duration;

#[test]
fn writes_wait_while_two_nodes_are_gone_and_the_status_says_why() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &[1; 4096]).unwrap();
    dev.kill("storage-node-2");
    dev.kill("storage-node-3");
    until("both to be gone", PATIENCE, || match (dev.pid("storage-node-2"), dev.pid("storage-node-3")) {
        (None, None) => Ok(()),
        pids => Err(format!("{pids:?}")),
    });
    let write = nbd.send(Command::Write { fua: false }, 4096, &[2; 4096]).unwrap();
    let flush = nbd.send(Command::Flush, 0, &[]).unwrap();
    // The gateway reports at once that it cannot reach them. The managers notice each of them a little later.
    let status = until("the status to say what is missing", PATIENCE, || {
        let status = dev.try_status()?;
        let worst = status["problems"][0].as_str().unwrap_or_default();
        let both = worst.contains("node-2") && worst.contains("node-3") && worst.contains(" unreachable)");
        let says_why = both && worst.contains("writes wait");
        let known = status["volumes"][0]["attachment"]["available"] == false;
        if says_why && known { Ok(status) } else { Err(status.to_string()) }
    });
    assert_eq!(status["healthy"], false);
    let problems = status["problems"].as_array().unwrap();
    let worst = problems[0].as_str().unwrap();
    println!("{}", problems.iter().filter_map(|problem| problem.as_str()).collect::<Vec<_>>().join("\n"));
    assert!(worst.contains("vol1") && worst.contains("2 of 3"), "{worst}");
    assert!(!status["problems"].to_string().contains("node-1"), "the good copy is no problem: {problems:?}");
    let words = dev.quoin(&["status"]).ok().stdout;
    assert!(words.contains(worst), "{words}");
    assert!(!words.contains("salvage") && words.contains("only one cluster manager"), "{words}");
    let cause =
        status["causes"].as_array().unwrap().iter().find(|cause| cause["machine"] == "node-3").unwrap();
    assert!(cause["since"].is_string() && cause["advice"].is_string(), "{cause}");
    assert!(cause["consequences"][0]["text"].as_str().unwrap().starts_with("storage node node-3"), "{cause}");
    let machines = status["machines"].as_array().unwrap();
    assert_eq!(machines.iter().filter(|machine| machine["state"] == "down").count(), 2, "{machines:?}");
    assert_eq!(status["managers"][0]["machine"], "manager-1");
    let no_disk = dev.quoin(&["node", "maintenance", "manager-1", "--for", "1m"]).ok().stdout;
    assert!(no_disk.contains("manager-1 in maintenance"), "{no_disk}");
    // For longer than a lease, no request may succeed or fail.
    assert!(!nbd.answers_within(Duration::from_secs(3)).unwrap(), "a write was answered without a majority");

    dev.control("start", "storage-node-2").ok();
    let mut answered = Vec::new();
    for _ in 0..2 {
        let (cookie, answer) = nbd.receive().unwrap();
        answer.unwrap();
        answered.push(cookie);
    }
    answered.sort_unstable();
    assert_eq!(answered, [write, flush]);
    assert_eq!(nbd.read(4096, 4096).unwrap(), [2; 4096]);
    assert_eq!(nbd.read(0, 4096).unwrap(), [1; 4096]);
    dev.control("start", "storage-node-3").ok();
    dev.until_healthy();
}

/// A client that considers a connection broken repeats its unanswered requests on another one.
#[test]
fn requests_left_in_a_connection_are_dropped_once_another_has_replaced_it() {
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let gateway = roles.start_gateway_with("gateway-a", "client_requests_max = 2");
    let of_another = Nbd::open_named(gateway, "v", b"another client, connection 0").unwrap();
    let of_another_export = Nbd::open_named(gateway, "v+ro", b"one client, its connection 0").unwrap();
    let mut former = Nbd::open_named(gateway, "v", b"one client, its connection 0").unwrap();
    former.write(0, &[9; 4096]).unwrap();
    let hung = ["node-1", "node-2"];
    hung.iter().for_each(|node| roles.signal(node, Signal::STOP));
    // The third one exceeds the limit and stays in the socket.
    for _ in 0..3 {
        former.send(Command::Write { fua: false }, 0, &[1; 4096]).unwrap();
    }
    let mut again = Nbd::open_named(gateway, "v", b"one client, its connection 0").unwrap();
    let write = again.send(Command::Write { fua: false }, 0, &[2; 4096]).unwrap();
    hung.iter().for_each(|node| roles.signal(node, Signal::CONT));
    let (cookie, answer) = again.receive().unwrap();
    answer.unwrap();
    assert_eq!(cookie, write);
    let answered = std::iter::from_fn(|| former.receive().ok()).take(3).count();
    assert!(answered < 3, "the write that was in the socket was carried out");
    assert_eq!(again.read(0, 4096).unwrap(), [2; 4096]);
    for mut other in [of_another, of_another_export] {
        assert_eq!(other.read(0, 4096).unwrap(), [2; 4096], "another client's connection must still work");
    }
}

#[test]
fn clients_that_keep_reconnecting_do_not_fill_the_gateways_memory() {
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let gateway = roles.start_gateway_with("gateway-a", "in_flight_max = '4MiB'");
    Nbd::open(gateway, "v").unwrap().write_fua(0, &[1; 4096]).unwrap();
    let gone = ["node-1", "node-2"];
    gone.iter().for_each(|node| roles.kill(node));
    gone.iter().for_each(|node| roles.until_missed(node));
    let pid = roles.pid("gateway-a");
    let before = memory(pid).0;
    let name = b"one client, its connection 0";
    let data = vec![2; 8 << 20];
    let mut left_open = Vec::new();
    for (is_named, hangs_up) in [(true, false), (false, true), (false, false)] {
        for _ in 0..50 {
            let mut nbd =
                if is_named { Nbd::open_named(gateway, "v", name) } else { Nbd::open(gateway, "v") }.unwrap();
            let sent = nbd.send(Command::Write { fua: false }, 0, &data);
            assert!(sent.is_ok() || !is_named, "{sent:?}");
            left_open.extend((!hangs_up).then_some(nbd));
        }
        let grown_mib = memory(pid).0.saturating_sub(before) >> 20;
        assert!(grown_mib < 200, "{grown_mib} MiB; named: {is_named}, hangs up: {hangs_up}");
    }

    let mut last = Nbd::open_named(gateway, "v", name).unwrap();
    last.send(Command::Write { fua: true }, 32 << 20, &[3; 4096]).unwrap();
    gone.iter().for_each(|node| roles.start_again("storage-node", node));
    last.receive().unwrap().1.unwrap();
    assert_eq!(Nbd::open(gateway, "v").unwrap().read(32 << 20, 4096).unwrap(), [3; 4096]);
}

/// An error would be wrong: the request may have been carried out, and the client's disk is not damaged.
#[test]
fn a_gateway_that_stops_without_a_majority_breaks_the_connection_and_answers_nothing() {
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let gateway = roles.start_gateway("gateway-a");
    let mut nbd = Nbd::open(gateway, "v").unwrap();
    nbd.write(0, &[1; 4096]).unwrap();
    let hung = ["node-1", "node-2"];
    hung.iter().for_each(|node| roles.signal(node, Signal::STOP));
    nbd.send(Command::Write { fua: false }, 4096, &[2; 4096]).unwrap();
    let flush = nbd.send(Command::Flush, 0, &[]).unwrap();
    roles.end("gateway-a", Signal::TERM);
    loop {
        match nbd.receive() {
            // The flush covers only the write that was answered before, which may already be durable.
            Ok((cookie, Ok(_))) if cookie == flush => {}
            Err(NbdError::Io(error)) => break println!("{error}"),
            Err(error) => panic!("{error}"),
            Ok(answered) => panic!("answered: {answered:?}"),
        }
    }
    hung.iter().for_each(|node| roles.signal(node, Signal::CONT));
    roles.start_again("gateway", "gateway-a");
    let mut nbd = until("the volume to be served again", PATIENCE, || {
        Nbd::open(gateway, "v").map_err(|error| error.to_string())
    });
    assert_eq!(nbd.read(0, 4096).unwrap(), [1; 4096]);
    nbd.write(4096, &[3; 4096]).unwrap();
    assert_eq!(nbd.read(4096, 4096).unwrap(), [3; 4096]);
}
