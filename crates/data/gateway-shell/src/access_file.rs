//! The files with the access rules of each protocol, which are read again when they have changed.

use quoin_gateway::access::{Mistake, NbdRules, Rules};
use std::cell::{Cell, RefCell};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

/// Enough for thousands of rules. Clients wait while the file is read.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// Whoever can change the rules can use every volume. Who can read the secrets in them is checked with all other secrets.
const WRITABLE_BY_OTHERS: u32 = 0o022;
/// How often to check whether a file has changed. Each new client checks, too.
pub(crate) const REFRESH_RULES: Duration = Duration::from_secs(2);

/// The rules and secrets for iSCSI initiators.
pub type AccessFile = RulesFile<Rules>;
/// The rules for NBD clients.
pub type NbdAccessFile = RulesFile<NbdRules>;

/// How the access files of the protocols differ. The default allows nothing.
pub trait FileRules: Default {
    /// The protocol's name.
    const PROTOCOL: &'static str;
    /// What to do if it cannot be read.
    const UNREADABLE_HINT: &'static str;

    /// Reads the file's text.
    ///
    /// # Errors
    /// The first mistake in it.
    fn from_text(text: &str) -> Result<Self, Mistake>;
}

impl FileRules for Rules {
    const PROTOCOL: &'static str = "iSCSI";
    const UNREADABLE_HINT: &'static str =
        "the gateway's user must own it; deploy/config/iscsi-access.toml is an example";

    fn from_text(text: &str) -> Result<Self, Mistake> {
        Self::parse(text)
    }
}

impl FileRules for NbdRules {
    const PROTOCOL: &'static str = "NBD";
    const UNREADABLE_HINT: &'static str =
        "the gateway's user must be able to read it; deploy/config/nbd-access.toml is an example";

    fn from_text(text: &str) -> Result<Self, Mistake> {
        // The C library might ask a directory service, and all clients would wait for that.
        let passwd = fs::read("/etc/passwd").unwrap_or_default();
        Self::parse(text, &String::from_utf8_lossy(&passwd))
    }
}

/// An access file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("the {protocol} access file {path}: {cause}")]
pub struct AccessError {
    protocol: &'static str,
    path: PathBuf,
    cause: Cause,
    hint: &'static str,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("it is not a plain file of at most 4 MiB")]
    NoFile,
    #[error("its mode {0:04o} lets other users change it")]
    Exposed(u32),
    #[error(transparent)]
    Encoding(io::Error),
    #[error(transparent)]
    Mistake(#[from] Mistake),
}

impl AccessError {
    /// What to do about it.
    pub fn hint(&self) -> &'static str {
        self.hint
    }
}

/// Identifies a file's state: device, inode, size, and when its content or permissions last changed.
type Stamp = Option<(u64, u64, u64, i64, i64)>;

/// The rules in use, and where they come from.
#[derive(Debug)]
pub struct RulesFile<R> {
    path: Option<PathBuf>,
    rules: RefCell<Arc<R>>,
    /// Taken before the last reading, so that a change in between is noticed the next time.
    stamp: Cell<Stamp>,
    /// The last reading failed for a reason that may pass, such as a lack of file descriptors.
    is_unread: Cell<bool>,
}

impl<R: FileRules> RulesFile<R> {
    /// Reads the file. Without one, nothing is allowed.
    ///
    /// # Errors
    /// It cannot be read, can be changed by other users, or has a mistake.
    pub fn open(path: Option<&Path>) -> Result<Self, AccessError> {
        let stamp = Cell::new(path.and_then(stamp));
        let rules = RefCell::new(Arc::new(path.map(load::<R>).transpose()?.unwrap_or_default()));
        Ok(Self { path: path.map(Path::to_owned), rules, stamp, is_unread: Cell::new(false) })
    }

    /// The last valid rules.
    pub fn rules(&self) -> Arc<R> {
        self.rules.borrow().clone()
    }

    /// Reads the file again if it has changed, and then says whether it could be used. If not, the old rules stay: a
    /// typing error must not take every host's disks away.
    pub fn refresh(&self) -> Option<bool> {
        let path = self.path.as_deref()?;
        let has_changed = self.stamp.replace(stamp(path)) != self.stamp.get();
        if !self.is_unread.take() && !has_changed {
            return None;
        }
        match load::<R>(path) {
            Ok(rules) => {
                self.rules.replace(Arc::new(rules));
                tracing::info!("the {} access file has changed; its new rules are in use", R::PROTOCOL);
                Some(true)
            }
            Err(error) => {
                self.is_unread.set(matches!(error.cause, Cause::Unreadable(_)));
                if has_changed {
                    tracing::warn!(%error, hint = error.hint(), "the old {} access rules stay in use", R::PROTOCOL);
                }
                has_changed.then_some(false)
            }
        }
    }
}

fn stamp(path: &Path) -> Stamp {
    let file = fs::metadata(path).ok()?;
    Some((file.dev(), file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}

fn load<R: FileRules>(path: &Path) -> Result<R, AccessError> {
    read(path).map_err(|cause| {
        let hint = match &cause {
            Cause::Unreadable(_) | Cause::NoFile => R::UNREADABLE_HINT,
            Cause::Exposed(_) => "run `chmod go-w` on it",
            Cause::Encoding(_) => "save it as UTF-8",
            Cause::Mistake(mistake) => mistake.hint,
        };
        AccessError { protocol: R::PROTOCOL, path: path.to_owned(), cause, hint }
    })
}

fn read<R: FileRules>(path: &Path) -> Result<R, Cause> {
    let file = fs::metadata(path)?;
    if !file.is_file() || file.size() > FILE_BYTES_MAX {
        return Err(Cause::NoFile);
    }
    if file.mode() & WRITABLE_BY_OTHERS != 0 {
        return Err(Cause::Exposed(file.mode() & 0o777));
    }
    let text = quoin_input::read_text(path).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput => Cause::Encoding(error),
        _ => Cause::Unreadable(error),
    })?;
    Ok(R::from_text(&text)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    const FILE: &str =
        "[[user]]\nname = 'bob'\nsecret = 'hush-hush-three'\n[[allow]]\nvolumes = ['*']\nusers = ['bob']\n";

    #[test]
    fn a_changed_file_is_read_again_and_a_bad_one_leaves_the_old_rules() {
        let directory = tempfile::tempdir().unwrap();
        let (path, draft) = (directory.path().join("access.toml"), directory.path().join("draft"));
        let write = |text: &str, mode| {
            fs::write(&draft, text).unwrap();
            fs::set_permissions(&draft, Permissions::from_mode(mode)).unwrap();
            fs::rename(&draft, &path).unwrap();
        };
        write(FILE, 0o660);
        assert!(AccessFile::open(Some(&path)).unwrap_err().to_string().contains("mode 0660"));
        write(&format!("\u{feff}{}", FILE.replace('\n', "\r\n")), 0o400);
        let file = AccessFile::open(Some(&path)).unwrap();
        let refreshed = || (file.refresh(), file.refresh(), file.rules().credentials("bob").is_some());
        assert_eq!(refreshed(), (None, None, true));
        write("[[", 0o600);
        assert_eq!(refreshed(), (Some(false), None, true));
        fs::remove_file(&path).unwrap();
        assert_eq!(refreshed(), (Some(false), None, true));
        write("", 0o600);
        assert_eq!(refreshed(), (Some(true), None, false));
    }

    #[test]
    fn others_may_read_the_rules_for_nbd_but_not_write_them() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "[[allow]]\nvolumes = ['*']\nunix_users = ['root']").unwrap();
        let open = |mode| {
            fs::set_permissions(file.path(), Permissions::from_mode(mode)).unwrap();
            NbdAccessFile::open(Some(file.path())).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(open(0o644), Ok(()));
        let said = open(0o664).unwrap_err();
        assert!(said.starts_with("the NBD access file") && said.contains("mode 0664"), "{said}");
    }
}
