//! Room that a directory keeps for the day when its filesystem is full: deleting a backup begins with writing a head, and
//! restoring one with writing a pin.
//!
//! The room is held by *spares*, files that mean nothing. Several movers may share them without a lock: a spare gets its
//! name only when it is complete, no name is used twice, and whoever renames it owns it.

use super::trouble;
use crate::random;
use quoin_backup::{Cause, Trouble};
use quoin_types::hex;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

const SPARES: usize = 32;
const SPARE_BYTES: usize = 256 << 10;
/// How many spares a write may use beyond its size. A filesystem wants some room to create a file or a folder.
const EXTRA_SPARES: usize = 4;
const COMPLETE: &str = "spare";
const UNFINISHED: &str = "unfinished";

/// How much of the reserve an object may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Claim {
    /// It is only written while the reserve is complete.
    Nothing,
    /// It frees no space, so it leaves some for those that do.
    Half,
    All,
}

impl Claim {
    /// `None` outside the series. Commands write those objects, perhaps as a user whose spares no mover could take.
    pub(super) fn of(object: &str) -> Option<Self> {
        match object.split_once('/')?.0 {
            "heads" => Some(Self::All),
            "pins" | "promotions" => Some(Self::Half),
            "data" | "index" | "usage" | "manifests" => Some(Self::Nothing),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Reserve {
    folder: PathBuf,
    /// Keeps this store's other calls from taking the room that one has just freed.
    turn: Mutex<()>,
}

impl Reserve {
    pub(super) fn of(repository: &Path) -> Self {
        Self { folder: repository.join("reserve"), turn: Mutex::default() }
    }

    /// Adds the spares that are missing. It only fails for lack of room, so that no other trouble here stops backups.
    pub(super) fn refill(&self) -> Result<(), Trouble> {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        let missing = SPARES.saturating_sub(self.files(COMPLETE).len());
        if missing == 0 {
            return Ok(());
        }
        let added = (0..missing).try_for_each(|_| self.add());
        // They are left by a failure or a crash. If another mover is writing one, it continues with its next call.
        self.files(UNFINISHED).into_iter().for_each(|file| drop(fs::remove_file(file)));
        match added.map_err(|error| trouble::of_io(&error)) {
            Err(trouble) if trouble.cause == Cause::Full => Err(trouble),
            _ => Ok(()),
        }
    }

    fn add(&self) -> io::Result<()> {
        if !self.folder.exists() {
            fs::create_dir(&self.folder)?;
        }
        // Zeros would take no room on a filesystem that compresses.
        let mut noise = vec![0; SPARE_BYTES];
        getrandom::fill(&mut noise).map_err(|error| io::Error::other(error.to_string()))?;
        let path = self.folder.join(hex::encode(&random::<16>())).with_extension(UNFINISHED);
        let mut file = File::create_new(&path)?;
        file.write_all(&noise)?;
        file.sync_all()?;
        fs::rename(&path, path.with_extension(COMPLETE))
    }

    /// Writes an object for which there was no room. `prepare` creates its folders, and `plainly` writes it as usual.
    pub(super) fn spend(
        &self,
        claim: Claim,
        object: &Path,
        data: &[u8],
        prepare: impl Fn() -> io::Result<()>,
        plainly: impl Fn() -> Result<(), Trouble>,
    ) -> Result<(), Trouble> {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = if claim == Claim::All { 0 } else { SPARES / 2 };
        let most = data.len().div_ceil(SPARE_BYTES) + EXTRA_SPARES;
        for spare in self.files(COMPLETE).into_iter().skip(kept).take(most) {
            match plainly() {
                Err(trouble) if trouble.cause == Cause::Full => {}
                written => return written,
            }
            let mut staged = object.as_os_str().to_owned();
            staged.push(format!("#{}", u64::from_le_bytes(random())));
            let staged = PathBuf::from(staged);
            if prepare().and_then(|()| self.convert(&spare, &staged, object, data)).is_ok() {
                return Ok(());
            }
            // The object is larger, it needs a folder, or the filesystem never writes in place. Freed room helps then.
            let _ = fs::remove_file(staged).or_else(|_| fs::remove_file(spare));
            // Some filesystems only hand it out again after a sync.
            let _ = File::open(&self.folder).and_then(|folder| folder.sync_all());
        }
        plainly()
    }

    /// Turns a spare into an object. Room that was freed instead could go to whatever has filled the filesystem, or be
    /// withheld for root. A crash leaves an ordinary unfinished write.
    fn convert(&self, spare: &Path, staged: &Path, object: &Path, data: &[u8]) -> io::Result<()> {
        fs::rename(spare, staged)?;
        File::open(&self.folder)?.sync_all()?;
        let mut file = File::options().write(true).open(staged)?;
        let opened = file.metadata()?;
        // A copy of the repository may consist of links.
        if opened.nlink() != 1 || opened.ino() != fs::symlink_metadata(staged)?.ino() {
            return Err(io::Error::other("the spare has another name"));
        }
        file.write_all(data)?;
        file.set_len(data.len() as u64)?;
        file.sync_all()?;
        fs::rename(staged, object)?;
        File::open(object.parent().expect("it is in the repository"))?.sync_all()
    }

    fn files(&self, extension: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(&self.folder).into_iter().flatten().map_while(Result::ok);
        all.map(|entry| entry.path())
            .filter(|path| path.extension().is_some_and(|own| own == extension))
            .collect()
    }
}
