//! The options of `quoin attach-daemon`. Those of a disk come with the request to attach it.

use super::setting::LogFilter;
use super::{Logging, Settings, options};
use crate::failure::Failure;
use quoin_service::logging::LogFormat;

options! { AttachDaemonOptions, AttachDaemonSettings {
    /// What is logged, for example warn [default: RUST_LOG, or info]
    log: LogFilter = "QUOIN_LOG", "FILTER";
    /// The format of log lines: text or json
    log_format: LogFormat = "QUOIN_LOG_FORMAT", "FORMAT", default "text";
} }

impl Settings for AttachDaemonSettings {
    type Config = ();

    fn resolve(&self) -> Result<((), Logging), Failure> {
        Ok(((), Logging::of(&self.log, &self.log_format)?))
    }
}
