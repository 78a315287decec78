//! A guest that knows nothing of Quoin, and migrates between QEMU processes. Its `/dev/vda` is an NBD export.

use super::monitor::Monitor;
use super::{Client, Guest, SHELL};
use crate::dev::PATIENCE;
use crate::processes::{self, Signal};
use crate::roles::free_address;
use crate::until;
use serde_json::json;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

/// A little more than 256 MiB. With a multiple of 256 KiB, QEMU before 9.0 collects dirty pages in a way that can miss
/// writes of an emulated processor.
const MEMORY: &str = "262152K";
const DEVICE: &str = "/machine/peripheral/vda/virtio-backend";
/// The width of a bin in QEMU's histograms of latency.
const BIN: Duration = Duration::from_millis(20);
const BINS: u32 = 3000;

/// What one QEMU process connects to, and where it listens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Addresses {
    disk: SocketAddr,
    monitor: SocketAddr,
    incoming: Option<SocketAddr>,
}

pub(super) fn add_devices(qemu: &mut Command, addresses: Addresses) {
    let Addresses { disk, monitor, incoming } = addresses;
    let server = format!("server.type=inet,server.host={},server.port={}", disk.ip(), disk.port());
    let options = "reconnect-delay=86400,cache.direct=on,discard=unmap";
    qemu.arg("-blockdev").arg(format!("driver=nbd,node-name=disk,{server},export={},{options}", Vm::EXPORT));
    qemu.args(["-device", "virtio-blk-pci,id=vda,drive=disk,vectors=0,werror=report,rerror=report"]);
    qemu.args(["-m", MEMORY]);
    qemu.arg("-qmp").arg(format!("tcp:{monitor},server=on,wait=off"));
    if let Some(incoming) = incoming {
        qemu.arg("-incoming").arg(format!("tcp:{incoming}"));
    }
}

/// One QEMU process of such a guest. Dropping it ends it.
pub struct Vm {
    /// The guest, while it runs here.
    pub guest: Guest,
    monitor: Monitor,
    incoming: Option<SocketAddr>,
}

impl Vm {
    /// The name of the export.
    pub const EXPORT: &str = "vm";

    /// The same as [`Guest::boot_shell`], with only busybox, and the disk that is served at this address.
    #[track_caller]
    pub fn boot(disk: SocketAddr, script: &str) -> Self {
        let addresses = Addresses { disk, monitor: free_address(), incoming: None };
        Self::new(Guest::start((0, 0), Client::Virtio(addresses), 1, &format!("{script}{SHELL}")), addresses)
    }

    /// Starts the destination of a migration, and waits until it has opened its disk.
    #[track_caller]
    pub fn incoming(disk: SocketAddr) -> Self {
        let addresses = Addresses { disk, monitor: free_address(), incoming: Some(free_address()) };
        Self::new(Guest::spawn((0, 0), Client::Virtio(addresses), 1, ""), addresses)
    }

    #[track_caller]
    fn new(guest: Guest, addresses: Addresses) -> Self {
        let monitor = Monitor::connect(addresses.monitor);
        let mut vm = Self { guest, monitor, incoming: addresses.incoming };
        vm.reset_histograms();
        vm
    }

    /// Stops the guest's processor.
    #[track_caller]
    pub fn pause(&mut self) {
        self.monitor.execute("stop", &json!({}));
    }

    /// Lets it continue.
    #[track_caller]
    pub fn resume(&mut self) {
        self.monitor.execute("cont", &json!({}));
    }

    /// Copies the guest's memory, and returns when QEMU has stopped the guest for the switch.
    #[track_caller]
    pub fn migrate_until_switch(&mut self, destination: &Self) {
        let uri = format!("tcp:{}", destination.incoming.expect("a destination"));
        let pause = json!({ "capability": "pause-before-switchover", "state": true });
        self.monitor.execute("migrate-set-capabilities", &json!({ "capabilities": [pause] }));
        self.monitor.execute("migrate", &json!({ "uri": uri }));
        self.monitor.until_status("query-migrate", "pre-switchover");
    }

    /// Completes the migration. This process keeps its disk open.
    #[track_caller]
    pub fn switch(&mut self, destination: &mut Self) {
        self.monitor.execute("migrate-continue", &json!({ "state": "pre-switchover" }));
        destination.monitor.until_status("query-status", "running");
    }

    /// Asks QEMU to flush its disk and end.
    #[track_caller]
    pub fn terminate(&self) {
        processes::send(self.guest.pid(), Signal::TERM);
    }

    /// Waits until it has done so.
    #[track_caller]
    pub fn until_ended(mut self) {
        let status = until("QEMU to end", PATIENCE, || {
            self.guest.child.try_wait().expect("a child").ok_or_else(|| "it runs".to_owned())
        });
        assert!(status.success(), "QEMU: {status}");
    }

    /// The guest's longest request since the last call, rounded up. QEMU measures it, because a program in the guest
    /// would mostly measure the emulation.
    ///
    /// # Panics
    /// If a request has failed.
    #[track_caller]
    pub fn take_longest_request(&mut self) -> Duration {
        let disks = self.monitor.execute("query-blockstats", &json!({}));
        let stats = &disks[0]["stats"];
        let mut longest = Duration::ZERO;
        for kind in ["rd", "wr", "flush"] {
            assert_eq!(stats[format!("failed_{kind}_operations")], 0, "failed requests ({kind})");
            let bins = stats[format!("{kind}_latency_histogram")]["bins"].as_array().expect("a histogram");
            let used = bins.iter().rposition(|count| *count != 0).map_or(0, |last| last + 1);
            longest = longest.max(BIN * used as u32);
        }
        self.reset_histograms();
        longest
    }

    #[track_caller]
    fn reset_histograms(&mut self) {
        let boundaries: Vec<u64> = (1..BINS).map(|bin| (BIN * bin).as_nanos() as u64).collect();
        self.monitor
            .execute("block-latency-histogram-set", &json!({ "id": DEVICE, "boundaries": boundaries }));
    }
}
