//! The files in the setting `ca`. A manager that is handed the next CA stores it behind the present one, in the same
//! file, and removes the present one when that is retired. So its settings stay as they are.

use quoin_api::v1::Trust;
use quoin_identity::{Authority, Error, write_private};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// In the data directory: what a file is being overwritten with.
const PENDING: &str = "ca-pending.pem";
/// The magic numbers of tmpfs and ramfs.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// Whether a crash may have torn a file in `ca`. The manager repairs that when it starts.
pub fn is_ca_pending(data_dir: &Path) -> bool {
    data_dir.join(PENDING).exists()
}

pub(crate) struct CaFiles {
    pending: PathBuf,
    /// Each has the CA that its owner has put there, and perhaps the next one.
    files: Vec<(PathBuf, Vec<Arc<Authority>>)>,
}

impl CaFiles {
    pub(crate) fn load(paths: &[PathBuf], data_dir: &Path) -> Result<Self, Error> {
        let mut all = Self { pending: data_dir.join(PENDING), files: Vec::new() };
        let shared = |authorities: Vec<Authority>| Vec::from_iter(authorities.into_iter().map(Arc::new));
        for path in paths {
            let authorities = match Authority::load_all(path) {
                Err(error) if !error.is_missing() && all.pending.exists() => {
                    let authorities = shared(Authority::load_all(&all.pending)?);
                    all.write(path, &authorities).map(|()| authorities)?
                }
                loaded => shared(loaded?),
            };
            all.files.push((path.clone(), authorities));
        }
        let _ = fs::remove_file(&all.pending);
        Ok(all)
    }

    pub(crate) fn authorities(&self) -> Vec<Arc<Authority>> {
        self.files.iter().flat_map(|(_, authorities)| authorities).cloned().collect()
    }

    /// The ids of the CAs whose keys the files have now.
    pub(crate) fn stored(&self) -> Result<Vec<Vec<u8>>, Error> {
        let all =
            self.files.iter().map(|(path, _)| Authority::load_all(path)).collect::<Result<Vec<_>, _>>()?;
        Ok(all.iter().flatten().map(|one| one.id().to_vec()).collect())
    }

    /// A new CA that has a file of its own. One that was handed over does not count, because whoever has stolen the
    /// present CA could have done that.
    pub(crate) fn prepared(&self, trust: &Trust) -> Option<Vec<u8>> {
        let mut ids = self.files.iter().map(|(_, authorities)| authorities[0].id().to_vec());
        ids.rfind(|id| !trust.has_authority(id) && !trust.has_retired(id))
    }

    /// Stores the next CA, in place of any earlier one that was not used.
    pub(crate) fn add(&mut self, next: Authority, trust: &Trust) -> Result<(), Error> {
        let invalid = |why: &str| Error::Invalid(why.to_owned());
        if trust.authorities.len() != 1 || trust.has_authority(&next.id()) || trust.has_retired(&next.id()) {
            return Err(invalid("the cluster's CA is being replaced already, or this one is not new"));
        }
        let at = self.files.iter().position(|(_, authorities)| trust.signer == authorities[0].id());
        let at = at.ok_or_else(|| invalid("`ca` lacks the cluster's CA"))?;
        self.check_lasting(&self.files[at].0)?;
        let both = vec![Arc::clone(&self.files[at].1[0]), Arc::new(next)];
        self.write(&self.files[at].0, &both)?;
        self.files[at].1 = both;
        Ok(())
    }

    /// A file in memory is put there again after a reboot, with the retired CA. If the manager's state is in the same
    /// place, both are lost together.
    fn check_lasting(&self, path: &Path) -> Result<(), Error> {
        let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
        let is_in_memory =
            rustix::fs::statfs(path).is_ok_and(|found| IN_MEMORY.contains(&(found.f_type as u32)));
        if is_in_memory && device(path) != self.pending.parent().and_then(device) {
            let source = io::Error::other("it is in memory, so a reboot would lose the new key");
            return Err(Error::File { action: "write", path: path.to_owned(), source });
        }
        Ok(())
    }

    /// Leaves one CA in a file whose first one is retired: the next one, unless the cluster has chosen another.
    pub(crate) fn drop_retired(&mut self, trust: &Trust) {
        for at in 0..self.files.len() {
            let (path, authorities) = &self.files[at];
            let [first, next] = &authorities[..] else { continue };
            if !trust.has_retired(&first.id()) {
                continue;
            }
            let kept = vec![Arc::clone(if trust.has_authority(&next.id()) { next } else { first })];
            match self.write(path, &kept) {
                Ok(()) => {
                    tracing::info!(file = %path.display(), "removed the key of a CA that is no longer used");
                }
                Err(error) => tracing::error!(%error, "cannot remove the key of a CA that is no longer used"),
            }
            self.files[at].1 = kept;
        }
    }

    /// Overwrites the file in place, because a manager may not create files beside it.
    fn write(&self, path: &Path, authorities: &[Arc<Authority>]) -> Result<(), Error> {
        let failed = |source: io::Error| Error::File { action: "write", path: path.to_owned(), source };
        let file = File::options().write(true).open(path).map_err(failed)?;
        let mut text = Authority::file_of(authorities.iter().map(Arc::as_ref));
        write_private(&self.pending, text.as_bytes(), true)?;
        // Empty lines wipe the rest, so that the file is valid before it is cut, too.
        let (length, former) = (text.len(), file.metadata().map_err(failed)?.len() as usize);
        text.extend(std::iter::repeat_n('\n', former.saturating_sub(length)));
        let overwrite = || {
            file.write_all_at(text.as_bytes(), 0)?;
            file.sync_all()?;
            file.set_len(length as u64)?;
            file.sync_all()?;
            fs::remove_file(&self.pending)
        };
        overwrite().map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_ca() -> Authority {
        Authority::from_pem(Authority::generate().unwrap().as_bytes()).unwrap()
    }

    fn trusting(signer: &Authority, retired: Option<&Authority>) -> Trust {
        let retired = retired.iter().map(|one| one.id().to_vec()).collect();
        Trust {
            authorities: vec![signer.to_message()],
            signer: signer.id().to_vec(),
            retired,
            ..Trust::default()
        }
    }

    fn copy(authority: &Authority) -> Authority {
        Authority::from_pem(authority.to_pem().as_bytes()).unwrap()
    }

    fn with_file_of(authority: &Authority) -> (tempfile::TempDir, [PathBuf; 1]) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        fs::write(&path, authority.to_pem()).unwrap();
        (dir, [path])
    }

    #[test]
    fn the_last_ca_that_was_handed_over_survives_a_restart_and_replaces_the_retired_one() {
        let (old, planted, new) = (new_ca(), new_ca(), new_ca());
        let (dir, paths) = with_file_of(&old);
        let mut files = CaFiles::load(&paths, dir.path()).unwrap();
        for next in [&planted, &new] {
            files.add(copy(next), &trusting(&old, None)).unwrap();
        }
        assert!(files.add(copy(&old), &trusting(&old, None)).is_err());

        let mut files = CaFiles::load(&paths, dir.path()).unwrap();
        files.drop_retired(&trusting(&old, None));
        assert_eq!(files.stored().unwrap(), [old.id(), new.id()]);
        assert_eq!(files.prepared(&trusting(&old, None)), None);
        files.drop_retired(&trusting(&new, Some(&old)));
        assert_eq!(fs::read_to_string(&paths[0]).unwrap(), *new.to_pem());
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }

    #[test]
    fn a_ca_that_was_handed_over_but_not_chosen_is_dropped() {
        let (old, planted, new) = (new_ca(), new_ca(), new_ca());
        let (dir, paths) = with_file_of(&old);
        let mut files = CaFiles::load(&paths, dir.path()).unwrap();
        files.add(planted, &trusting(&old, None)).unwrap();
        files.drop_retired(&trusting(&new, Some(&old)));
        assert_eq!((files.stored().unwrap(), files.authorities().len()), (vec![old.id().to_vec()], 1));
    }

    #[test]
    fn a_file_that_a_reboot_would_lose_takes_no_ca() {
        let (old, data_dir) = (new_ca(), tempfile::tempdir().unwrap());
        let file = tempfile::NamedTempFile::new_in("/dev/shm").unwrap();
        fs::write(&file, old.to_pem()).unwrap();
        let mut files = CaFiles::load(&[file.path().to_owned()], data_dir.path()).unwrap();
        assert!(files.add(new_ca(), &trusting(&old, None)).is_err());
        assert_eq!(files.stored().unwrap(), [old.id()]);
    }

    #[test]
    fn only_a_torn_file_is_repaired_after_a_crash() {
        let (old, new) = (new_ca(), new_ca());
        let (dir, paths) = with_file_of(&old);
        for (content, expected) in [(&old.to_pem()[..], &old), (&old.to_pem()[..100], &new)] {
            fs::write(&paths[0], content).unwrap();
            fs::write(dir.path().join(PENDING), new.to_pem()).unwrap();
            assert_eq!(CaFiles::load(&paths, dir.path()).unwrap().stored().unwrap(), [expected.id()]);
            assert!(!is_ca_pending(dir.path()));
        }
    }
}
