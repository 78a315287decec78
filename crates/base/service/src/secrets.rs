//! Finds the files with secrets that other users of the machine can read, going by the modes of each file and of the
//! directories above it. It does not see access control lists, or the users of a directory service.

use crate::accounts::Accounts;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How many files a role reports.
const REPORTED_MAX: usize = 8;
const READ: u32 = 0o4;
const SEARCH: u32 = 0o1;

static EXPOSED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// A file that others can read.
#[derive(Debug, thiserror::Error)]
#[error("{} has a secret, and {reader} can read it", file.display())]
pub struct Exposure {
    /// As it was named.
    pub file: PathBuf,
    reader: String,
}

/// Looks at these files, and at those in these directories. What does not exist is not exposed.
pub fn exposures(places: &[PathBuf]) -> Vec<Exposure> {
    let accounts = Accounts::read();
    let files = places.iter().flat_map(|place| match fs::read_dir(place) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => vec![place.clone()],
    });
    let mut found: Vec<_> = files
        .filter_map(|file| Some(Exposure { reader: reader(&way_to(&file)?, &accounts)?, file }))
        .collect();
    found.sort_by(|one, other| one.file.cmp(&other.file));
    found.dedup_by(|one, other| one.file == other.file);
    found
}

/// Keeps looking at these places, and logs each file that becomes exposed.
pub async fn watch(places: Vec<PathBuf>) {
    let places: Vec<_> = places.iter().filter_map(|place| std::path::absolute(place).ok()).collect();
    let mut known = Vec::new();
    while !places.is_empty() {
        let places = places.clone();
        // A file may be on a share that hangs.
        let Ok(found) = tokio::task::spawn_blocking(move || exposures(&places)).await else { return };
        for exposure in found.iter().filter(|exposure| !known.contains(&exposure.file)) {
            tracing::warn!("{exposure}");
        }
        known = found.into_iter().map(|exposure| exposure.file).collect();
        *EXPOSED.lock().unwrap_or_else(PoisonError::into_inner) =
            known.iter().take(REPORTED_MAX).map(|file| file.display().to_string()).collect();
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The files that [`watch`] has last found, for the managers.
pub fn exposed() -> Vec<String> {
    EXPOSED.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// A file or directory on the way to a secret.
#[derive(Clone, Copy)]
struct Step {
    owner: u32,
    group: u32,
    mode: u32,
}

impl From<Metadata> for Step {
    fn from(found: Metadata) -> Self {
        Self { owner: found.uid(), group: found.gid(), mode: found.mode() }
    }
}

/// A plain file, followed by the directories above it.
fn way_to(file: &Path) -> Option<Vec<Step>> {
    let file = file.canonicalize().ok().filter(|file| file.is_file())?;
    file.ancestors().map(|path| path.metadata().ok().map(Step::from)).collect()
}

/// Somebody who can read the file, and is not meant to. It is meant for root, for this process, for the owners on the way,
/// and for the user after whom its group is named.
fn reader(way: &[Step], accounts: &Accounts) -> Option<String> {
    let lets_pass = |is_member: &dyn Fn(u32) -> bool| {
        way.iter().enumerate().all(|(index, step)| {
            // Some systems put accounts that nobody uses into root's group.
            let rights = if step.group != 0 && is_member(step.group) { step.mode >> 3 } else { step.mode };
            rights & if index == 0 { READ } else { SEARCH } != 0
        })
    };
    if lets_pass(&|_| false) {
        return Some("every user".to_owned());
    }
    let own = rustix::process::geteuid().as_raw();
    let is_meant = |id| id == 0 || id == own || way.iter().any(|step| step.owner == id);
    let mut others = accounts.users().filter(|user| !is_meant(user.id));
    let found = others.find(|user| lets_pass(&|group| accounts.shares_group(user, group)))?;
    Some(format!("the user {}", found.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    const QUOIN: u32 = 70_001;
    const STAFF: u32 = 70_050;
    const BACKUP: u32 = 70_051;

    #[test]
    fn a_reader_needs_the_file_and_every_directory_above_it() {
        let accounts = Accounts {
            passwd: "root:x:0:0::/:\nhalt:x:70000:0::/:\nquoin:x:70001:70001::/:\nann:x:70002:70050::/:\nbob:x:70003:9::/:"
                .to_owned(),
            group: "root:x:0:\nquoin:x:70001:\nstaff:x:70050:\nbackup:x:70051:quoin,bob".to_owned(),
        };
        for (file, dir, expected) in [
            ((0, 0, 0o644), (0, 0, 0o755), Some("every user")),
            ((0, 0, 0o644), (0, 0, 0o711), Some("every user")),
            ((0, 0, 0o644), (0, 0, 0o700), None),
            ((0, 0, 0o640), (0, 0, 0o755), None),
            ((0, QUOIN, 0o640), (0, 0, 0o755), None),
            ((0, 0, 0o644), (0, QUOIN, 0o750), None),
            ((0, 0, 0o644), (QUOIN, QUOIN, 0o700), None),
            ((0, STAFF, 0o640), (0, 0, 0o755), Some("the user ann")),
            ((QUOIN, 0, 0o644), (0, BACKUP, 0o750), Some("the user bob")),
            ((QUOIN, STAFF, 0o640), (0, BACKUP, 0o750), None),
        ] {
            let way = [file, dir, (0, 0, 0o755)].map(|(owner, group, mode)| Step { owner, group, mode });
            assert_eq!(reader(&way, &accounts).as_deref(), expected, "{file:?} in {dir:?}");
        }
    }

    #[test]
    fn a_link_is_judged_by_the_place_that_it_leads_to() {
        let top = tempfile::tempdir_in("/dev/shm").unwrap();
        let at = |name: &str| top.path().join(name);
        let chmod =
            |name: &str, mode| fs::set_permissions(at(name), fs::Permissions::from_mode(mode)).unwrap();
        for (dir, mode) in [("open", 0o755), ("closed", 0o700)] {
            fs::create_dir(at(dir)).unwrap();
            fs::write(at(dir).join("key"), "").unwrap();
            chmod(&format!("{dir}/key"), 0o644);
            chmod(dir, mode);
        }
        chmod("", 0o755);
        symlink("../open/key", at("closed/link")).unwrap();
        symlink("../closed/key", at("open/link")).unwrap();
        let found = exposures(&["open", "closed", "open/key", "missing"].map(at));
        assert_eq!(
            Vec::from_iter(found.into_iter().map(|one| one.file)),
            ["closed/link", "open/key"].map(at)
        );
    }
}
