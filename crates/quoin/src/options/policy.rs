//! The terms of a policy, as `quoin policy set` and the operator for Kubernetes take them.

use crate::failure::Failure;
use crate::units::duration::Period;
use clap::{Args, ValueEnum};
use quoin_cluster::policy::terms::{self, At};
use quoin_cluster::policy::{Policy, Sampling, WEEK_SECONDS};

const KEEP_HINT: &str = "write for example --keep last=24,daily=7; the rules are last, hourly, daily, weekly, monthly \
                         and yearly with a number, and within with a duration";

const SAMPLE_PER_MILLION: u32 = 50_000;

#[derive(Debug, Args)]
pub(crate) struct Terms {
    /// The policy's name, with which the names of its snapshots or backups begin
    pub(crate) name: String,
    /// How often to take a snapshot or make a backup, for example 15m or 1d
    #[arg(long, value_name = "DURATION")]
    every: Option<Period>,
    /// Which of them to keep: last=N, hourly=N, daily=N, weekly=N, monthly=N, yearly=N, within=DURATION
    #[arg(long, value_name = "RULE", value_delimiter = ',')]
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
    #[arg(long, value_name = "DURATION")]
    check_every: Option<Period>,
    /// The size of that sample [default: 5%]
    #[arg(long, value_name = "PERCENT", value_parser = per_million)]
    check_sample: Option<u32>,
    /// How often each volume's newest backup must pass a drill, which `quoin backup drill --policy` makes
    #[arg(long, value_name = "DURATION")]
    drill_every: Option<Period>,
    /// How old a new volume must be for its first backup [default: 1h, or the interval if that is shorter]
    #[arg(long, value_name = "DURATION")]
    first_after: Option<Period>,
    /// Delete its backups of a volume this long after the volume was deleted [default: never]
    #[arg(long, value_name = "DURATION")]
    keep_deleted: Option<Period>,
}

/// What a policy can do without.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Setting {
    At,
    Prefix,
    Group,
    Repository,
    CheckEvery,
    DrillEvery,
    FirstAfter,
    KeepDeleted,
}

impl Setting {
    /// Those that only apply to backups go with the repository.
    pub(crate) fn remove_from(self, policy: &mut Policy) {
        match self {
            Self::At => policy.at_seconds = None,
            Self::Prefix => policy.prefix = None,
            Self::Group => policy.group = false,
            Self::CheckEvery => policy.check = None,
            Self::DrillEvery => policy.drill_every_seconds = None,
            Self::FirstAfter => policy.first_after_seconds = None,
            Self::KeepDeleted => policy.keep_deleted_seconds = None,
            Self::Repository => {
                policy.repository = None;
                let of_backups = [Self::CheckEvery, Self::DrillEvery, Self::FirstAfter, Self::KeepDeleted];
                of_backups.into_iter().for_each(|setting| setting.remove_from(policy));
            }
        }
    }
}

pub(crate) fn per_million(text: &str) -> Result<u32, &'static str> {
    let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0..=100.0).contains(percent));
    percent.map(|percent| (percent * 10_000.0).ceil() as u32).ok_or("write it like 5%, from 0% to 100%")
}

impl Terms {
    /// Whether a flag gives this setting a value.
    pub(crate) fn has(&self, setting: Setting) -> bool {
        match setting {
            Setting::At => self.at.is_some(),
            Setting::Prefix => self.prefix.is_some(),
            Setting::Group => self.group,
            Setting::Repository => self.repository.is_some(),
            Setting::CheckEvery => self.check_every.is_some(),
            Setting::DrillEvery => self.drill_every.is_some(),
            Setting::FirstAfter => self.first_after.is_some(),
            Setting::KeepDeleted => self.keep_deleted.is_some(),
        }
    }

    /// The policy with these terms, and otherwise those of `base`. The managers check the rest.
    pub(crate) fn over(self, base: Option<Policy>) -> Result<Policy, Failure> {
        if base.is_none() && (self.every.is_none() || self.keep.is_empty()) {
            return Err(Failure::bad_usage("a new policy needs --every and --keep").hint(
                "write for example --every 1h --keep last=24; `quoin policy list` shows those that exist",
            ));
        }
        let base = base.unwrap_or_default();
        self.check_needs(&base)?;
        let seconds = |period: Option<Period>| period.map(|period| period.0.as_secs());
        let every_seconds = seconds(self.every).unwrap_or(base.every_seconds);
        if self.at.is_some_and(|at| at.has_weekday) && !every_seconds.is_multiple_of(WEEK_SECONDS) {
            return Err(Failure::bad_usage("a weekday needs an interval of whole weeks")
                .hint("write --every 1w, or give --at only a time of day"));
        }
        let keep = match self.keep.as_slice() {
            [] => base.keep,
            rules => terms::read_keep(rules).map_err(|why| Failure::bad_usage(why).hint(KEEP_HINT))?,
        };
        // That is how `quoin policy list` shows it.
        let prefix = self.prefix.map(|prefix| prefix.strip_suffix('*').unwrap_or(&prefix).to_owned());
        let per_million = self.check_sample.or(base.check.map(|check| check.per_million));
        let check_every = seconds(self.check_every).or(base.check.map(|check| check.every_seconds));
        Ok(Policy {
            name: self.name,
            every_seconds,
            at_seconds: self.at.map(|at| at.seconds).or(base.at_seconds),
            keep,
            prefix: prefix.or(base.prefix),
            group: self.group || base.group,
            created_unix_ms: 0,
            repository: self.repository.or(base.repository),
            check: check_every.map(|every_seconds| Sampling {
                every_seconds,
                per_million: per_million.unwrap_or(SAMPLE_PER_MILLION),
            }),
            drill_every_seconds: seconds(self.drill_every).or(base.drill_every_seconds),
            first_after_seconds: seconds(self.first_after).or(base.first_after_seconds),
            keep_deleted_seconds: seconds(self.keep_deleted).or(base.keep_deleted_seconds),
        })
    }

    fn check_needs(&self, base: &Policy) -> Result<(), Failure> {
        let of_backups = [
            ("--check-every", self.check_every),
            ("--drill-every", self.drill_every),
            ("--first-after", self.first_after),
            ("--keep-deleted", self.keep_deleted),
        ];
        let has_repository = self.repository.is_some() || base.repository.is_some();
        if let Some((flag, _)) = of_backups.iter().find(|(_, value)| value.is_some() && !has_repository) {
            return Err(Failure::bad_usage(format!("{flag} needs --repository")));
        }
        if self.check_sample.is_some() && self.check_every.is_none() && base.check.is_none() {
            return Err(Failure::bad_usage("--check-sample needs --check-every"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches};

    fn set(flags: &str, base: Option<&Policy>) -> Result<Policy, String> {
        let matches =
            Terms::augment_args(Command::new("set")).get_matches_from(format!("set p {flags}").split(' '));
        Terms::from_arg_matches(&matches).unwrap().over(base.cloned()).map_err(|failure| failure.message)
    }

    #[test]
    fn flags_that_are_left_out_keep_their_values() {
        let all = "--every 1d --at 02:00 --prefix team/ --group --repository offsite --check-every 7d --drill-every 7d \
                   --first-after 0s --keep-deleted 30d";
        let base = set(&format!("{all} --keep 14 --check-sample 1%"), None).unwrap();
        assert_eq!(set("--keep 30", Some(&base)), set(&format!("{all} --keep 30 --check-sample 1%"), None));
        assert_eq!(
            set("--check-sample 2%", Some(&base)),
            set(&format!("{all} --keep 14 --check-sample 2%"), None)
        );
        assert_eq!(set("--check-every 7d", Some(&base)).as_ref(), Ok(&base));
        assert_eq!(set("--keep 30", None).unwrap_err(), "a new policy needs --every and --keep");

        let mut bare = base;
        for setting in [Setting::At, Setting::Prefix, Setting::Group, Setting::Repository] {
            setting.remove_from(&mut bare);
        }
        assert_eq!(set("--every 1d --keep 14", None).as_ref(), Ok(&bare));
        assert_eq!(set("--drill-every 7d", Some(&bare)).unwrap_err(), "--drill-every needs --repository");
    }
}
