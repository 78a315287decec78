//! The options that `quoin attach` and `quoin mount` share.

use crate::client::{DEV_DIR, dev_cluster};
use crate::failure::Failure;
use crate::installed;
use crate::options::value::{GatewayAddress, Value};
use crate::options::{BUSY_POLL_MAX, BUSY_POLL_RULE};
use crate::units::duration::Period;
use crate::units::size::Size;
use clap::{Args, FromArgMatches};
use quoin_attach::device::Device;
use quoin_attach::{Options, Readahead};
use std::path::Path;
use std::time::Duration;

/// Where a gateway serves NBD by default.
pub(super) const GATEWAY_DEFAULT: &str = "127.0.0.1:10809";
/// The longest name that NBD allows for an export.
const NAME_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug, Args)]
pub(crate) struct GatewayFlag {
    /// Where the gateway serves NBD, also as unix:///PATH [default: as in the dev cluster in ./quoin-dev or in /etc/quoin/gateway.toml, or 127.0.0.1:10809]
    #[arg(long, env = "QUOIN_GATEWAY", value_name = "HOST:PORT")]
    gateway: Option<String>,
}

impl GatewayFlag {
    pub(crate) fn address(&self) -> Result<String, Failure> {
        gateway(self.gateway.as_deref(), Path::new(DEV_DIR), &installed::dir())
    }
}

/// How a volume is attached; the same for `attach` and `mount`.
#[derive(Clone, Debug, Args)]
pub(crate) struct DiskArgs {
    #[command(flatten)]
    pub(super) gateway: GatewayFlag,
    /// The disk to use, for example /dev/nbd0 [default: any that is free]
    #[arg(long, value_name = "/dev/nbdN")]
    device: Option<Device>,
    /// The number of connections to the gateway [default: one per processor, at most 4, if the gateway allows several]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=16))]
    connections: Option<u32>,
    /// Refuse writes
    #[arg(long)]
    pub(crate) read_only: bool,
    /// Keep this machine's udev from probing the disk, because its content belongs to a guest
    #[arg(long)]
    opaque: bool,
    /// Fail unless `quoin attach-daemon` serves the disk, instead of starting a process for it
    #[arg(long)]
    pub(crate) require_daemon: bool,
    /// The logical block size: 512, 1024, 2048 or 4096
    #[arg(long, value_name = "BYTES", default_value = "512", value_parser = block_bytes)]
    block_size: u32,
    /// How far the kernel reads ahead. More speeds up scans, and less speeds up random access through mmap [default: 640KiB]
    #[arg(long, value_name = "SIZE")]
    readahead: Option<Readahead>,
    /// How long the kernel waits for an answer before it retries a request
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = whole_seconds)]
    timeout: Period,
    /// Keep trying until the gateway and the managers answer and no other machine is using the volume.
    /// --wait=10m sets a limit
    // A name may follow it.
    #[arg(long, value_name = "DURATION", require_equals = true)]
    pub(crate) wait: Option<Option<Period>>,
    /// How long requests wait before they fail, if the process that serves the disk is gone
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = whole_seconds)]
    dead_timeout: Period,
    /// How long to poll for the next request before sleeping; 0s turns it off. `quoin attach-daemon` uses its own setting instead
    #[arg(long, env = "QUOIN_BUSY_POLL", value_name = "DURATION", default_value = "400us", value_parser = poll_window)]
    pub(crate) busy_poll: Period,
}

fn poll_window(text: &str) -> Result<Period, String> {
    let period: Period = text.parse().map_err(|error| format!("{error}"))?;
    (period.0 <= BUSY_POLL_MAX).then_some(period).ok_or_else(|| format!("this must be {BUSY_POLL_RULE}"))
}

fn block_bytes(text: &str) -> Result<u32, String> {
    let number = text
        .parse()
        .ok()
        .and_then(|Size(bytes)| [512, 1024, 2048, 4096].into_iter().find(|size| u64::from(*size) == bytes));
    number.ok_or_else(|| "the kernel supports block sizes of 512, 1024, 2048 and 4096 bytes".to_owned())
}

fn whole_seconds(text: &str) -> Result<Period, String> {
    let period: Period = text.parse().map_err(|error| format!("{error}"))?;
    let is_whole = period.0.subsec_nanos() == 0 && !period.0.is_zero();
    is_whole.then_some(period).ok_or_else(|| "this must be a whole number of seconds, at least 1s".to_owned())
}

impl DiskArgs {
    pub(crate) fn options(&self, volume: &str) -> Result<Options, Failure> {
        if volume.is_empty() || volume.len() > NAME_BYTES_MAX || volume.contains('\n') {
            return Err(Failure::bad_usage(format!("`{volume}` is not a valid volume name")));
        }
        Ok(Options {
            volume: volume.to_owned(),
            gateway: self.gateway.address()?,
            device: self.device,
            connections: self.connections,
            read_only: self.read_only,
            block_bytes: self.block_size,
            timeout: self.timeout.0,
            dead_timeout: self.dead_timeout.0,
            opaque: self.opaque,
            readahead: self.readahead,
        })
    }

    /// The same options as arguments, with the gateway's address.
    pub(crate) fn arguments(&self, volume: &str) -> Result<Vec<String>, Failure> {
        let options = self.options(volume)?;
        let seconds = |time: Duration| format!("{}s", time.as_secs());
        let mut arguments = vec![
            volume.to_owned(),
            format!("--gateway={}", options.gateway),
            format!("--block-size={}", options.block_bytes),
            format!("--timeout={}", seconds(options.timeout)),
            format!("--dead-timeout={}", seconds(options.dead_timeout)),
            format!("--busy-poll={}us", self.busy_poll.0.as_micros()),
        ];
        arguments.extend(options.device.map(|device| format!("--device={device}")));
        arguments.extend(options.connections.map(|count| format!("--connections={count}")));
        arguments.extend(options.readahead.map(|size| format!("--readahead={size}")));
        arguments.extend(options.read_only.then(|| "--read-only".to_owned()));
        arguments.extend(options.opaque.then(|| "--opaque".to_owned()));
        arguments.extend(self.wait.map(|time| match time {
            Some(Period(time)) => format!("--wait={}ms", time.as_millis()),
            None => "--wait".to_owned(),
        }));
        Ok(arguments)
    }

    /// Those of them that `quoin mount` needs at boot, where it has no variables and no dev cluster.
    pub(super) fn lasting_arguments(&self, volume: &str) -> Result<Vec<String>, Failure> {
        let command = Self::augment_args(clap::Command::new("mount")).mut_args(|flag| flag.env(None));
        let mut usual = Self::from_arg_matches(&command.try_get_matches_from(["mount"])?)?;
        usual.gateway.gateway = Some(gateway(None, Path::new(""), Path::new(installed::DIR))?);
        usual.wait = self.wait;
        let usual = usual.arguments(volume)?;
        Ok(self.arguments(volume)?.into_iter().filter(|argument| !usual.contains(argument)).collect())
    }
}

/// The gateway's address: as given, that of the dev cluster in `dev_dir`, that in `config_dir`, or the default.
fn gateway(given: Option<&str>, dev_dir: &Path, config_dir: &Path) -> Result<String, Failure> {
    if let Some(text) = given {
        let read = GatewayAddress::read(text).map_err(|reason| {
            Failure::bad_usage(format!("`--gateway` (or QUOIN_GATEWAY) = \"{text}\": {reason}"))
                .hint(format!("write host and port, for example {GATEWAY_DEFAULT}, or unix:///PATH"))
        })?;
        return Ok(read.0);
    }
    let dev = dev_cluster(dev_dir)?;
    let address = dev.as_ref().and_then(|state| state.uri().strip_prefix("nbd://")?.split('/').next());
    Ok(address
        .map(str::to_owned)
        .or_else(|| installed::gateway(config_dir))
        .unwrap_or_else(|| GATEWAY_DEFAULT.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Kind;

    #[test]
    fn the_gateway_is_given_or_the_default() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(gateway(None, directory.path(), directory.path()).unwrap(), GATEWAY_DEFAULT);
        assert_eq!(gateway(Some("[::1]:1"), directory.path(), directory.path()).unwrap(), "[::1]:1");
        let bad = gateway(Some("host"), directory.path(), directory.path()).unwrap_err();
        assert_eq!(bad.kind, Kind::BadUsage);
        assert!(bad.message.contains("--gateway"), "{}", bad.message);
    }

    #[test]
    fn polling_is_brief_or_off() {
        assert_eq!(poll_window("0us"), Ok(Period(Duration::ZERO)));
        assert_eq!(poll_window("10000us"), Ok(Period(BUSY_POLL_MAX)));
        assert!(poll_window("11ms").is_err());
    }

    #[test]
    fn the_kernels_limits_are_checked() {
        assert_eq!(block_bytes("4096"), Ok(4096));
        assert!(block_bytes("8192").is_err() && block_bytes("0").is_err());
        assert_eq!(whole_seconds("2m"), Ok(Period(Duration::from_secs(120))));
        assert!(whole_seconds("1500ms").is_err() && whole_seconds("0s").is_err());
    }
}
