//! The terms of a policy, as `quoin policy set` and the operator for Kubernetes take them.

use crate::failure::Failure;
use crate::units::duration::Period;
use clap::Args;
use quoin_cluster::policy::terms::{self, At};
use quoin_cluster::policy::{Policy, Sampling, WEEK_SECONDS};

const KEEP_HINT: &str = "write for example --keep last=24,daily=7; the rules are last, hourly, daily, weekly, monthly \
                         and yearly with a number, and within with a duration";

const SAMPLE_PER_MILLION: u32 = 50_000;

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// The policy's name, with which the names of its snapshots or backups begin
    name: String,
    /// How often to take a snapshot or make a backup, for example 15m or 1d
    #[arg(long, value_name = "DURATION")]
    every: Period,
    /// Which of them to keep: last=N, hourly=N, daily=N, weekly=N, monthly=N, yearly=N, within=DURATION
    #[arg(long, value_name = "RULE", value_delimiter = ',', required = true)]
    keep: Vec<String>,
    /// The time of a run in UTC, such as 02:00 or "sun 02:00" [default: the volumes are spread over the interval]
    #[arg(long, value_name = "TIME", value_parser = terms::read_at)]
    at: Option<At>,
    /// Also apply it to the volumes whose names begin like this, or with "" to all
    #[arg(long)]
    prefix: Option<String>,
    /// Take all its volumes at one instant
    #[arg(long)]
    group: bool,
    /// Make backups in this repository, instead of keeping snapshots
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    /// How often to read a sample of each volume's newest backup [default: missing objects are looked for daily]
    #[arg(long, value_name = "DURATION", requires = "repository")]
    check_every: Option<Period>,
    /// The size of that sample [default: 5%]
    #[arg(long, value_name = "PERCENT", requires = "check_every", value_parser = per_million)]
    check_sample: Option<u32>,
    /// How often each volume's newest backup must pass a drill, which `quoin backup drill --policy` makes
    #[arg(long, value_name = "DURATION", requires = "repository")]
    drill_every: Option<Period>,
    /// How old a new volume must be for its first backup [default: 1h, or the interval if that is shorter]
    #[arg(long, value_name = "DURATION", requires = "repository")]
    first_after: Option<Period>,
    /// Delete its backups of a volume this long after the volume was deleted [default: never]
    #[arg(long, value_name = "DURATION", requires = "repository")]
    keep_deleted: Option<Period>,
}

pub(crate) fn per_million(text: &str) -> Result<u32, &'static str> {
    let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0..=100.0).contains(percent));
    percent.map(|percent| (percent * 10_000.0).ceil() as u32).ok_or("write it like 5%, from 0% to 100%")
}

/// The managers check the rest.
pub(crate) fn read(args: SetArgs) -> Result<Policy, Failure> {
    let every_seconds = args.every.0.as_secs();
    if args.at.is_some_and(|at| at.has_weekday) && !every_seconds.is_multiple_of(WEEK_SECONDS) {
        return Err(Failure::bad_usage("a weekday needs an interval of whole weeks")
            .hint("write --every 1w, or give --at only a time of day"));
    }
    Ok(Policy {
        name: args.name,
        every_seconds,
        at_seconds: args.at.map(|at| at.seconds),
        keep: terms::read_keep(&args.keep).map_err(|why| Failure::bad_usage(why).hint(KEEP_HINT))?,
        // That is how `quoin policy list` shows it.
        prefix: args.prefix.map(|prefix| prefix.strip_suffix('*').unwrap_or(&prefix).to_owned()),
        group: args.group,
        created_unix_ms: 0,
        repository: args.repository,
        check: args.check_every.map(|every| Sampling {
            every_seconds: every.0.as_secs(),
            per_million: args.check_sample.unwrap_or(SAMPLE_PER_MILLION),
        }),
        drill_every_seconds: args.drill_every.map(|every| every.0.as_secs()),
        first_after_seconds: args.first_after.map(|wait| wait.0.as_secs()),
        keep_deleted_seconds: args.keep_deleted.map(|time| time.0.as_secs()),
    })
}
