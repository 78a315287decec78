//! Storage nodes that report to the managers but do not work, and snapshots that rotate meanwhile. Unlike other faults,
//! these last until the cluster has repaired itself (`checker/repairs_end.rs`).
//!
//! One node that holds copies gets a defect. The last node joins only then, often with a defect of its own, and is the
//! most attractive place for new copies because it is empty. A sound spare always exists.

use super::{Machine, Process, World};
use crate::faults::Fault;
use crate::queue::{MILLISECOND, Nanos, SECOND};
use quoin_api::v1;
use quoin_cluster_manager::member::Request;
use quoin_disk::Dir;
use quoin_store::Engine;

/// A disk with room for four extents besides its reserve.
const TINY_DISK_BYTES: u64 = (1 << 20) + (256 << 10);
/// How many snapshots a rotation keeps.
const SNAPSHOTS_KEPT: usize = 2;

/// What is wrong with a storage node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Defect {
    /// Reads that miss the page cache never end.
    ReadsHang,
    /// All reads of data fail.
    ReadsFail,
    /// Syncs never end.
    SyncsHang,
    /// Gateways and other nodes cannot connect, as with a wrong `advertise` address.
    DataPortClosed,
    /// Nothing that gateways send arrives.
    DeafToGateways,
    /// Nothing arrives at gateways.
    MuteToGateways,
    /// The process crashes and is back within three heartbeats, again and again.
    CrashLoop,
    /// Nothing that other nodes send arrives, so it cannot be filled.
    DeafToPeers,
    /// Its disk is too small for a copy.
    TinyDisk,
}

/// The defects that make every copy on a node useless.
const USELESS: [Defect; 7] = [
    Defect::ReadsHang,
    Defect::ReadsFail,
    Defect::SyncsHang,
    Defect::DataPortClosed,
    Defect::DeafToGateways,
    Defect::MuteToGateways,
    Defect::CrashLoop,
];

impl Defect {
    /// Whether the node must end up without copies.
    pub(crate) fn makes_copies_useless(self) -> bool {
        USELESS.contains(&self)
    }
}

/// Snapshots that are taken at a steady pace, while the oldest is deleted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rotation {
    every: Nanos,
    round: u64,
}

impl World {
    /// Gives the disks different sizes, and keeps the last node back.
    pub(super) fn prepare_defects(&mut self) {
        for process in &mut self.nodes {
            process.capacity_bytes *= self.fault_random.pick(&[1, 2, 8]);
        }
        if let Some(late) = self.nodes.last_mut() {
            late.is_kept_down = true;
        }
    }

    pub(crate) fn begin_defects(&mut self) {
        let late = self.nodes.len() - 1;
        let holders: Vec<usize> =
            self.managers.volumes().flat_map(|volume| self.voter_nodes(volume, 0)).collect();
        let (victim, defect) = (self.fault_random.pick(&holders), self.fault_random.pick(&USELESS));
        self.begin_defect(victim, defect);
        let useless = self.fault_random.pick(&USELESS);
        let defects = [None, Some(useless), Some(useless), Some(Defect::DeafToPeers), Some(Defect::TinyDisk)];
        // A clone may have copies on both nodes, and then no majority to repair them from.
        if let Some(defect) = self.fault_random.pick(&defects).filter(|_| !self.setup.has_sources) {
            self.begin_defect(late, defect);
        }
        self.start_lost_nodes();
        if let Some(every) = self.fault_random.pick(&[None, Some(100 * MILLISECOND), Some(SECOND / 2)]) {
            self.rotation = Some(Rotation { every, round: 0 });
            self.rotate();
        }
    }

    pub(super) fn begin_defect(&mut self, index: usize, defect: Defect) {
        self.trace.line(self.now, || format!("node {index} gets the defect {defect:?}"));
        let own = self.nodes[index].machine;
        let gateways: Vec<Machine> = self.gateways.iter().map(|process| process.machine).collect();
        let peers: Vec<Machine> = self.nodes.iter().map(|process| process.machine).collect();
        let process = &mut self.nodes[index];
        process.defect = Some(defect);
        match defect {
            Defect::ReadsHang | Defect::SyncsHang => {}
            Defect::ReadsFail => process.disk.set_reads_fail(true),
            Defect::DataPortClosed => {
                gateways.iter().chain(&peers).for_each(|from| self.network.sever(*from, own));
            }
            Defect::DeafToGateways => gateways.iter().for_each(|from| self.network.sever(*from, own)),
            Defect::MuteToGateways => gateways.iter().for_each(|to| self.network.sever(own, *to)),
            Defect::DeafToPeers => peers.iter().for_each(|from| self.network.sever(*from, own)),
            Defect::CrashLoop => self.crash_again(index),
            Defect::TinyDisk => process.capacity_bytes = TINY_DISK_BYTES,
        }
    }

    pub(crate) fn crash_again(&mut self, index: usize) {
        if self.nodes[index].defect == Some(Defect::CrashLoop) {
            let away = self.fault_random.between(20, 200) * MILLISECOND;
            self.kill(Process::Node(index), away);
            let runs = self.fault_random.between(100, 500) * MILLISECOND;
            self.end_later(Fault::CrashLoop, index, 0, away + runs);
        }
    }

    /// Takes the next snapshot of each volume unless its last one is still being taken, and deletes the oldest.
    pub(crate) fn rotate(&mut self) {
        let Some(Rotation { every, round }) = self.rotation else { return };
        self.rotation = Some(Rotation { every, round: round + 1 });
        self.end_later(Fault::Rotation, 0, 0, every);
        let mut requests = Vec::new();
        for known in self.managers.volumes().filter(|volume| !volume.is_taking()) {
            for surplus in known.snapshots.iter().rev().skip(SNAPSHOTS_KEPT - 1) {
                let (volume, name) = (known.name.clone(), surplus.name.clone());
                requests.push(Request::DeleteSnapshot(v1::DeleteSnapshotRequest { volume, name }));
            }
            let (volume, name) = (known.name.clone(), format!("rotating-{round}"));
            requests.push(Request::CreateSnapshot(v1::CreateSnapshotRequest { volume, name, no_wait: true }));
        }
        requests.into_iter().for_each(|request| self.operate(request));
    }

    /// Ends the rotation, and repairs and restarts the nodes.
    pub(crate) fn end_defects(&mut self) {
        self.rotation = None;
        self.network.end_severed();
        self.unblock_all();
        for index in 0..self.nodes.len() {
            if self.nodes[index].defect.take().is_some() {
                self.nodes[index].disk.set_reads_fail(false);
                // The manual tells the operator to. It exists only if the defect was of that kind.
                let _ = self.nodes[index].disk.files().remove(Engine::READS_FAIL_FILE);
                self.kill(Process::Node(index), 0);
            }
        }
    }
}
