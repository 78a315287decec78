//! Shares: the files of the image `quoin-nfs`, with the chart's configuration, capabilities and mount options, serve
//! Linux's NFS client. The steps are functions in `guest.sh`.

use crate::PATIENCE;
use quoin_e2e::guest::{Guest, HOST, RECENT};
use quoin_e2e::{manual, target};
use std::fs::File;
use std::io;
use std::net::TcpListener;
use std::thread;

/// Boots a guest in which one client holds a lock and writes, and another one wants that lock.
fn boot(kernel: (u32, u32)) -> Guest {
    let mut pod = File::open(target().join("quoin-share/pod.tar"))
        .expect("the server's files, which `cargo xtask test --group shares` packs");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || io::copy(&mut pod, &mut listener.accept()?.0));
    let steps = include_str!("guest.sh");
    let script = format!("{steps}mkdir /pod; socat -u TCP:{HOST}:{port} - | tar -x -C /pod; prepare\n");
    let mut guest = Guest::boot_debian(kernel, &script);
    step(&mut guest, "move && start && connect $WRITER");
    step(&mut guest, "start_writer && writes && start_rival && rival_is_refused");
    guest
}

#[track_caller]
fn step(guest: &mut Guest, command: &str) -> String {
    attempt(guest, command).expect(command)
}

/// A step may have to wait for a timeout and then for the grace period.
#[track_caller]
fn attempt(guest: &mut Guest, command: &str) -> Result<String, String> {
    guest.run(command, PATIENCE * 3)
}

#[test]
fn records_and_locks_survive_a_silent_death_and_moves_to_and_from_the_clients_own_node() {
    let guest = &mut boot((0, 0));
    step(guest, "crash && move && silence_old_connection && start && connect $WRITER");
    step(guest, "writes && rival_is_refused");
    step(guest, "stop && move && start && connect $GATEWAY");
    step(guest, "writes && rival_is_refused");
    step(guest, "stop && move && start && connect $WRITER");
    step(guest, "writes && rival_is_refused && finish");
}

#[test]
fn a_client_that_asks_for_delegations_of_directories_is_served() {
    let guest = &mut boot((6, 19));
    step(guest, "use_directory");
    step(guest, "crash && move && start && connect $WRITER");
    step(guest, "writes && rival_is_refused && finish");
}

#[test]
fn the_grace_period_waits_for_each_client_once_also_after_an_upgrade() {
    let guest = &mut boot((0, 0));
    step(guest, "crash && move && record_addresses && start");
    step(guest, "ip -netns $pod route add blackhole $WRITER && connect $WRITER && reclaimed 1");
    // This one has missed a grace period, so it may reclaim nothing.
    step(guest, "crash && move && mkdir '/pod/files/share/clients/v4recov/(4:late)'");
    step(guest, "start && connect $WRITER && reclaimed 2");
    step(guest, "writes && rival_is_refused && finish");
}

#[test]
fn a_client_keeps_its_lock_if_servers_die_before_it_has_reclaimed() {
    let guest = &mut boot(RECENT);
    // Ganesha by itself lets a client reclaim only after the first start.
    for _ in 0..3 {
        step(guest, "crash && move && start");
    }
    step(guest, "connect $WRITER && writes && rival_is_refused && finish");
}

/// This shows that the other tests can fail.
#[test]
fn without_the_list_of_clients_on_the_volume_the_writer_gets_an_error() {
    let guest = &mut boot((0, 0));
    step(guest, "crash && move && rm -r /pod/files/share/clients && start && connect $WRITER");
    let error = attempt(guest, "writes").unwrap_err();
    assert!(error.contains("Input/output error"), "{error}");
}

#[test]
fn only_named_clients_get_in_and_what_they_change_is_durable_without_a_sync() {
    let guest = &mut boot((0, 0));
    let error = attempt(guest, "mount_as stranger 203.0.113.1").unwrap_err();
    assert!(error.contains("Operation not permitted"), "{error}");
    // The writer's syncs would make everything else durable too.
    step(guest, "finish");
    // Kubelet does this for a pod's fsGroup.
    step(guest, "mkdir /writer/claim && chgrp 2000 /writer/claim && chmod 2770 /writer/claim");
    let user = "setpriv --reuid=1000 --regid=1000";
    attempt(guest, &format!("{user} --clear-groups touch /writer/claim/new")).unwrap_err();
    let changes = "cd /writer/claim; echo long >new; mv new kept; truncate --size=2 kept";
    step(guest, &format!("{user} --groups=2000 sh -ec '{changes}' && crash && move"));
    assert_eq!(step(guest, "stat --format='%u:%g %s' /pod/files/share/export/claim/kept"), "1000:2000 2");
}

#[test]
fn a_client_needs_a_privileged_port_which_masquerading_keeps_unless_it_is_given_others() {
    let guest = &mut boot((0, 0));
    let assert_refused = |guest: &mut Guest, mount: &str| {
        let error = attempt(guest, mount).unwrap_err();
        assert!(error.contains("Operation not permitted") || error.contains("access denied"), "{error}");
    };
    // Any user's program can connect from such a port.
    assert_refused(guest, "mount_as user 192.0.2.3 ,noresvport");
    step(guest, "masquerade fully-random && mount_as hidden 203.0.113.1 && ls /hidden/records");
    step(guest, "masquerade 'to :40000-41000'");
    let check = manual::example("docs/kubernetes/shares.md", "/proc/net/tcp").replace('\n', " ");
    let (_, check) = check.split_once(" -- ").unwrap();
    let check = format!("nsenter --net=/run/netns/$pod {check}");
    assert_eq!(step(guest, &check), "3 connections, 0 from other ports");
    assert_refused(guest, "mount_as rewritten 203.0.113.2");

    step(guest, "finish && stop && move && sed -i /PrivilegedPort/d /pod/files/config/ganesha.conf");
    step(guest, "start && connect $WRITER && mount_as admitted 203.0.113.3");
    assert!(!step(guest, &check).ends_with(" 0 from other ports"));
}

#[test]
fn a_server_whose_export_fails_ends() {
    let guest = &mut boot((0, 0));
    step(guest, "finish && stop && move");
    step(guest, "sed -i s,/share/export,/share/missing, /pod/files/config/ganesha.conf");
    step(guest, "start; grep 'cannot be exported' /tmp/$pod.log");
    step(guest, "wait $server || true");
}
