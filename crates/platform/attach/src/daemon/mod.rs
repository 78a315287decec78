//! One process that serves all disks of a machine, and its client.
//!
//! A connection to its Unix socket carries one request and one answer, each a line of JSON. The daemon is upgraded
//! separately, so it may be older than its clients: requests and fields are only ever added.
//!
//! The daemon alone talks netlink, which before Linux 6.4 works only in the host's network namespace.

mod client;
mod server;
mod stopping;

pub use client::{attach, detach, fail, states, take_over};
pub use server::run;

use crate::{Error, Options};
use quoin_nbd::client::OpenError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// Where the daemon listens, once it has taken over all devices.
pub const SOCKET: &str = "/run/quoin/attach.sock";
const LINE_BYTES_MAX: u64 = 4 << 20;

/// The settings of the daemon.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// How long the disks are still served when the machine shuts down. With zero, every stop is a replacement.
    pub shutdown_wait: Duration,
    /// How long the requests of inherited disks wait without a daemon; `None` to leave that as it is.
    pub dead_timeout: Option<Duration>,
    /// How long a disk's thread polls before it sleeps.
    pub busy_poll: Duration,
}

/// Devices are named by their backend identifiers, because a number may belong to another volume by the time that a
/// request arrives.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    States,
    // Commands of version 0.5.0 use the second name for opaque disks.
    #[serde(alias = "attach_opaque")]
    Attach(Options),
    TakeOver {
        backend: String,
    },
    Fail {
        backend: String,
    },
    Detach {
        backend: String,
        force: bool,
    },
}

/// Why a request to the daemon failed.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct RequestError {
    /// What a caller can do about it.
    pub cause: Cause,
    /// The reason, for people.
    pub message: String,
}

/// The kinds of [`RequestError`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The daemon is not running, or ended before it answered.
    NoDaemon,
    /// The gateway or the cluster managers do not answer.
    Unavailable,
    /// Somebody else has the volume or the device.
    InUse,
    /// There is no such volume or device.
    NotFound,
    /// Trying again will not help.
    #[serde(other)]
    Other,
}

impl From<Error> for RequestError {
    fn from(error: Error) -> Self {
        let cause = match &error {
            Error::Open { error: OpenError::Unknown(_), .. } | Error::NoDevice(_) => Cause::NotFound,
            Error::Open { error: OpenError::Refused(_) | OpenError::Elsewhere { .. }, .. }
            | Error::AttachedHere { .. }
            | Error::Busy(_) => Cause::InUse,
            _ if error.is_transient() => Cause::Unavailable,
            _ => Cause::Other,
        };
        Self { cause, message: error.to_string() }
    }
}

async fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all((serde_json::to_string(message)? + "\n").as_bytes()).await
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut line = String::new();
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_keep_the_form_that_running_daemons_know() {
        for line in [
            r#""states""#,
            r#"{"take_over":{"backend":"b"}}"#,
            r#"{"fail":{"backend":"b"}}"#,
            r#"{"detach":{"backend":"b","force":true}}"#,
            concat!(
                r#"{"attach":{"volume":"v","gateway":"g:1","device":3,"connections":null,"read_only":false,"#,
                r#""block_bytes":512,"timeout":{"secs":30,"nanos":0},"dead_timeout":{"secs":600,"nanos":0}}}"#
            ),
        ] {
            let request: Request = serde_json::from_str(line).unwrap();
            assert_eq!(serde_json::to_string(&request).unwrap(), line);
        }
    }

    #[test]
    fn an_opaque_disk_of_version_0_5_0_is_understood() {
        let line = concat!(
            r#"{"attach_opaque":{"volume":"v","gateway":"g:1","device":3,"connections":null,"read_only":false,"#,
            r#""block_bytes":512,"timeout":{"secs":30,"nanos":0},"dead_timeout":{"secs":600,"nanos":0},"#,
            r#""opaque":true}}"#
        );
        let request: Request = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::to_string(&request).unwrap(), line.replace("attach_opaque", "attach"));
    }
}
