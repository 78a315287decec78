//! Makes a storage node's disk slow, by holding up the strace that traces it.

use crate::clock::{now, pause};
use crate::processes::{self, Signal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// A slow disk. A thread whose sync is traced waits for strace, which is stopped most of the time.
pub struct SlowDisk {
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl SlowDisk {
    pub(super) fn start(tracer: u32, turn: Duration) -> Self {
        let over = Arc::new(AtomicBool::new(false));
        let is_over = over.clone();
        let thread = std::thread::spawn(move || {
            while !is_over.load(Ordering::Relaxed) {
                processes::send(tracer, Signal::STOP);
                let begun = now();
                while begun.elapsed() < turn && !is_over.load(Ordering::Relaxed) {
                    pause();
                }
                // Releases the waiting syncs, but not the next ones.
                processes::send(tracer, Signal::CONT);
                pause();
            }
        });
        Self { over, thread: Some(thread) }
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread only sends signals, so it cannot fail.
            let _ = thread.join();
        }
    }
}
