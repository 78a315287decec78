//! How a mover opens its repository, and the mishaps of rule B11.

use crate::world::bucket::key_file;
use quoin_backup::{Bucket, MemoryBucket, Repository, Task};
use quoin_mover::{Access, NotOpened, Opened, Repositories};
use quoin_types::random::Random;

const MISHAPS: usize = 12;

/// A bucket, as a mover's settings would name it.
pub(super) struct Configured {
    pub(super) bucket: Bucket,
    pub(super) location: usize,
}

impl Access for Configured {
    async fn open(&self) -> Result<Opened, NotOpened> {
        let opened = Repository::open(self.bucket.clone(), &key_file()).await;
        let open =
            opened.map_err(|error| NotOpened { why: error.to_string(), is_damage: error.is_damage() })?;
        Ok(Opened {
            for_jobs: open.clone(),
            for_restores: open.clone(),
            for_read_back: open,
            location: self.location,
        })
    }

    async fn still_opens(&self, repository: &Repository) -> bool {
        repository.still_opens_with(&key_file()).await
    }
}

/// Gives a mover two copies of the repository, which fail and lose their keys. It is none of the cluster's movers,
/// because those would never back up again.
pub(in crate::world) fn check_mishaps(
    original: &MemoryBucket,
    id: [u8; 16],
    mut random: Random,
) -> Result<(), String> {
    const NAMES: [&str; 2] = ["original", "copy"];
    let repositories = Repositories::default();
    let mut stores = [0, 1].map(|location| {
        let (bucket, calls) = Bucket::new();
        (Configured { bucket, location }, calls, original.clone())
    });
    let mut was_opened = [false; 2];
    let mut works = [false; 2];
    let mut reported = [false; 2];
    for _ in 0..MISHAPS {
        let at = usize::from(random.one_in(5));
        let (access, calls, store) = &mut stores[at];
        let is_away = random.one_in(3);
        // Only a mover that has had the key can write it again.
        if was_opened[at] && random.one_in(3) {
            store.objects.retain(|name, _| !name.starts_with("keys/"));
        }
        let mut task = Task::new(repositories.tend(NAMES[at], &*access));
        let tended = loop {
            if let Some(tended) = task.poll() {
                break tended;
            }
            let call = calls.take().expect("it waits for a call");
            if !is_away {
                store.carry_out(call);
            }
        };
        for (name, opened) in tended.news {
            reported[usize::from(name == NAMES[1])] = opened.is_ok();
        }
        works[at] = !is_away;
        was_opened[at] |= !is_away;
        let expected = if was_opened == [true; 2] { [false; 2] } else { works };
        if reported != expected {
            return Err(format!("a mover reports {NAMES:?} as open: {reported:?}, not {expected:?}"));
        }
        if repositories.find(&id).is_some() != expected.contains(&true) {
            return Err(format!("a mover reports {NAMES:?} as open: {reported:?}, but acts otherwise"));
        }
    }
    Ok(())
}
