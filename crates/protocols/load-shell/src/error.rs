//! Why a request, a connection or a check has failed.

use quoin_load::Wrong;
use quoin_nbd::client::Malformed;
use std::io;
use std::path::{Path, PathBuf};

/// Why a request, a connection or a check has failed. Only [`Error::Wrong`] says anything about the data.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The data is wrong.
    #[error(transparent)]
    Wrong(#[from] Wrong),
    /// The connection could not be made, or has ended.
    #[error("the connection failed: {0}")]
    Broken(String),
    /// The server does not open the export.
    #[error("{0}")]
    Refused(String),
    /// The server has answered a request with an error.
    #[error("{0}")]
    Failed(String),
    /// The server has not answered in time.
    #[error("the server did not answer in time")]
    Silent,
    /// [`Export::cancel`](crate::Export::cancel) was called.
    #[error("the load was cancelled")]
    Cancelled,
    /// A name, a URI or a record cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// A file cannot be read or written.
    #[error("{}: {error}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        error: io::Error,
    },
}

impl From<Malformed> for Error {
    fn from(malformed: Malformed) -> Self {
        Self::broken(&malformed)
    }
}

impl Error {
    pub(crate) fn broken(reason: &impl ToString) -> Self {
        Self::Broken(reason.to_string())
    }

    pub(crate) fn of_file(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| Self::File { path: path.to_owned(), error }
    }
}
