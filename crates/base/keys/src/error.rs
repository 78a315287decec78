//! Why a key cannot be used, and what to do about it.

use quoin_cipher::UnwrapError;
use quoin_types::KeyName;
use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

/// A key cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("key `{name}`: {cause}")]
pub struct KeyError {
    name: KeyName,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error("neither `keys_dir` nor `key_command` is set")]
    NoStore,
    #[error("{} does not exist", .0.display())]
    Missing(PathBuf),
    #[error("cannot read {}: {}", .0.display(), .1)]
    Unreadable(PathBuf, io::Error),
    #[error("cannot run {}: {}", .0.display(), .1)]
    NotRun(PathBuf, io::Error),
    #[error("{} has failed ({})", .0.display(), .1)]
    Failed(PathBuf, ExitStatus),
    #[error("it has not arrived within {} seconds", .0.as_secs())]
    Slow(Duration),
    #[error("what came from {} is not 64 hexadecimal digits", .0.display())]
    Malformed(PathBuf),
    #[error("it came from {}, but {}", .0.display(), .1)]
    Unwrap(PathBuf, UnwrapError),
    #[error("there are no random numbers for a data key: {0}")]
    Random(getrandom::Error),
}

impl KeyError {
    pub(crate) fn new(name: &KeyName, cause: Cause) -> Self {
        Self { name: name.clone(), cause }
    }

    /// What to do about it.
    pub fn hint(&self) -> String {
        let name = &self.name;
        match &self.cause {
            Cause::NoStore => {
                format!("set `keys_dir` to a directory that has the key in a file called {name}")
            }
            Cause::Missing(_) => "copy the key there; it is used at once".to_owned(),
            Cause::Unreadable(..) => "the key must be a file that this process's user may read".to_owned(),
            Cause::NotRun(..) => "`key_command` is the path of a program, without arguments".to_owned(),
            Cause::Failed(program, _) => {
                format!("run `{} {name}` as the same user to see its errors", program.display())
            }
            Cause::Slow(_) => "check the service that `key_command` asks, and try again".to_owned(),
            Cause::Malformed(_) => {
                "save only its digits, in UTF-8; a new key cannot open existing volumes".to_owned()
            }
            Cause::Unwrap(_, UnwrapError::WrongKey) => {
                "bring back the original key; a new key needs a new name and `quoin volume rewrap`".to_owned()
            }
            Cause::Unwrap(_, UnwrapError::UnknownScheme(_)) => "upgrade quoin on this machine".to_owned(),
            Cause::Random(_) => "allow this process the system call getrandom".to_owned(),
        }
    }
}
