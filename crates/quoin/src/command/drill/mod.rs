//! `quoin drill`: its flags, and what it checks before it begins. `quoin_drill` decides the steps and the verdict.

mod any_server;
mod faults;
mod load;
mod power_cut;
mod report;
mod session;
mod site;
mod verify;
mod volumes;
mod warning;

use super::attach::GatewayFlag;
use super::backup::drill::command;
use super::volume::create::SettingFlags;
use super::wait::{Progress, wait_until};
use crate::client::Client;
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::units::size::Size;
use clap::{ArgGroup, Args};
use faults::Source;
use quoin_api::v1;
use quoin_diagnosis::words::list;
use quoin_drill::{Kind, Settings};
use quoin_types::KeyName;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

const MIB: u64 = 1 << 20;
const IOPS_DEFAULT: u32 = 1000;
/// With fewer, a short step might see no request.
const IOPS_MIN: u32 = 100;
/// How long a drill waits for a cluster whose storage nodes are all online, but whose repairs do not advance.
const SETTLE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("hits").args(["faults", "power_cut"]),
    group = ArgGroup::new("for_steps").multiple(true).args(["faults", "repeat_for", "max_pause", "run", "step_time"]).conflicts_with_all(["power_cut", "verify"]),
    group = ArgGroup::new("for_new").multiple(true).args(["size", "encrypt", "power_cut"]).args(SettingFlags::IDS).conflicts_with("verify"),
    mut_arg("iops", |flag| flag.help("The most requests per second of the load, at least 100; 0 for no limit [default: 1000]")),
    mut_arg("guarded", |flag| flag.hide(true)),
    mut_arg("shared", |flag| flag.hide(true)),
)]
pub(crate) struct DrillArgs {
    /// Also cause faults, one at a time: with a program such as quoin-faults-ssh, by hand (`ask`), or in ./quoin-dev (`dev`)
    #[arg(long, value_name = "PROGRAM|ask|dev", value_parser = Source::parse)]
    faults: Option<Source>,
    /// The faults to cause: kill, freeze, cut, reboot [default: kill,freeze,cut; without cut in a dev cluster]
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = kind, requires = "faults")]
    kinds: Vec<Kind>,
    /// The only machines to hit, as `quoin status` names them [default: all]
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "hits")]
    machines: Vec<String>,
    /// Repeat the steps until this time has passed
    #[arg(long = "for", value_name = "DURATION")]
    repeat_for: Option<Period>,
    /// How long each fault lasts, and the step without one: 1s to 5m [default: 10s; 5s with `--faults dev`]
    #[arg(long, value_name = "DURATION", value_parser = step_time)]
    step_time: Option<Duration>,
    /// Fail if a request takes longer than this
    #[arg(long, value_name = "DURATION")]
    max_pause: Option<Period>,
    /// Your own load, for `sh -eu`, on a second volume. It gets $NBD_URI, and $DEVICE if this machine can attach a disk
    #[arg(long, value_name = "COMMAND", value_parser = command)]
    run: Option<String>,
    /// The size of that volume [default: 1GiB]
    #[arg(long, value_name = "SIZE", requires = "run")]
    run_size: Option<Size>,
    /// Write to every disk until you cut the power, and record what was flushed in FILE and FILE.*
    #[arg(long, value_name = "FILE")]
    power_cut: Option<PathBuf>,
    /// After the power cut, check that every flushed write is there
    #[arg(long, value_name = "FILE")]
    verify: Option<PathBuf>,
    /// Do not ask before causing faults
    #[arg(long)]
    yes: bool,
    /// The size of the checked volume: 4MiB to 1GiB [default: 256MiB]
    #[arg(long, value_parser = size_bytes)]
    size: Option<u64>,
    /// Encrypt it, with the key of this name at the gateways
    #[arg(long, value_name = "KEY")]
    encrypt: Option<KeyName>,
    #[command(flatten)]
    volume: SettingFlags,
    /// Instead of a cluster, check this empty export of any NBD server
    #[arg(long, hide = true, conflicts_with_all = ["faults", "repeat_for", "max_pause", "run", "machines"])]
    uri: Option<String>,
    #[command(flatten)]
    gateway: GatewayFlag,
    #[command(flatten)]
    client: ClientArgs,
}

fn kind(text: &str) -> Result<Kind, &'static str> {
    Kind::ALL.into_iter().find(|kind| kind.name() == text).ok_or("the kinds are kill, freeze, cut and reboot")
}

fn step_time(text: &str) -> Result<Duration, String> {
    let Period(time) = text.parse::<Period>().map_err(|error| error.to_string())?;
    let fits = (1..=300).contains(&time.as_secs()) && time.subsec_nanos() == 0;
    if fits { Ok(time) } else { Err("it must be whole seconds, from 1s to 5m".to_owned()) }
}

fn size_bytes(text: &str) -> Result<u64, String> {
    let Size(bytes) = text.parse::<Size>().map_err(|error| error.to_string())?;
    let fits = (4 * MIB..=1024 * MIB).contains(&bytes);
    if fits { Ok(bytes.next_multiple_of(MIB)) } else { Err("it must be from 4MiB to 1GiB".to_owned()) }
}

impl DrillArgs {
    fn size_bytes(&self) -> u64 {
        self.size.unwrap_or(256 * MIB)
    }

    fn settings(&self) -> Settings {
        let is_dev = self.faults == Some(Source::Dev);
        let is_wanted = |kind: &Kind| match kind {
            _ if !self.kinds.is_empty() => self.kinds.contains(kind),
            Kind::Kill | Kind::Freeze => self.faults.is_some(),
            Kind::Cut => self.faults.is_some() && !is_dev,
            Kind::Reboot => false,
        };
        Settings {
            kinds: Kind::ALL.into_iter().filter(is_wanted).collect(),
            machines: self.machines.clone(),
            is_by_hand: self.faults == Some(Source::Ask),
            // Few NBD clients connect again, but an attached disk does.
            spares_gateway: self.run.as_ref().is_some_and(|command| !command.contains("DEVICE")),
            host: quoin_service::host::name(),
            step_time: self.step_time.unwrap_or(Duration::from_secs(if is_dev { 5 } else { 10 })),
            repeat_for: self.repeat_for.map_or(Duration::ZERO, |period| period.0),
            pause_max: self.max_pause.map(|period| period.0),
        }
    }
}

pub(crate) async fn run(mut args: DrillArgs) -> Result<(), Failure> {
    // As a limit of the volume, it would delay requests, and that would count as a pause.
    let iops = args.volume.limits.iops.take().unwrap_or(IOPS_DEFAULT);
    if (1..IOPS_MIN).contains(&iops) {
        return Err(Failure::bad_usage(format!("--iops must be at least {IOPS_MIN}, or 0 for no limit")));
    }
    if args.volume.shared {
        return Err(Failure::bad_usage("a drill's volume cannot be shared").hint("leave out --shared"));
    }
    if args.volume.guarded {
        return Err(Failure::bad_usage("a drill's volume cannot be guarded").hint("leave out --guarded"));
    }
    if let Some(uri) = &args.uri {
        return any_server::run(&args, uri, iops.into()).await;
    }
    let client = &Client::new(&args.client)?;
    let gateway = &args.gateway.address()?;
    if let Some(file) = &args.verify {
        return verify::run(client, gateway, file).await;
    }
    let status = settled_status(client).await?;
    check_ready(&args, &status)?;
    volumes::check_admin(client).await?;
    let context = Context { client, gateway, args: &args, status, iops: iops.into(), id: load::new_id() };
    match &args.power_cut {
        Some(file) => power_cut::run(&context, file).await,
        None => session::run(&context).await,
    }
}

/// What a drill begins with.
struct Context<'a> {
    client: &'a Client,
    gateway: &'a str,
    args: &'a DrillArgs,
    status: v1::ClusterStatus,
    iops: u64,
    id: u64,
}

impl Context<'_> {
    /// The name of the drill's volume. Those of its other volumes begin with it.
    fn volume_name(&self) -> String {
        format!("drill-{:012x}", self.id >> 16)
    }
}

/// Waits while the cluster heals. A storage node that was just started needs a few heartbeats, and has to catch up.
async fn settled_status(client: &Client) -> Result<v1::ClusterStatus, Failure> {
    let (mut end, mut last, mut is_announced) = (Instant::now() + SETTLE_MAX, (0, 0), client.is_json());
    let mut bar = Progress::new(client.output, "{bar:30} {percent:>3} %, {elapsed}");
    wait_until(async || {
        let status = volumes::status(client).await?;
        let v1::Repairs { copies, done_bytes, total_bytes, .. } = status.repairs.clone().unwrap_or_default();
        let are_online = status.nodes.iter().all(|node| node.health() == v1::NodeHealth::Online);
        let is_settling = !status.healthy && are_online;
        if is_settling && copies > 0 && std::mem::replace(&mut last, (copies, done_bytes)) != last {
            end = Instant::now() + SETTLE_MAX;
            if !std::mem::replace(&mut is_announced, true) {
                eprintln!("waiting until the copies that are behind have caught up");
            }
            bar.show(done_bytes, total_bytes.max(1), String::new());
        }
        Ok((!is_settling || Instant::now() >= end).then_some(status))
    })
    .await
}

fn check_ready(args: &DrillArgs, status: &v1::ClusterStatus) -> Result<(), Failure> {
    if !status.healthy {
        let why = status.causes.first().map_or("", |cause| cause.text.as_str());
        return Err(Failure::unavailable(format!("a drill needs a healthy cluster: {why}"))
            .hint("`quoin status --wait` ends when it is healthy"));
    }
    let known: Vec<String> = status.machines.iter().map(|machine| machine.name.clone()).collect();
    match args.machines.iter().find(|name| !known.contains(name)) {
        Some(name) => Err(Failure::not_found(format!("there is no machine {name}"))
            .hint(format!("the machines are {}", list(&known)))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::cli::{Cli, Command};
    use clap::Parser;

    fn kinds(flags: &str) -> Option<Vec<&'static str>> {
        let cli = Cli::try_parse_from(["quoin", "drill"].into_iter().chain(flags.split_whitespace())).ok()?;
        let Command::Drill(args) = cli.command else { unreachable!() };
        Some(args.settings().kinds.iter().map(|kind| kind.name()).collect())
    }

    #[test]
    fn faults_are_only_caused_on_request() {
        assert!(kinds("--for 1h --copies 5 --iops 0").unwrap().is_empty());
        assert_eq!(kinds("--faults dev").unwrap(), ["kill", "freeze"]);
        assert_eq!(kinds("--faults ./mine").unwrap(), ["kill", "freeze", "cut"]);
        assert_eq!(kinds("--faults ask --kinds reboot,kill,kill").unwrap(), ["kill", "reboot"]);
    }

    #[test]
    fn flags_that_would_be_ignored_or_are_out_of_range_are_refused() {
        for flags in [
            "--kinds kill",
            "--machines host-1",
            "--faults=",
            "--run=",
            "--faults dev --power-cut f",
            "--power-cut f --verify f",
            "--verify f --copies 1",
            "--step-time 1500ms",
            "--size 1TiB",
        ] {
            assert_eq!(kinds(flags), None, "{flags}");
        }
    }
}
