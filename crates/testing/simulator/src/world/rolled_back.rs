//! Disks that come back in an earlier state, as after restoring an image or rolling back a virtual machine (rule C2).
//! Images made since the last start are not restored, because nothing tells them from the disk itself.

use super::{CHECK_AGAIN, Event, Process, World};
use crate::checker;
use crate::disk::SimDisk;
use crate::queue::Nanos;
use quoin_store::{Engine, LastStart};
use quoin_types::DiskId;
use std::sync::Arc;

/// An image of a disk.
struct Image {
    of: DiskId,
    content: SimDisk,
    /// The disk's start during which the image was made.
    start_count: u64,
}

/// The image of a node's disk, and whether it was restored.
#[derive(Default)]
pub(super) struct Rollback {
    image: Option<Image>,
    /// If the disk is a restored image, the last start that is recorded on it.
    restored: Option<LastStart>,
}

impl World {
    /// Makes an image of the disk, if there is none. If there is one from before the last start, restarts the node with
    /// it, unless a segment could not be recovered then or would have no node for a new copy.
    pub(crate) fn roll_back(&mut self, index: usize, away: Nanos) {
        let process = &self.nodes[index];
        let Some(node) = &process.node else { return };
        let (of, start_count) = (node.identity().disk, node.engine().start_count());
        match &process.rollback.image {
            Some(image) if image.of == of && image.start_count < start_count => self.restore(index, away),
            Some(image) if image.of == of => {}
            _ => {
                // An image of a running machine may have unsynced data or lack it.
                let with_volatile = self.fault_random.permille(500);
                let seed = self.fault_random.next();
                let process = &mut self.nodes[index];
                let disk = &process.disk;
                let content = if with_volatile { disk.process_crash() } else { disk.power_loss(seed) };
                process.rollback.image = Some(Image { of, content, start_count });
            }
        }
    }

    fn restore(&mut self, index: usize, away: Nanos) {
        if !self.may_lose_disk(index) {
            return;
        }
        let Some(image) = self.nodes[index].rollback.image.take() else { return };
        self.trace.line(self.now, || {
            format!("the disk of node {index} is rolled back to its start {}", image.start_count)
        });
        self.kill(Process::Node(index), away);
        let process = &mut self.nodes[index];
        process.disk = image.content;
        process.cut_off = None;
        process.rollback.restored = last_start(&process.disk);
        self.lost_disks.extend(process.disk_id.take());
        self.queue.push(self.now + CHECK_AGAIN, Event::Replace { node: index });
    }

    /// Lets the operator wipe a rolled-back disk, once none of its copies is needed.
    pub(super) fn wipe_restored(&mut self, index: usize) {
        if self.nodes[index].rollback.restored.take().is_some() {
            self.trace.line(self.now, || format!("the disk of node {index} is wiped"));
            self.kill(Process::Node(index), CHECK_AGAIN);
            let process = &mut self.nodes[index];
            process.disk = process.disk.wiped();
        }
    }

    /// Checks a disk of which the managers have accepted a start.
    pub(super) fn check_accepted_disk(&mut self, disk: DiskId) {
        let result = checker::rolled_back_disks_stay_out::accepted(disk, &self.lost_disks);
        self.fail_if(result);
    }

    /// Checks a node's disk that the managers have refused.
    pub(super) fn check_refused_disk(&mut self, index: usize) {
        let process = &self.nodes[index];
        if let Some(then) = process.rollback.restored {
            let now = last_start(&process.disk);
            let result = checker::rolled_back_disks_stay_out::refused(then, now);
            self.fail_if(result.map_err(|problem| format!("node {index}: {problem}")));
        }
    }
}

/// The last start that is recorded on a disk, regardless of the device's current faults.
fn last_start(disk: &SimDisk) -> Option<LastStart> {
    let files = disk.files().process_crash();
    Engine::look_at(Arc::new(files), None).ok().map(|unopened| unopened.last_start())
}
