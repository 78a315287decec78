//! The life of a node: a CSI client drives both plugins, and the node plugin works on a real kernel.
//!
//! The steps build on each other, because booting and formatting are slow in an emulated machine.

mod machine;

use machine::{Claim, Machine, NODE};
use quoin_api::v1::GetFilesystemsRequest;
use quoin_csi::v1::volume_capability::AccessType;
use quoin_csi::v1::volume_capability::access_mode::Mode;
use quoin_csi::v1::{CapacityRange, ControllerPublishVolumeRequest, CreateVolumeRequest, NodeGetInfoRequest};
use quoin_csi::{TOPOLOGY_ATTACH, VolumeHandle};
use quoin_e2e::csi::{Controller, call, capability};
use quoin_e2e::guest::RECENT;
use quoin_e2e::{Cluster, Roles, clock};
use std::fmt::Debug;
use std::net::SocketAddr;
use std::thread;
use tonic::Code::{self, *};

const MIB: i64 = 1 << 20;
/// The mode that Kubernetes uses for ReadWriteOnce.
const SHARED: Mode = Mode::SingleNodeMultiWriter;

struct World {
    node: Machine,
    controller: Controller,
    roles: Roles,
    gateway: SocketAddr,
    ext4: Claim,
    xfs: Claim,
    block: Claim,
}

#[test]
fn volumes_follow_a_csi_client_through_the_life_of_a_node() {
    let mut roles = Roles::start();
    let gateway = roles.start_gateway(NODE);
    let controller = Controller::start(&roles, &[]);
    let [ext4, xfs, block] = [(Some("ext4"), 32), (Some("xfs"), 320), (None, 16)].map(|(filesystem, mib)| {
        let (name, capability) = (filesystem.unwrap_or("block"), capability(filesystem, SHARED));
        let request = CreateVolumeRequest {
            name: name.to_owned(),
            capacity_range: Some(CapacityRange { required_bytes: mib * MIB, limit_bytes: 0 }),
            volume_capabilities: vec![capability.clone()],
            parameters: (name == "ext4").then(|| ("readahead".into(), "64Ki".into())).into_iter().collect(),
            ..Default::default()
        };
        let id = call(controller.client().create_volume(request)).unwrap().volume.unwrap().volume_id;
        Claim { id, staging: format!("/link/staged {name}/"), capability }
    });
    let node = Machine::boot(RECENT, &roles, gateway);
    let mut world = World { node, controller, roles, gateway, ext4, xfs, block };
    let steps = [
        an_unfit_node_says_why,
        wrong_requests_are_refused,
        a_killed_plugins_mkfs_is_waited_for,
        filesystems_are_published,
        measurements_reach_the_managers,
        a_block_device_is_published,
        filesystems_are_frozen_for_a_group,
        a_new_plugin_thaws_what_a_killed_container_has_left,
        snapshots_are_read_in_place,
        processes_are_replaced_under_load,
        volumes_grow,
        a_broken_filesystem_is_staged_again,
        a_private_copy_of_the_mount_does_not_prevent_unstaging,
        fenced_volumes_fail_and_are_cleaned_up,
        data_survives_a_reboot,
        a_deleted_volume_does_not_hold_up_a_new_daemon,
        volumes_are_removed_without_the_managers,
    ];
    for (number, step) in steps.into_iter().enumerate() {
        let begun = clock::now();
        step(&mut world);
        println!("step {number} took {:?}", begun.elapsed());
    }
}

#[track_caller]
fn refused(result: tonic::Result<impl Debug>, code: Code, words: &str) {
    let status = result.unwrap_err();
    assert!(status.code() == code && status.message().contains(words), "{status:?}");
}

fn used_as(claim: &Claim, filesystem: Option<&str>, mode: Mode) -> Claim {
    Claim { capability: capability(filesystem, mode), ..claim.clone() }
}

fn with_flag(claim: &Claim, flag: &str) -> Claim {
    let mut claim = claim.clone();
    let Some(AccessType::Mount(mount)) = &mut claim.capability.access_type else { panic!("a block device") };
    mount.mount_flags.push(flag.to_owned());
    claim
}

fn an_unfit_node_says_why(World { node, controller, ext4, xfs, block, .. }: &mut World) {
    node.fails("quoin csi node --kubelet-dir /tmp", "kubeletDir");
    node.fails("quoin attach-daemon --check", "does not answer");
    let info = |node: &Machine| call(node.plugin.client().node_get_info(NodeGetInfoRequest {})).unwrap();
    assert_eq!(info(node).accessible_topology, None);
    node.plugin.until_storage_health(&["NoNbdModule", "NoAttachDaemon"]);
    refused(node.plugin.stage(ext4), FailedPrecondition, "not published to node");
    for claim in [&ext4, &xfs, &block] {
        controller.publish(&claim.id, NODE, &claim.capability).unwrap();
    }
    refused(node.plugin.stage(ext4), FailedPrecondition, "modprobe nbd");
    node.plugin.until_health(ext4, &["StagingFailed"]);
    // Fewer devices than volumes: the others are made on demand.
    node.sh("daemon; insmod /modules/nbd.ko nbds_max=1");
    node.plugin.until_storage_health(&[]);
    let info = info(node);
    assert_eq!((info.node_id.as_str(), info.max_volumes_per_node), (NODE, 16));
    assert_eq!(info.accessible_topology.unwrap().segments[TOPOLOGY_ATTACH], "true");
}

fn wrong_requests_are_refused(World { node, ext4, .. }: &mut World) {
    let plugin = &node.plugin;
    for (id, code) in
        [("", InvalidArgument), ("../nonsense", NotFound), (&format!("{}999", ext4.id), NotFound)]
    {
        let claim = &Claim { id: id.to_owned(), ..ext4.clone() };
        refused(plugin.stage(claim), code, "volume");
        refused(plugin.publish(claim, "a", false), code, "volume");
        refused(plugin.expand(claim, "a", MIB), code, "volume");
        refused(plugin.usage(claim, "a"), code, "volume");
        for removed in [plugin.unpublish(claim, "a"), plugin.unstage(claim)] {
            assert_eq!(removed.err().map(|status| status.code()), id.is_empty().then_some(code));
        }
    }
    let at = |staging: &str| Claim { staging: staging.to_owned(), ..ext4.clone() };
    refused(plugin.stage(&at("")), InvalidArgument, "missing");
    refused(plugin.stage(&at("relative")), InvalidArgument, "absolute");
    refused(plugin.publish(&at(""), "a", false), FailedPrecondition, "missing");
    refused(plugin.stage(&with_flag(ext4, "noexec,bind")), InvalidArgument, "bind");
    refused(plugin.stage(&used_as(ext4, None, Mode::MultiNodeMultiWriter)), FailedPrecondition, "one node");
    refused(plugin.stage(&at("/mnt")), AlreadyExists, "something else");
    node.sh("mkdir /mnt/pods/full; echo kept >/mnt/pods/full/file");
    node.plugin.unpublish(ext4, "full").unwrap();
    assert_eq!(node.sh("disks; cat /mnt/pods/full/file; rm -r /mnt/pods/full"), "0 kept");
}

/// The first `mkfs` outlives its plugin, and leaves a filesystem that must not be used.
fn a_killed_plugins_mkfs_is_waited_for(World { node, ext4, .. }: &mut World) {
    let slow =
        r#"#!/bin/sh\nrm $0; read go </tmp/go; /usr/sbin/mkfs.ext4 -L unfinished "$@" && touch /tmp/made\n"#;
    node.sh(&format!("mkfifo /tmp/go; printf '{slow}' >/tmp/bin/mkfs.ext4; chmod +x /tmp/bin/mkfs.ext4"));
    let stage = |node: &Machine| {
        let (plugin, claim) = (node.plugin.clone(), with_flag(ext4, "noexec,errors=remount-ro"));
        thread::spawn(move || plugin.stage(&claim))
    };
    let first = stage(node);
    node.until("[ ! -e /tmp/bin/mkfs.ext4 ]");
    refused(node.plugin.unstage(ext4), Aborted, "NodeStageVolume");
    node.kill_and_restart_plugin();
    first.join().unwrap().unwrap_err();
    let second = stage(node);
    node.until("grep -e '-> FLOCK' /proc/locks");
    node.sh("echo >/tmp/go");
    second.join().unwrap().unwrap();
    let found = node.sh("[ -e /tmp/made ] && /usr/sbin/blkid -p /dev/nbd0");
    assert!(found.contains("ext4") && !found.contains("unfinished"), "{found}");
}

fn filesystems_are_published(World { node, ext4, xfs, .. }: &mut World) {
    for (claim, pod) in [(&ext4, "ext4"), (&xfs, "xfs")] {
        for _ in 0..2 {
            node.plugin.stage(claim).unwrap();
            node.plugin.publish(claim, pod, false).unwrap();
        }
        assert_eq!(node.sh(&format!("grep -c '/mnt/pods/{pod} {pod} rw' /proc/mounts")), "1");
        let before = node.plugin.usage(claim, pod).unwrap();
        node.sh(&format!("echo precious | put /mnt/pods/{pod}/file 0"));
        let after = node.plugin.usage(claim, pod).unwrap();
        assert!(after[0].used > before[0].used && after[1].used == before[1].used + 1, "{after:?}");
        node.plugin.until_health(claim, &[]);
    }
    let plugin = &node.plugin;
    plugin.stage(&used_as(ext4, Some("xfs"), SHARED)).unwrap();
    refused(plugin.stage(&used_as(ext4, None, SHARED)), AlreadyExists, "as a filesystem");
    refused(plugin.publish(ext4, "ext4", true), AlreadyExists, "for writing");
    refused(plugin.publish(ext4, "xfs", false), AlreadyExists, "something else");
    let alone = used_as(ext4, Some("ext4"), Mode::SingleNodeSingleWriter);
    refused(plugin.publish(&alone, "second", false), FailedPrecondition, "only one target");
    refused(plugin.unstage(ext4), FailedPrecondition, "still mounted");
    refused(plugin.usage(ext4, "xfs"), NotFound, "not mounted");
    plugin.unpublish(ext4, "xfs").unwrap();
    plugin.publish(ext4, "reader", true).unwrap();
    node.sh("grep 'pods/xfs .*nouuid' /proc/mounts && grep 'reader ext4 ro,noexec' /proc/mounts");
    node.fails("touch /mnt/pods/reader/file", "Read-only");
    node.sh("exec 7</mnt/pods/reader/file");
    refused(node.plugin.unpublish(ext4, "reader"), FailedPrecondition, "busy");
    node.sh("exec 7<&-");
    node.plugin.unpublish(ext4, "reader").unwrap();
}

/// The operator grows claims by them.
fn measurements_reach_the_managers(World { node, roles, ext4, .. }: &mut World) {
    let request = GetFilesystemsRequest { volumes: vec![VolumeHandle::parse(&ext4.id).unwrap().into()] };
    quoin_e2e::until("the managers to know how full the filesystem is", crate::PATIENCE, || {
        let used = node.plugin.usage(ext4, "ext4").unwrap()[0].used.cast_unsigned();
        let known = call(async {
            let managers = crate::identity::managers(roles);
            managers.cluster(async |mut to| to.get_filesystems(request.clone()).await).await
        });
        let mut filesystems = known.map_err(|status| status.to_string())?.filesystems;
        match filesystems.pop().and_then(|filesystem| filesystem.usage) {
            Some(usage) if usage.used_bytes == used => Result::Ok(()),
            other => Err(format!("{other:?}, not {used}")),
        }
    });
}

fn a_block_device_is_published(World { node, block, .. }: &mut World) {
    node.plugin.stage(block).unwrap();
    node.plugin.publish(block, "block", true).unwrap();
    node.fails("echo no | put /mnt/pods/block 0", "not permitted");
    refused(node.plugin.publish(block, "writer", false), FailedPrecondition, "at once");
    node.plugin.unpublish(block, "block").unwrap();
    node.plugin.unstage(block).unwrap();
    // It looks empty, but somebody has had it.
    refused(node.plugin.stage(&used_as(block, Some("ext4"), SHARED)), FailedPrecondition, "never formatted");
    assert_eq!(node.sh("disks"), "2");
    node.plugin.stage(block).unwrap();
    node.plugin.publish(block, "block", false).unwrap();
    node.sh("[ -b /mnt/pods/block ] && echo precious | put /mnt/pods/block 0");
}

fn filesystems_are_frozen_for_a_group(World { node, roles, .. }: &mut World) {
    node.sh("echo unsynced | tee /mnt/pods/ext4/new /mnt/pods/xfs/new");
    let taken = roles.json(&["snapshot", "create", "ext4", "xfs", "block", "all"]);
    let freezes = [0_usize, 1, 2].map(|member| taken["snapshots"][member]["freeze"].as_str());
    assert_eq!(freezes, [Some("frozen"), Some("frozen"), None], "{taken}");
    node.sh("rm /mnt/pods/ext4/new /mnt/pods/xfs/new");
    // A frozen ext4 has no journal to replay, so it can be mounted from a read-only disk.
    node.sh("quoin attach ext4@all --gateway $GATEWAY --device /dev/nbd9 && mkdir /tmp/all");
    assert_eq!(node.sh("mount -t ext4 -o ro /dev/nbd9 /tmp/all && cat /tmp/all/new"), "unsynced");
    node.sh("umount /tmp/all && quoin detach /dev/nbd9");
    roles.quoin(&["snapshot", "delete", "ext4", "xfs", "block", "all"]).ok();
}

fn a_new_plugin_thaws_what_a_killed_container_has_left(World { node, .. }: &mut World) {
    node.sh("mkfifo /tmp/hold; backend=$(cat /sys/block/nbd0/backend)");
    node.sh("quoin freeze-filesystem /dev/nbd0 $backend <>/tmp/hold >/tmp/answers 2>/dev/console & child=$!");
    node.sh("until [ -s /tmp/answers ]; do usleep 20000; done; kill -9 $child");
    node.fails("/usr/sbin/fsfreeze -f /mnt/pods/ext4", "busy");
    node.sh("wait $child || true");
    node.kill_and_restart_plugin();
    node.sh("touch /mnt/pods/ext4/file");
}

/// The ext4 volume is mounted and not frozen, so its snapshot has a journal that is not replayed.
fn snapshots_are_read_in_place(World { node, controller, roles, ext4, block, .. }: &mut World) {
    roles.quoin(&["volume", "set", "ext4", "--label", "quoin.io/freeze=false"]).ok();
    node.sh("sync");
    let [of_ext4, of_block] = [(&*ext4, Some("ext4")), (&*block, None)].map(|(claim, filesystem)| {
        let name = format!("shared-{}", filesystem.unwrap_or("block"));
        let (snapshot, capability) = (
            controller.snapshot(&claim.id, &name).unwrap(),
            capability(filesystem, Mode::MultiNodeReaderOnly),
        );
        let id = controller.create_from(&name, 0, &capability, &snapshot).unwrap().volume_id;
        controller.delete_snapshot(&snapshot).unwrap();
        Claim { id, staging: format!("/link/{name}"), capability }
    });
    refused(node.plugin.stage(&of_ext4), FailedPrecondition, "ReadWriteOnce clone");
    refused(node.plugin.stage(&used_as(&of_block, None, SHARED)), InvalidArgument, "read-only");
    assert_eq!(node.sh("disks"), "3");
    for (claim, file) in [(&with_flag(&of_ext4, "norecovery"), "/file"), (&of_block, "")] {
        node.plugin.stage(claim).unwrap();
        for pod in ["one", "two"] {
            node.plugin.publish(claim, pod, false).unwrap();
            assert_eq!(node.sh(&format!("get /mnt/pods/{pod}{file} 0")), "precious");
        }
        node.sh(&format!("! echo no | put /mnt/pods/one{file} 0"));
        node.plugin.until_health(claim, &[]);
        ["one", "two"].into_iter().for_each(|pod| node.plugin.unpublish(claim, pod).unwrap());
        node.plugin.unstage(claim).unwrap();
        controller.delete(&claim.id).unwrap();
    }
    assert_eq!(node.sh("disks"), "3");
}

fn processes_are_replaced_under_load(World { node, roles, ext4, .. }: &mut World) {
    let until_written = |node: &mut Machine| {
        for _ in 0..2 {
            node.sh("rm -f /tmp/written");
            node.until("[ -e /tmp/written ]");
        }
    };
    node.sh("writes /mnt/pods/ext4/load >/dev/console 2>&1 & writer=$!");
    until_written(node);
    node.kill_and_restart_plugin();
    roles.kill(NODE);
    node.plugin.until_health(ext4, &["GatewayUnreachable"]);
    roles.start_again("gateway", NODE);
    until_written(node);
    // Each read becomes 32 requests.
    node.sh("echo 4 >/sys/block/nbd1/queue/max_sectors_kb");
    node.sh("reads /dev/nbd1 >/dev/console 2>&1 & reader=$!");
    node.until("[ -e /tmp/read ]");
    let begun = clock::now();
    node.sh("former=$daemon; daemon; kill $former; wait $former");
    node.sh("touch /tmp/enough-read; wait $reader");
    until_written(node);
    println!("the daemon was replaced, and all I/O continued, within {:?}", begun.elapsed());
    node.until("quoin attach-daemon --check | grep 'disks: 3'");
}

/// The first one is still being written to.
fn volumes_grow(World { node, controller, ext4, xfs, block, .. }: &mut World) {
    for (claim, pod, bytes) in [(ext4, "ext4", 64 * MIB), (xfs, "xfs", 352 * MIB), (block, "block", 48 * MIB)]
    {
        let before = node.plugin.usage(claim, pod).unwrap()[0].total;
        refused(node.plugin.expand(claim, pod, bytes), OutOfRange, "ControllerExpandVolume");
        controller.expand(&claim.id, bytes).unwrap();
        for _ in 0..2 {
            assert_eq!(node.plugin.expand(claim, pod, bytes).unwrap(), bytes);
        }
        assert!(node.plugin.usage(claim, pod).unwrap()[0].total > before + 24 * MIB, "{pod}");
        if pod == "ext4" {
            node.sh("touch /tmp/enough; wait $writer");
        }
    }
    assert_eq!(node.sh("echo end | put /mnt/pods/block 12287 && get /mnt/pods/block 12287"), "end");
    let settings = |file| format!("echo $(cat /sys/block/nbd[012]/queue/{file} | sort -n)");
    assert_eq!(node.sh(&settings("read_ahead_kb")), "64 640 640");
    assert!(node.sh(&settings("max_sectors_kb")).ends_with(" 640"));
    node.sh("! dmesg | grep 'I/O error'");
}

fn a_broken_filesystem_is_staged_again(World { node, ext4, .. }: &mut World) {
    node.sh("echo test >/sys/fs/ext4/nbd0/trigger_fs_error");
    node.plugin.until_health(ext4, &["FilesystemReadOnly"]);
    refused(node.plugin.publish(ext4, "second", false), FailedPrecondition, "has failed");
    node.plugin.unpublish(ext4, "ext4").unwrap();
    node.plugin.publish(ext4, "ext4", false).unwrap();
    assert_eq!(
        node.sh("touch /mnt/pods/ext4/file && cat /sys/fs/ext4/*/errors_count"),
        "0",
        "it was checked"
    );
}

/// A log collector has one, if it starts after the volume was staged.
fn a_private_copy_of_the_mount_does_not_prevent_unstaging(World { node, ext4, .. }: &mut World) {
    node.plugin.unpublish(ext4, "ext4").unwrap();
    node.sh("/usr/sbin/unshare -m --propagation private sh -c 'touch /tmp/copied; exec sleep 1000' & collector=$!");
    node.until("[ -e /tmp/copied ]");
    node.plugin.unstage(ext4).unwrap();
    assert_eq!(
        node.sh("kill $collector && wait $collector 2>/dev/null; [ -d '/mnt/staged ext4' ] && disks"),
        "2"
    );
    node.plugin.publish(ext4, "ext4", false).unwrap();
}

fn fenced_volumes_fail_and_are_cleaned_up(World { node, controller, ext4, xfs, block, .. }: &mut World) {
    node.until("ready");
    node.sh("exec 7>/mnt/pods/ext4/dirty; echo lost >&7");
    for claim in [&ext4, &block] {
        controller.unpublish(&claim.id, NODE).unwrap();
        node.plugin.until_health(claim, &["DiskFailed"]);
    }
    node.fails("echo late | put /mnt/pods/block 0", "Input/output error");
    node.until("! ready");
    assert_eq!(node.sh("grep -c /mnt/pods/ /proc/mounts; get /mnt/pods/xfs/file 0"), "3 precious");
    // Getting the volume back does not revive the device.
    controller.publish(&block.id, NODE, &block.capability).unwrap();
    refused(node.plugin.stage(block), FailedPrecondition, "has failed");
    node.plugin.unpublish(block, "block").unwrap();
    node.plugin.publish(block, "block", false).unwrap();
    assert_eq!(node.sh("get /mnt/pods/block 0"), "precious");
    // The file is still open, and nobody unstages the volume.
    node.plugin.unpublish(ext4, "ext4").unwrap();
    node.until("! grep ext4 /proc/mounts");
    node.fails("ready", "503");
    node.sh("exec 7>&-");
    node.until("ready");
    assert_eq!(node.sh("disks"), "2");
    node.plugin.unstage(ext4).unwrap();
    node.plugin.until_health(xfs, &[]);
}

/// The machine loses power, and comes back with the oldest kernel. Kubelet leaves out staging.
fn data_survives_a_reboot(World { node, controller, roles, gateway, ext4, xfs, block }: &mut World) {
    node.guest.say("poweroff -fn");
    controller.expand(&ext4.id, 128 * MIB).unwrap();
    controller.publish(&ext4.id, NODE, &ext4.capability).unwrap();
    *node = Machine::boot((0, 0), roles, *gateway);
    node.sh("insmod /modules/nbd.ko; daemon; mkdir '/mnt/staged xfs' /mnt/pods/xfs; touch /mnt/pods/block");
    controller.unpublish(&block.id, NODE).unwrap();
    let read_only = ControllerPublishVolumeRequest {
        volume_id: block.id.clone(),
        node_id: NODE.to_owned(),
        volume_capability: Some(block.capability.clone()),
        readonly: true,
        ..Default::default()
    };
    call(controller.client().controller_publish_volume(read_only)).unwrap();
    // As if it had been restored into a class with the other filesystem.
    xfs.capability = capability(Some("ext4"), SHARED);
    for (claim, pod, file) in [(&ext4, "ext4", "/file"), (&xfs, "xfs", "/file"), (&block, "block", "")] {
        node.plugin.publish(claim, pod, false).unwrap();
        assert_eq!(node.sh(&format!("get /mnt/pods/{pod}{file} 0")), "precious");
    }
    node.fails("echo no | put /mnt/pods/block 0", "not permitted");
    assert!(node.plugin.usage(ext4, "ext4").unwrap()[0].total > 100 * MIB, "it grows when it is staged");
}

fn a_deleted_volume_does_not_hold_up_a_new_daemon(World { node, roles, block, .. }: &mut World) {
    roles.quoin(&["volume", "create", "plain", "--size", "4MiB"]).ok();
    node.sh("quoin attach plain --gateway unix:///run/quoin/nbd.sock && grep -x $daemon /run/quoin/attach/plain.lock");
    node.sh("kill $daemon; wait $daemon");
    roles.quoin(&["volume", "delete", "block", "--force", "--yes"]).ok();
    node.sh("daemon");
    node.plugin.until_health(block, &["DiskFailed"]);
    node.fails("get /mnt/pods/block 0", "Input/output error");
    assert_eq!(node.sh("get /mnt/pods/ext4/file 0"), "precious");
    node.sh("quoin detach plain");
}

fn volumes_are_removed_without_the_managers(World { node, roles, ext4, xfs, block, .. }: &mut World) {
    roles.kill("manager-1");
    node.plugin.until_storage_health(&["ManagersUnreachable"]);
    node.plugin.publish(ext4, "ext4", false).unwrap();
    for (claim, pod) in [(ext4, "ext4"), (xfs, "xfs"), (block, "block")] {
        for _ in 0..2 {
            node.plugin.unpublish(claim, pod).unwrap();
            node.plugin.unstage(claim).unwrap();
        }
    }
    assert_eq!(node.sh("disks; grep /mnt/ /proc/mounts; find /mnt -mindepth 2"), "0");
}
