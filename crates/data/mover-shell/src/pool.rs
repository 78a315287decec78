//! The threads that decrypt, decompress and hash for fills. Their queue needs no limit, because the server has one.

use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::thread;
use tokio::sync::oneshot;

/// The one thread that sends the replies could not keep up with more.
const THREADS_MAX: usize = 8;

type Work = Box<dyn FnOnce() + Send>;

/// Dropping this ends the threads.
pub(crate) struct Pool(Sender<Work>);

impl Pool {
    pub(crate) fn start() -> io::Result<Self> {
        let (sender, queue) = mpsc::channel::<Work>();
        let queue = Arc::new(Mutex::new(queue));
        for _ in 0..thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX) {
            let queue = queue.clone();
            thread::Builder::new().name("fills".to_owned()).spawn(move || {
                while let Some(work) = next(&queue) {
                    work();
                }
            })?;
        }
        Ok(Self(sender))
    }

    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (reply, result) = oneshot::channel();
        let work: Work = Box::new(move || {
            // Its session may end at any time.
            if !reply.is_closed() {
                let _ = reply.send(work());
            }
        });
        self.0.send(work).expect("the threads outlive the pool");
        result.await.expect("the work does not panic")
    }
}

/// A function of its own, so that the lock is released before the work begins.
fn next(queue: &Mutex<Receiver<Work>>) -> Option<Work> {
    queue.lock().ok()?.recv().ok()
}
