//! The state of a device, for other threads and processes.

use crate::device::{Attached, Backend, Places};
use crate::lock;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, process};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// What happens to a device's requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// They go to the gateway.
    Serving,
    /// They wait until the gateway opens the volume.
    Waiting,
    /// They fail, until the device is detached.
    Failed,
}

/// The part of a session that other threads can reach.
#[derive(Default)]
pub(crate) struct Monitor {
    /// The device must not use the volume any more: all requests fail.
    pub(crate) fenced: CancellationToken,
    /// How many connections reach the gateway.
    pub(crate) connected: AtomicUsize,
    /// Notified when that number changes.
    pub(crate) changed: Notify,
}

impl Monitor {
    pub(crate) fn state(&self) -> State {
        match self.connected.load(Ordering::Relaxed) {
            _ if self.fenced.is_cancelled() => State::Failed,
            0 => State::Waiting,
            _ => State::Serving,
        }
    }
}

/// The state of a device in a file beside its volume's lock. Unlike a question to its process, reading that never waits.
#[derive(Serialize, Deserialize)]
struct Record {
    backend: String,
    pid: u32,
    state: State,
}

fn record_file(places: &Places, volume: &str) -> PathBuf {
    lock::path(&places.run, volume).with_extension("json")
}

/// Records a device's state. The caller holds the volume's lock.
pub(crate) fn record(places: &Places, backend: &Backend, state: State) {
    let path = record_file(places, &backend.volume);
    let next = path.with_extension("next");
    let record = Record { backend: backend.to_string(), pid: process::id(), state };
    let json = serde_json::to_vec(&record).expect("a record has string keys only");
    if let Err(error) = fs::write(&next, json).and_then(|()| fs::rename(&next, &path)) {
        tracing::warn!(%error, "cannot record the disk's state");
        // No record is better than a wrong one.
        let _ = fs::remove_file(&path);
    }
}

/// Records every change of a device's state.
pub(crate) async fn keep_recording(backend: Backend, monitor: Arc<Monitor>) {
    let places = Places::default();
    while monitor.fenced.run_until_cancelled(monitor.changed.notified()).await.is_some() {
        record(&places, &backend, monitor.state());
    }
    record(&places, &backend, State::Failed);
}

impl Places {
    /// A disk's state. `None` if none is recorded yet, or if it has lost its process without having failed.
    pub fn state(&self, disk: &Attached) -> Option<State> {
        let json = fs::read(record_file(self, &disk.backend.volume)).ok()?;
        let record: Record = serde_json::from_slice(&json).ok()?;
        match disk.pid {
            _ if record.backend != disk.backend.to_string() => None,
            Some(pid) if pid == record.pid => Some(record.state),
            // That process is still taking it over.
            Some(_) => Some(State::Waiting),
            None => (record.state == State::Failed).then_some(State::Failed),
        }
    }
}
