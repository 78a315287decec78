//! A guest with the node plugin and the attach daemon, and the calls that kubelet would make there.

use crate::PATIENCE;
use quoin_csi::v1::node_client::NodeClient;
use quoin_csi::v1::*;
use quoin_e2e::csi::{at_least, call, connect};
use quoin_e2e::guest::{FORWARDED_PORT, Guest, HOST, access};
use quoin_e2e::{Cluster, Roles, until};
use std::net::SocketAddr;
use tonic::Result;
use tonic::transport::Channel;

/// The name of the node and of its gateway.
pub(super) const NODE: &str = "gateway-a";

/// As in a pod, the plugin has a mount namespace of its own, which shares `/mnt` with the machine, and the daemon
/// has one without it. The test and the gateway are outside of the guest, so `socat` carries both Unix sockets there.
///
/// `writes FILE` writes numbered blocks until `/tmp/enough` exists, and then compares them. `reads FILE` nearly
/// always has requests in flight.
const SETUP: &str = r#"
mount -t tmpfs kubelet /mnt; mount --make-shared /mnt
mkdir -p /mnt/pods /run/quoin /tmp/bin; ln -s /mnt /link
socat -b 262144 UNIX-LISTEN:/run/quoin/nbd.sock,fork,backlog=64 TCP:$GATEWAY,nodelay 2>/dev/null &
socat TCP-LISTEN:$PORT,fork,nodelay UNIX-CONNECT:/run/csi.sock 2>/dev/null &
export CSI_ENDPOINT=unix:///run/csi.sock PATH=/tmp/bin:$PATH NO_COLOR=1
plugin() {
    /usr/sbin/unshare -m --propagation unchanged \
        quoin csi node --kubelet-dir /mnt --admin-listen 127.0.0.1:7441 2>/dev/console &
    plugin=$!
}
daemon() {
    /usr/sbin/unshare -m --propagation private sh -c 'umount -l /mnt; exec quoin attach-daemon' 2>/dev/console &
    daemon=$!
}
ready() { wget -q -O /dev/null http://127.0.0.1:7441/readyz; }
disks() { cat /sys/block/nbd*/backend 2>/dev/null | wc -l; }
put() { /usr/sbin/dd of=$1 bs=4k seek=$2 oflag=direct conv=sync,notrunc,fsync status=none; }
get() { /usr/sbin/dd if=$1 bs=4k skip=$2 count=${3:-1} iflag=direct status=none >/tmp/got && tr -d '\000' </tmp/got; }
writes() {
    count=0
    while [ ! -e /tmp/enough ]; do
        echo $count | put $1 $count || return
        touch /tmp/written; count=$((count + 1))
    done
    [ "$(get $1 0 $count)" = "$(seq 0 $((count - 1)))" ]
}
reads() {
    while [ ! -e /tmp/enough-read ]; do
        /usr/sbin/dd if=$1 of=/dev/null count=10 bs=128k iflag=direct status=none || return
        touch /tmp/read
    done
}
plugin
"#;

/// A volume, and how it is used. Its paths contain a link and a space.
#[derive(Clone)]
pub(super) struct Claim {
    pub(super) id: String,
    pub(super) staging: String,
    pub(super) capability: VolumeCapability,
}

pub(super) struct Machine {
    pub(super) guest: Guest,
    pub(super) plugin: Plugin,
}

impl Machine {
    /// Starts the plugin, but neither the kernel's module nor the daemon.
    pub(super) fn boot(kernel: (u32, u32), roles: &Roles, gateway: SocketAddr) -> Self {
        // As in the chart, the plugin has the identity of its gateway.
        let access = access(&roles.managers, &roles.beside(&format!("data/{NODE}/identity.pem")));
        let port = gateway.port();
        let names = format!("{access}export QUOIN_NAME={NODE} GATEWAY={HOST}:{port} PORT={FORWARDED_PORT}");
        let mut guest = Guest::boot_shell(kernel, &format!("{names}{SETUP}"));
        Self { plugin: Plugin::reach(&mut guest), guest }
    }

    pub(super) fn kill_and_restart_plugin(&mut self) {
        self.sh("kill -9 $plugin; wait $plugin; rm /run/csi.sock; plugin");
        self.plugin = Plugin::reach(&mut self.guest);
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub(super) fn sh(&mut self, command: &str) -> String {
        self.guest.run(command, PATIENCE).expect(command)
    }

    /// Runs a command that must fail with these words.
    #[track_caller]
    pub(super) fn fails(&mut self, command: &str, words: &str) {
        let output = self.guest.run(command, PATIENCE).expect_err(command);
        assert!(output.contains(words), "{command}: {output}");
    }

    #[track_caller]
    pub(super) fn until(&mut self, command: &str) {
        self.sh(&format!("until {command}; do usleep 250000; done >/dev/null 2>&1"));
    }
}

/// A client of the node plugin. A target is named by its pod.
#[derive(Clone)]
pub(super) struct Plugin(Channel);

fn target(pod: &str) -> String {
    format!("/link/pods/{pod}")
}

impl Plugin {
    fn reach(guest: &mut Guest) -> Self {
        guest.run("until [ -S /run/csi.sock ]; do usleep 100000; done", PATIENCE).unwrap();
        Self(connect(&format!("http://{}", guest.forwarded())))
    }

    pub(super) fn client(&self) -> NodeClient<Channel> {
        NodeClient::new(self.0.clone())
    }

    pub(super) fn stage(&self, claim: &Claim) -> Result<()> {
        let Claim { id: volume_id, staging: staging_target_path, capability } = claim.clone();
        let request = NodeStageVolumeRequest {
            volume_id,
            staging_target_path,
            volume_capability: Some(capability),
            ..Default::default()
        };
        call(self.client().node_stage_volume(request)).map(drop)
    }

    pub(super) fn unstage(&self, claim: &Claim) -> Result<()> {
        let request = NodeUnstageVolumeRequest {
            volume_id: claim.id.clone(),
            staging_target_path: claim.staging.clone(),
        };
        call(self.client().node_unstage_volume(request)).map(drop)
    }

    pub(super) fn publish(&self, claim: &Claim, pod: &str, readonly: bool) -> Result<()> {
        let Claim { id: volume_id, staging: staging_target_path, capability } = claim.clone();
        let request = NodePublishVolumeRequest {
            volume_id,
            staging_target_path,
            target_path: target(pod),
            volume_capability: Some(capability),
            readonly,
            ..Default::default()
        };
        call(self.client().node_publish_volume(request)).map(drop)
    }

    pub(super) fn unpublish(&self, claim: &Claim, pod: &str) -> Result<()> {
        let request = NodeUnpublishVolumeRequest { volume_id: claim.id.clone(), target_path: target(pod) };
        call(self.client().node_unpublish_volume(request)).map(drop)
    }

    pub(super) fn expand(&self, claim: &Claim, pod: &str, bytes: i64) -> Result<i64> {
        let request = NodeExpandVolumeRequest {
            volume_id: claim.id.clone(),
            volume_path: target(pod),
            capacity_range: at_least(bytes),
            ..Default::default()
        };
        Ok(call(self.client().node_expand_volume(request))?.capacity_bytes)
    }

    pub(super) fn usage(&self, claim: &Claim, pod: &str) -> Result<Vec<VolumeUsage>> {
        let request = NodeGetVolumeStatsRequest {
            volume_id: claim.id.clone(),
            volume_path: target(pod),
            ..Default::default()
        };
        Ok(call(self.client().node_get_volume_stats(request))?.usage)
    }

    /// Waits until these are the reasons in a volume's health.
    #[track_caller]
    pub(super) fn until_health(&self, claim: &Claim, reasons: &[&str]) {
        until(&format!("the volume's health to be {reasons:?}"), PATIENCE, || {
            let request = NodeGetVolumeHealthRequest { volume_id: claim.id.clone(), ..Default::default() };
            let answer = call(self.client().node_get_volume_health(request));
            let health = answer.map_err(|status| status.to_string())?.volume_health.unwrap();
            let found = health.health_statuses.iter().map(|entry| &entry.reason);
            if found.eq(reasons) { Ok(()) } else { Err(format!("{health:?}")) }
        });
    }

    /// Waits until these are the reasons in the storage's health.
    #[track_caller]
    pub(super) fn until_storage_health(&self, reasons: &[&str]) {
        until(&format!("the storage's health to be {reasons:?}"), PATIENCE, || {
            let answer = call(self.client().node_get_storage_health(NodeGetStorageHealthRequest {}));
            let health = answer.map_err(|status| status.to_string())?;
            let found = health.backend_health.iter().map(|entry| &entry.reason);
            if found.eq(reasons) { Ok(()) } else { Err(format!("{health:?}")) }
        });
    }
}
