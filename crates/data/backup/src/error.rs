//! Why an operation has failed, and what to do about it.

use crate::bucket::{Action, Cause, Trouble};
use crate::format::names::JobId;
use crate::format::{Kind, VERSION};
use quoin_types::invariant::Broken;

/// Why an operation has failed. No variant contains a secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// A call to the store has failed. That says nothing about the object.
    #[error("cannot {action} {object}: {} ({})", trouble.cause, trouble.detail)]
    Bucket {
        /// The kind of call.
        action: Action,
        /// Its object or folder.
        object: String,
        /// Why.
        trouble: Trouble,
    },
    /// An object that should exist does not.
    #[error("the object {object} is missing")]
    Missing {
        /// Its name.
        object: String,
    },
    /// An object does not contain what was written.
    #[error("the object {object} is damaged: {why}")]
    Damaged {
        /// Its name.
        object: String,
        /// How that shows.
        why: &'static str,
    },
    /// A later release has written to the repository.
    #[error("the repository has format {version}, but this version of Quoin only knows format {VERSION}")]
    Newer {
        /// Its format.
        version: u16,
    },
    /// The object `format` does not exist.
    #[error("there is no repository at this location")]
    NoRepository,
    /// The key file opens none of the repository's keys.
    #[error("the key file does not belong to this repository")]
    WrongKey,
    /// The location has backups or keys, but not those of one complete repository.
    #[error("cannot create a repository here: {0}")]
    Occupied(&'static str),
    /// B1: a job with the same or a higher number has written a head.
    #[error("job {} has already written to this series", by.number)]
    Superseded {
        /// The highest head.
        by: JobId,
    },
    /// B1: the listing has neither the last accepted head nor a higher one.
    #[error("the series' latest list of backups is missing from heads/ (job {} wrote it)", accepted.number)]
    HeadLost {
        /// That head.
        accepted: JobId,
    },
    /// B4: the highest head does not list the backup.
    #[error("the backup has been deleted")]
    NotListed,
    /// B3: it is not known what a pin protects.
    #[error("the name of the pin {} is invalid, so nothing was deleted", object.escape_debug())]
    StrangePin {
        /// Its name.
        object: String,
    },
    /// What was asked is impossible, or beyond a limit of the format.
    #[error("{0}")]
    Refused(String),
    /// The snapshot could not be read.
    #[error("cannot read the snapshot: {0}")]
    Source(String),
    /// No copy in reach has the snapshot's blocks near this byte.
    #[error("the snapshot has lost blocks near byte {0}")]
    LostBlocks(u64),
}

impl From<Broken> for Error {
    fn from(broken: Broken) -> Self {
        Self::Refused(broken.to_string())
    }
}

impl Error {
    pub(crate) fn damaged(object: &str, why: &'static str) -> Self {
        Self::Damaged { object: object.to_owned(), why }
    }

    /// Whether an object is lost, so that trying again does not help.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Damaged { .. })
    }

    /// Whether the store has no room.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Bucket { trouble, .. } if trouble.cause == Cause::Full)
    }

    /// Whether a head is lost or damaged, which stops the jobs of its series until it is [repaired](crate::repair).
    pub fn is_about_head(&self) -> bool {
        match self {
            Self::Missing { object } | Self::Damaged { object, .. } => {
                object.starts_with(Kind::Head.folder())
            }
            other => matches!(other, Self::HeadLost { .. }),
        }
    }

    /// What to do about it.
    pub fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::Bucket { trouble, .. } => match trouble.cause {
                Cause::Missing | Cause::NoBucket => {
                    "check `url`, and that the bucket exists or the disk is mounted"
                }
                Cause::Credentials => {
                    "check the keys in `credentials_file`, `region`, and this machine's clock"
                }
                Cause::Denied => {
                    "reading backups needs the permissions to list and read; making or restoring them also to write and delete"
                }
                Cause::Full => "make room, for example with `quoin backup delete`, or raise the quota",
                Cause::Unreachable => "check the network, `endpoint` and `ca_file`, and try again",
                Cause::Other => "check the repository's settings and the server's log",
            },
            Self::Missing { .. } | Self::Damaged { .. } => {
                "if the bucket has versioning, restore the object; other backups may not need it"
            }
            Self::Newer { .. } => "use the version of Quoin that wrote it, or a later one",
            Self::NoRepository => {
                "check `url`; `quoin backup init` creates a repository, or rewrites a lost `format`"
            }
            Self::WrongKey => {
                "set `key_file` to the key that the repository was created with, or one that was added to it"
            }
            Self::Occupied(_) => "choose an empty prefix or directory",
            Self::HeadLost { .. } => {
                "check that `url` has not changed, and that nothing else deletes objects there"
            }
            Self::NotListed => "`quoin backup list` shows the backups that exist",
            Self::StrangePin { .. } => "remove that object, unless a later version of Quoin has written it",
            Self::LostBlocks(_) => {
                "`quoin status` says how to get them back or overwrite them; then back up the volume again"
            }
            Self::Superseded { .. } | Self::Refused(_) | Self::Source(_) => return None,
        })
    }
}

/// Turns damage into `None`.
pub(crate) fn unless_lost<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    result.map(Some).or_else(|error| if error.is_damage() { Ok(None) } else { Err(error) })
}
