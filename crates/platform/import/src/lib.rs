//! One pass of an import: makes a volume equal to a device, a raw file or an NBD export, and writes only what differs.
//!
//! It reaches the volume through a gateway, like any client. Which volume may be written, and when clients may open it,
//! is decided by the cluster managers. All calls block.

mod changes;
mod file;
mod format;
mod pass;
mod source;

pub use format::Format;
pub use pass::{Pass, Tally};
pub use source::Source;

use std::io;

/// Why a source cannot be opened, or a pass has failed. The volume may have been changed, and the source has not.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or a device cannot be opened or read.
    #[error(transparent)]
    File(#[from] io::Error),
    /// The server of the source has failed.
    #[error(transparent)]
    Server(quoin_load_shell::Error),
    /// The gateway has failed.
    #[error(transparent)]
    Gateway(quoin_load_shell::Error),
    /// The gateway has opened another volume, presumably of another cluster.
    #[error("it serves another volume under that name")]
    OtherVolume,
    /// The source is a directory or a pipe, for example.
    #[error("it is neither a block device nor a regular file")]
    NoDisk,
    /// The source's size is 0.
    #[error("it is empty")]
    Empty,
    /// The source's bytes are not those of the disk in it.
    #[error("it is {0}, not a raw disk")]
    NotRaw(Format),
    /// Something else has the source, so a pass cannot be final.
    #[error("it is still in use")]
    InUse,
    /// The source has changed during a final pass.
    #[error("it has changed during the final pass")]
    Changed,
}
