//! Losses of power during a run.

use super::{apply, sync};
use quoin_disk::MemDir;
use quoin_store::{Engine, Lsn};

/// What losses of power at different moments of a run leave behind, with unsynced data torn.
pub(crate) struct Losses {
    dir: MemDir,
    seed: u64,
    /// Each disk, and the last record that was durable.
    pub(crate) images: Vec<(MemDir, Lsn)>,
}

impl Losses {
    pub(crate) fn of(dir: &MemDir, seed: u64) -> Self {
        Self { dir: dir.clone(), seed, images: Vec::new() }
    }

    /// The power may fail now. Unsynced data is torn in several ways.
    pub(crate) fn now(&mut self, engine: &Engine) {
        for _ in 0..3 {
            self.seed += 1;
            self.take(engine);
        }
    }

    /// Syncs. The power may fail when the device has the data but the engine does not know yet.
    pub(crate) fn during_sync(&mut self, engine: &mut Engine) {
        engine.commit().unwrap();
        if let Some(job) = engine.start_sync() {
            let done = job.run();
            self.take(engine);
            engine.finish_sync(done).unwrap();
        }
    }

    /// Makes a checkpoint. The power may fail after each of its steps.
    pub(crate) fn during_checkpoint(&mut self, engine: &mut Engine) {
        sync(engine);
        if let Some(job) = engine.start_checkpoint(true) {
            while job.step().is_some() {
                self.now(engine);
            }
            engine.finish_checkpoint(job.run()).unwrap();
        }
        apply(engine);
    }

    fn take(&mut self, engine: &Engine) {
        self.images.push((self.dir.crash(self.seed), engine.durable()));
    }
}
