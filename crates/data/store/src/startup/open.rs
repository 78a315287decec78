//! Formats, opens and shuts down a disk.

use super::start_log::{StartLog, mark_failure};
use super::upgrade::raise_to_base;
use super::{journal_end, recovery};
use crate::apply::queue::{ApplyQueue, BatchEnd};
use crate::checkpoint::replay_cost::ReplayCost;
use crate::checkpoint::state::Checkpoints;
use crate::device::{Device, read_around_bad_sectors};
use crate::format::checkpoint::{self, Checkpoint, Geometry};
use crate::format::starts::{self, Starts};
use crate::format::{BLOCK, DiskFormat, Salt, summary, superblock};
use crate::journal::durability::Durability;
use crate::journal::ring::{Ring, file_name};
use crate::journal::writer::Journal;
use crate::maps::live_map;
use crate::maps::pool::{self, Pool};
use crate::maps::replicas::Replicas;
use crate::ops::placement::Placements;
use crate::space::allocator::Allocator;
use crate::space::slots::Slot;
use crate::summary::files::SummaryFiles;
use crate::write_back::WriteBack;
use crate::{Engine, Error, Identity, Opened, Options, Statistics, Unopened};
use bytes::Bytes;
use quoin_disk::{Dir, Lock, OpenMode};
use quoin_types::{BootId, ClusterId, StartMark};
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// The file with the data of all replicas.
pub const DATA: &str = "data";

pub(crate) fn lock(dir: &dyn Dir) -> Result<Lock, Error> {
    dir.lock().map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => Error::Locked,
        _ => Error::io("locking the directory")(error),
    })
}

/// What a read makes of them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BadSectors {
    /// For the offline check, and for the superblock, because a blank one means that the disk may be formatted.
    Fail,
    AreZeros,
}

/// The content of a file; `None` if it does not exist.
pub(crate) fn read_whole(
    dir: &dyn Dir,
    name: &str,
    bad_sectors: BadSectors,
) -> Result<Option<Vec<u8>>, Error> {
    let file = match dir.open(name, OpenMode::Existing) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io(name)(error)),
    };
    let read = || -> io::Result<Vec<u8>> {
        let mut content = vec![0; file.len()? as usize];
        if bad_sectors == BadSectors::Fail {
            file.read_at(&mut content, 0)?;
        } else if !read_around_bad_sectors(dir, &*file, &mut content, 0)?.is_empty() {
            tracing::error!(file = name, "a file has bad sectors");
        }
        Ok(content)
    };
    read().map(Some).map_err(Error::io(name))
}

/// E4: makes later reads of these files see what the device has. After a failed write, Linux keeps showing the page that
/// never arrived.
fn drop_from_cache(dir: &dyn Dir, is_meant: impl Fn(&str) -> bool) -> Result<(), Error> {
    for name in dir.list().map_err(Error::io("listing the directory"))?.iter().filter(|name| is_meant(name)) {
        let file = dir.open(name, OpenMode::Existing).map_err(Error::io(name))?;
        let length = file.len().map_err(Error::io(name))?;
        file.write_out(0..length).inspect_err(|_| mark_failure(dir)).map_err(Error::io(name))?;
        file.drop_cached(0, length).map_err(Error::io(name))?;
    }
    Ok(())
}

/// Removes a file that is not needed any more. If even that needs space, it is left to the next start.
pub(crate) fn remove_if_possible(dir: &dyn Dir, name: &str) -> Result<(), Error> {
    match dir.remove(name) {
        Err(error) if !quoin_disk::is_lack_of_space(&error) => {
            Err(Error::io(format!("removing {name}"))(error))
        }
        _ => Ok(()),
    }
}

/// Writes to a file, durably. If the file is new, its name is not durable yet.
pub(crate) fn write_durably(dir: &dyn Dir, name: &str, offset: u64, content: &[u8]) -> Result<(), Error> {
    let write = || -> io::Result<()> {
        let file = dir.open(name, OpenMode::OpenOrCreate)?;
        file.write_at(content, offset)?;
        file.sync()
    };
    write().map_err(Error::io(format!("writing {name}")))
}

pub(crate) fn read_superblock(dir: &dyn Dir) -> Result<(Identity, DiskFormat), Error> {
    // Formatting writes the superblock last. If it is missing or blank, formatting was not finished.
    let block = read_whole(dir, superblock::NAME, BadSectors::Fail)?.unwrap_or_default();
    if block.iter().all(|byte| *byte == 0) {
        return Err(Error::NotFormatted);
    }
    superblock::decode(&block)
}

impl Identity {
    /// The file of a disk that has its identity.
    pub const FILE: &str = superblock::NAME;

    /// Reads the content of that file; `None` if it is damaged.
    pub fn of_file(content: &[u8]) -> Option<Self> {
        superblock::decode(content).ok().map(|(identity, _)| identity)
    }
}

impl Engine {
    /// Formats an empty directory as a disk. Everything else is durable before the superblock is written, which
    /// completes it.
    pub fn format(dir: &dyn Dir, identity: &Identity) -> Result<(), Error> {
        if identity.capacity_bytes > superblock::CAPACITY_BYTES_MAX {
            return Err(Error::Option { what: "capacity_bytes is more than 256 TiB" });
        }
        let _lock = lock(dir)?;
        match read_superblock(dir) {
            Err(Error::NotFormatted) => {}
            Ok((found, _)) => return Err(Error::AlreadyFormatted { disk: found.disk }),
            Err(error) => return Err(error),
        }
        let salt = Salt::of_disk(identity.disk);
        let first = Checkpoint { number: 1, ..Checkpoint::default() };
        let starts = Starts { clean: true, ..Starts::default() };
        write_durably(dir, DATA, 0, &[])?;
        write_durably(dir, checkpoint::file_name(0), 0, &[])?;
        write_durably(dir, checkpoint::file_name(1), 0, &first.encode(salt))?;
        write_durably(dir, starts::NAME, starts.offset(), &starts.encode(salt))?;
        write_durably(dir, superblock::NAME, 0, &[0; BLOCK])?;
        dir.sync().map_err(Error::io("formatting"))?;
        write_durably(dir, superblock::NAME, 0, &superblock::encode(identity, DiskFormat::BASE))
    }

    /// Opens a disk: locks the directory, raises the start counter and an old format, replays the journal and checks every
    /// map entry. `boot` is the id of the running kernel's boot. With a `cluster`, disks of other clusters are refused. A
    /// storage node uses [`Engine::look_at`] and [`Unopened::open`] instead: the managers must first allow its start (rules
    /// C2, E8), and it cannot wait for all maps.
    pub fn open(
        dir: Arc<dyn Dir>,
        cluster: Option<ClusterId>,
        boot: BootId,
        options: Options,
    ) -> Result<(Engine, Opened), Error> {
        Unopened { uses_summary: false, ..Engine::look_at(dir, cluster)? }.open(
            boot,
            options,
            StartMark::default(),
        )
    }

    /// Reads the disk's identity, without locking or changing anything.
    pub fn identify(dir: &dyn Dir) -> Result<Identity, Error> {
        read_superblock(dir).map(|(identity, _)| identity)
    }

    /// Locks the directory, and reads the disk's identity and how often it was started. The result can be dropped
    /// without a change to the disk's content.
    pub fn look_at(dir: Arc<dyn Dir>, cluster: Option<ClusterId>) -> Result<Unopened, Error> {
        let lock = lock(&*dir)?;
        let first = [superblock::NAME, starts::NAME, checkpoint::file_name(0), checkpoint::file_name(1)];
        drop_from_cache(&*dir, |name| first.contains(&name))?;
        let identity = Engine::identify(&*dir)?;
        if let Some(expected) = cluster.filter(|cluster| *cluster != identity.cluster) {
            return Err(Error::WrongCluster { found: identity.cluster, expected });
        }
        let salt = Salt::of_disk(identity.disk);
        let checkpoint = recovery::load_checkpoint(&*dir, salt)?;
        let starts = Starts::latest(
            &read_whole(&*dir, starts::NAME, BadSectors::AreZeros)?.unwrap_or_default(),
            salt,
        )?;
        Ok(Unopened {
            lock,
            dir,
            identity,
            salt,
            checkpoint,
            starts,
            capacity_bytes: None,
            uses_summary: true,
        })
    }

    /// Raises the start counter and opens the disk.
    pub(crate) fn start(
        unopened: Unopened,
        boot: BootId,
        options: Options,
        mark: StartMark,
    ) -> Result<(Engine, Opened), Error> {
        options.validate()?;
        let count = unopened.next_start_count();
        let Unopened { lock, dir, identity, salt, checkpoint, starts: last, capacity_bytes, uses_summary } =
            unopened;
        let ring = Ring::open(&*dir, checkpoint.geometry)?;
        // This comes first, because the new start replaces the record of the clean stop.
        if journal_end::is_empty_before_bad_sector(&*dir, salt, &last, &checkpoint, &ring)? {
            tracing::error!("the journal has a bad sector after its end; overwriting it");
            ring.clear(checkpoint.position).map_err(Error::io("writing the journal"))?;
        }
        let starts = StartLog::begin(&*dir, salt, last, count, boot, mark)?;
        let power_was_lost = starts.power_was_lost();
        let mut opened = Opened {
            start_count: count,
            crashed: !last.clean,
            power_was_lost,
            had_failed: starts.had_failed,
            ..Opened::default()
        };
        if power_was_lost {
            let others = [DATA, pool::NAME, summary::NAMES[0], summary::NAMES[1]];
            drop_from_cache(&*dir, |name| name.starts_with("map.") || others.contains(&name))?;
        }

        let device = Device::new(dir.clone());
        let format = raise_to_base(&*dir)?;
        let data = dir.open(DATA, OpenMode::Existing).map_err(Error::io(DATA))?;
        data.expect_random_reads().map_err(Error::io(DATA))?;
        let Checkpoint { lsn, position, .. } = checkpoint;
        let write_back = Arc::new(WriteBack::new(data.clone(), device.clone(), salt));
        let mut engine = Engine {
            _lock: lock,
            format,
            salt,
            landing: Arc::default(),
            starts,
            placements: Placements::default(),
            journal: Journal::new(ring, &device, salt, count, lsn, position),
            durability: Durability::new(lsn),
            unapplied: ApplyQueue::new(BatchEnd { lsn, position }),
            checkpoints: Checkpoints::open(device.clone(), write_back.data_sync.clone(), &checkpoint)?,
            write_back,
            replay_cost: ReplayCost::default(),
            replicas: Replicas::new(),
            pool: Pool::open(&device, salt)?,
            space: Allocator::new(data.clone(), identity.capacity_bytes, options.reserve_bytes),
            summaries: SummaryFiles::new(dir.clone(), salt),
            survey: None,
            device,
            losses: Vec::new(),
            statistics: Statistics::default(),
            data,
            identity,
            dir,
        };
        let (end, replayed_slots) = engine.recover(checkpoint, uses_summary, &mut opened)?;
        engine.begin_incarnation(options, end, replayed_slots)?;
        if opened.has_lost_records {
            engine.forget_lost_records()?;
        }
        if let Some(bytes) = capacity_bytes {
            engine.resize(bytes, &mut opened)?;
            engine.space.find_first_blocks()?;
        }
        engine.space.find_hidden_blocks()?;
        engine.space.begin_sweep();
        engine.statistics = Statistics::default();
        Ok((engine, opened))
    }

    /// E4: after recovery, makes a checkpoint that names the new incarnation. Older records do not count any more.
    fn begin_incarnation(
        &mut self,
        options: Options,
        mut end: BatchEnd,
        mut replayed_slots: Vec<Slot>,
    ) -> Result<(), Error> {
        let old = self.journal.ring().geometry();
        let (files, file_bytes) = (options.journal_files, options.journal_file_bytes);
        let mut ring = self.journal.ring().clone();
        if (old.files, old.file_bytes) != (files, file_bytes) {
            // New files, beside the old ones. The last checkpoint needs those until the new one is durable.
            let first_file = old.first_file.checked_add(old.files).unwrap_or(0);
            match Ring::create(&*self.dir, Geometry { first_file, files, file_bytes }) {
                Ok(created) => (ring, end.position) = (created, 0),
                Err(error) if old.files > 0 && error.is_lack_of_space() => {
                    tracing::error!(%error, "no space to resize the journal; it keeps its former size");
                }
                Err(error) => return Err(error),
            }
        }
        self.journal =
            Journal::new(ring, &self.device, self.salt, self.starts.count(), end.lsn, end.position);
        self.durability = Durability::new(end.lsn);
        self.unapplied = ApplyQueue::new(end);
        self.space.back_replayed(&replayed_slots)?;
        // E2: free slots that replayed records name keep their content until the checkpoint is durable, because after
        // another crash these records are replayed again.
        replayed_slots.retain(|slot| self.space.claim(*slot));
        // Only now, because the journal cannot do without its space, but before the checkpoint, which may need some.
        self.space.measure_growth(self.replicas.values());
        self.space.find_first_blocks()?;
        match self.checkpoint_now() {
            Err(Error::NoSpace) => {
                self.space.find_hidden_blocks()?;
                // From the maps, the next start may find more free slots whose blocks it can use.
                self.checkpoint_now().inspect_err(|_| self.summaries.discard())?;
            }
            made => made?,
        }
        self.space.put_back(replayed_slots);
        self.remove_strays()
    }

    /// Removes files that a crash left behind: maps of replicas that do not exist, and journal files of another
    /// geometry.
    fn remove_strays(&mut self) -> Result<(), Error> {
        let geometry = self.journal.ring().geometry();
        let mut known: Vec<String> =
            self.replicas.values().map(|replica| live_map::file_name(replica.id)).collect();
        known.extend((geometry.first_file..geometry.first_file + geometry.files).map(file_name));
        known.sort_unstable();
        for name in self.dir.list().map_err(Error::io("listing the directory"))? {
            let ours = name.starts_with("map.") || name.starts_with("journal.");
            if ours && known.binary_search(&name).is_err() {
                remove_if_possible(&*self.dir, &name)?;
                self.checkpoints.directory_changed();
            }
        }
        Ok(())
    }

    /// To be called after a loss of power, when the caller has committed what that means for its replicas (rule A2).
    /// Until then, every open reports the loss again, so that a crash in between does not hide it.
    pub fn power_loss_noted(&mut self) -> Result<(), Error> {
        self.ensure_healthy()?;
        self.starts.power_loss_noted().map_err(|error| self.poison(error))
    }

    /// Commits, syncs, makes a checkpoint and marks the shutdown as clean, so that the next start has nothing to
    /// replay.
    pub fn shutdown(mut self) -> Result<(), Error> {
        self.finish_placing()?;
        self.commit()?;
        self.summaries.end_pause();
        self.checkpoint_now()?;
        self.space.reap_all();
        if self.summary_lacks_free_slots() {
            self.checkpoint_now()?;
        }
        self.starts.shut_down()
    }
}

/// Reads the file of the checkpoint with this number; `None` if its content is not valid.
pub(crate) fn read_checkpoint(dir: &dyn Dir, number: u64, salt: Salt) -> Result<Option<Checkpoint>, Error> {
    let content = Bytes::from(
        read_whole(dir, checkpoint::file_name(number), BadSectors::AreZeros)?.unwrap_or_default(),
    );
    Checkpoint::decode(&content, salt)
}
