//! Keeps this machine's disks working while it shuts down, and then writes them back and detaches them.

use super::POLL_INTERVAL;
use crate::command::attach::background;
use quoin_attach::device::{Attached, Device, Places};
use quoin_attach::freeze::Target;
use quoin_attach::{Stack, State};
use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep};

/// How long a disk may answer nothing before it is given up. systemd gives a service as long to stop.
const STALL_MAX: Duration = Duration::from_secs(90);
/// The pause between two attempts to give a disk a new process.
const TAKE_OVER_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between two flushes that find out whether a disk answers.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Disks(BTreeMap<Device, Watch>);

/// What is known about one disk.
struct Watch {
    /// How many requests it has completed.
    completed: u64,
    /// When it last completed one, or had none.
    well_at: Instant,
    /// Linux does not show a flush that waits. But then one of our own waits, too.
    probe: Option<JoinHandle<io::Result<()>>>,
    probe_at: Instant,
    /// Locked while the disk is probed or detached. A probe that met the detach would show as an I/O error in the log.
    is_detached: Arc<Mutex<bool>>,
    take_over_at: Instant,
    is_given_up: bool,
}

pub(super) fn attached() -> Vec<Attached> {
    Places::default().attached().unwrap_or_default()
}

impl Disks {
    /// Serves disks that have lost their processes, and gives up those that hold up the shutdown. Returns whether any is
    /// left.
    pub(super) fn keep_working(&mut self) -> bool {
        let mut is_any_left = false;
        for disk in attached() {
            let watch = self.0.entry(disk.device).or_insert_with(Watch::new);
            if !watch.is_given_up {
                watch.keep_working(&disk);
                is_any_left = true;
            }
        }
        is_any_left
    }

    /// Returns when no disk can hold up the rest of the shutdown.
    pub(super) async fn release(mut self) {
        let with_lock = |disk: Attached| {
            let is_detached = self.0.entry(disk.device).or_insert_with(Watch::new).is_detached.clone();
            (disk, is_detached)
        };
        let disks: Vec<_> = attached().into_iter().map(with_lock).collect();
        let releasing = spawn_blocking(move || release_all(&disks));
        while !releasing.is_finished() && self.keep_working() {
            sleep(POLL_INTERVAL / 4).await;
        }
    }
}

impl Watch {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            completed: 0,
            well_at: now,
            probe: None,
            probe_at: now + PROBE_INTERVAL,
            is_detached: Arc::default(),
            take_over_at: now,
            is_given_up: false,
        }
    }

    fn keep_working(&mut self, disk: &Attached) {
        let (places, device, now) = (Places::default(), disk.device, Instant::now());
        // systemd restarts nothing now, and has ended any process that belonged to a login.
        if disk.pid.is_none() && places.state(disk) != Some(State::Failed) && now >= self.take_over_at {
            self.take_over_at = now + TAKE_OVER_INTERVAL;
            tokio::spawn(take_over(disk.clone()));
        }
        let (completed, has_requests) = places.activity(device).unwrap_or_default();
        let waits = has_requests || self.probe.as_ref().is_some_and(|probe| !probe.is_finished());
        if !waits && now >= self.probe_at {
            self.probe_at = now + PROBE_INTERVAL;
            let is_detached = self.is_detached.clone();
            self.probe = Some(spawn_blocking(move || {
                let is_detached = is_detached.lock().unwrap_or_else(PoisonError::into_inner);
                if *is_detached { Ok(()) } else { device.sync() }
            }));
        }
        if !waits || completed != self.completed {
            (self.completed, self.well_at) = (completed, now);
        } else if now >= self.well_at + STALL_MAX {
            let volume = &disk.backend.volume;
            tracing::error!(volume, "it has not answered for {STALL_MAX:?}; what was not flushed is lost");
            self.is_given_up = true;
            disconnect(disk);
        }
    }
}

async fn take_over(disk: Attached) {
    let volume = disk.backend.volume.clone();
    match background::take_over(disk).await {
        Ok(()) => tracing::info!(volume, "its disk had no process, and has a new one"),
        Err(failure) => tracing::warn!(volume, "its disk has no process: {}", failure.message),
    }
}

fn release_all(disks: &[(Attached, Arc<Mutex<bool>>)]) {
    let devices: Vec<Device> = disks.iter().map(|(disk, _)| disk.device).collect();
    // A frozen filesystem would keep its disk. If this fails, that disk is found to be in use below.
    let _thawed: Vec<_> = disks.iter().map(|(disk, _)| Target::from(disk).keep_thawed()).collect();
    match Stack::take_down(&Places::default(), &devices) {
        Ok(left) => left.iter().for_each(|point| tracing::warn!("{} is busy", point.display())),
        Err(error) => tracing::warn!(%error, "cannot list the mounts"),
    }
    // LVM and the like keep a disk, and a filesystem may live on in another mount namespace.
    if devices.iter().any(|device| !device.is_free().unwrap_or(false)) {
        sync_all_filesystems(&devices);
    }
    // Each has a thread, so that one that hangs does not keep the others from being flushed.
    std::thread::scope(|scope| {
        for (disk, is_detached) in disks {
            scope.spawn(move || {
                let mut is_detached = is_detached.lock().unwrap_or_else(PoisonError::into_inner);
                match disk.device.sync() {
                    Ok(()) => tracing::info!(volume = disk.backend.volume, "flushed"),
                    Err(error) => tracing::error!(volume = disk.backend.volume, %error, "cannot flush it"),
                }
                disconnect(disk);
                *is_detached = true;
            });
        }
    });
}

/// Another filesystem may hang, such as one of NFS. So this goes on waiting only while these disks have work.
fn sync_all_filesystems(devices: &[Device]) {
    let (done, ended) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        rustix::fs::sync();
        drop(done);
    });
    let has_work =
        |device: &Device| Places::default().activity(*device).is_some_and(|(_, has_requests)| has_requests);
    while ended.recv_timeout(STALL_MAX) == Err(RecvTimeoutError::Timeout) && devices.iter().any(has_work) {}
}

/// From now on, requests fail at once instead of waiting for a gateway that has stopped.
fn disconnect(disk: &Attached) {
    if let Err(error) = quoin_attach::disconnect(disk) {
        tracing::warn!(volume = disk.backend.volume, %error, "cannot detach it");
    }
}
