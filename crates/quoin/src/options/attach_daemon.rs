//! The options of `quoin attach-daemon`. Those of a disk come with the request to attach it.

use super::value::LogFilter;
use super::{Logging, Settings, busy_poll, options, shutdown_wait};
use crate::failure::Failure;
use crate::units::duration::Period;
use quoin_attach::daemon::Config;
use quoin_service::logging::LogFormat;

options! { AttachDaemonOptions, AttachDaemonSettings {
    /// How long to keep serving the disks after SIGTERM, unless SIGUSR1 has announced a replacement. After that, requests wait only this long for the next daemon
    shutdown_wait: Period = "QUOIN_SHUTDOWN_WAIT", "DURATION", default "0s";
    /// For the disks that it takes over: how long requests wait without a daemon [default: unchanged]
    dead_timeout: Period = "QUOIN_DEAD_TIMEOUT", "DURATION";
    /// How long to poll for the next request before sleeping, while requests arrive back to back; 0s turns it off
    busy_poll: Period = "QUOIN_BUSY_POLL", "DURATION", default "400us";
    /// What is logged, for example warn [default: RUST_LOG, or info]
    log: LogFilter = "QUOIN_LOG", "FILTER";
    /// The format of log lines: text or json
    log_format: LogFormat = "QUOIN_LOG_FORMAT", "FORMAT", default "text";
} }

impl Settings for AttachDaemonSettings {
    type Config = Config;

    fn resolve(&self) -> Result<(Config, Logging), Failure> {
        let dead_timeout = self.dead_timeout.optional()?.map(|period| period.0);
        if dead_timeout.is_some_and(|timeout| timeout.as_secs() == 0) {
            return Err(self.dead_timeout.refusal("out of range").hint("it is at least 1s"));
        }
        let config = Config {
            shutdown_wait: shutdown_wait(&self.shutdown_wait)?,
            dead_timeout,
            busy_poll: busy_poll(&self.busy_poll)?,
        };
        if !config.shutdown_wait.is_zero() && dead_timeout.is_none() {
            return Err(self
                .shutdown_wait
                .refusal("it shortens the disks' timeout, which the next daemon has to restore")
                .hint("give `dead_timeout` too"));
        }
        Ok((config, Logging::of(&self.log, &self.log_format)?))
    }
}
