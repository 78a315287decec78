//! The options of the roles.
//!
//! Each option is declared once, in an [`options!`] block: its key in TOML, which also gives the flag (`data_dir`,
//! `--data-dir`), its `QUOIN_…` variable, its type, its default and its help. A flag overrides a variable, a variable
//! the file, and the file the default.

pub(crate) mod attach_daemon;
pub(crate) mod csi_controller;
pub(crate) mod csi_node;
mod declared_policies;
pub(crate) mod file;
pub(crate) mod gateway;
pub(crate) mod harmless;
pub(crate) mod manager;
pub(crate) mod membership;
pub(crate) mod mover;
pub(crate) mod operator;
pub(crate) mod policy;
pub(crate) mod setting;
pub(crate) mod storage_node;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod value;

use crate::failure::Failure;
use crate::units::duration::Period;
use clap::ArgMatches;
use clap::parser::ValueSource;
use serde::de::DeserializeOwned;
use setting::{Setting, Source, Text};
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;
use value::LogFilter;

/// Declares a role's options: a struct for clap and serde (`$raw`), and one with all layers merged (`$merged`).
macro_rules! options {
    ($raw:ident, $merged:ident {
        $($(#[doc = $doc:literal])+ $key:ident: $kind:ty = $variable:literal, $value:literal $(, default $default:literal)?;)+
    }) => {
        /// The options as given on the command line or in a file.
        #[derive(Clone, Debug, Default, clap::Args, serde::Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub(crate) struct $raw {
            $(
                #[arg(
                    long,
                    env = $variable,
                    hide_env_values = true,
                    value_name = $value,
                    help = concat!($($doc),+ $(, " [default: ", $default, "]")?).trim_start()
                )]
                $key: Option<$crate::options::setting::Text>,
            )+
        }

        /// The options with all layers merged.
        #[derive(Debug)]
        pub(crate) struct $merged {
            $($(#[doc = $doc])+ pub(crate) $key: $crate::options::setting::Setting<$kind>,)+
        }

        /// All options that have a value, as a configuration file that says where each value comes from.
        impl std::fmt::Display for $merged {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                $(f.write_str(&self.$key.to_toml())?;)+
                Ok(())
            }
        }

        impl $crate::options::Options for $raw {
            type Merged = $merged;

            fn merge(self, matches: &clap::ArgMatches, file: Option<(Self, std::path::PathBuf)>) -> $merged {
                let (file, path) = file.unwrap_or_default();
                $merged {
                    $($key: $crate::options::setting::Setting::of($crate::options::setting::Layers {
                        key: stringify!($key),
                        variable: $variable,
                        given: $crate::options::given(matches, stringify!($key), $variable, self.$key),
                        file: file.$key.map(|text| (text, $crate::options::setting::Source::File(path.clone()))),
                        default: None $(.or(Some($default)))?,
                    }),)+
                }
            }
        }
    };
}
pub(crate) use options;

/// A role's options as given, ready to be merged.
pub(crate) trait Options: DeserializeOwned {
    /// The options with all layers merged.
    type Merged: Settings;

    /// Merges the options from clap with those from the file.
    fn merge(self, matches: &ArgMatches, file: Option<(Self, PathBuf)>) -> Self::Merged;
}

/// A role's options with all layers merged. Their text is a configuration file.
pub(crate) trait Settings: Display {
    /// What the role is started with.
    type Config;

    /// A table in the role's file that somebody else reads, and that may tempt people to put secrets into the file.
    const OTHER_TABLE: Option<&'static str> = None;

    /// The role's configuration and logging. Names the option whose value is bad.
    fn resolve(&self) -> Result<(Self::Config, Logging), Failure>;
}

#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct CheckArgs {
    /// Check the settings and the files and ports that they name, without starting or changing anything
    #[arg(long)]
    pub(crate) check_config: bool,
    /// With --check-config, leave out the files and ports, because the settings are for another machine
    #[arg(long, env = "QUOIN_SETTINGS_ONLY", requires = "check_config")]
    pub(crate) settings_only: bool,
}

/// A role's command line: its options, and the file with the others.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RoleArgs<O: clap::Args> {
    /// The configuration file (TOML). Flags and QUOIN_… variables override it
    #[arg(long, env = "QUOIN_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) check: CheckArgs,
    #[command(flatten)]
    options: O,
}

impl<O: Options + clap::Args> RoleArgs<O> {
    /// Reads the file, if there is one, and merges the options. `matches` are those of the role's subcommand.
    pub(crate) fn load(self, matches: &ArgMatches) -> Result<O::Merged, Failure> {
        let file = match self.config {
            Some(path) => Some((file::read_except(&path, O::Merged::OTHER_TABLE)?, path)),
            None => None,
        };
        Ok(self.options.merge(matches, file))
    }
}

/// How a role logs.
#[derive(Debug)]
pub(crate) struct Logging {
    pub(crate) filter: Option<String>,
    pub(crate) format: quoin_service::logging::LogFormat,
    /// Logged first: settings that are valid, but probably not what their author wants.
    pub(crate) warnings: Vec<String>,
}

impl Logging {
    fn of(
        filter: &Setting<LogFilter>,
        format: &Setting<quoin_service::logging::LogFormat>,
    ) -> Result<Self, Failure> {
        Ok(Self {
            filter: filter.optional()?.map(|filter| filter.0),
            format: format.get()?,
            warnings: Vec::new(),
        })
    }

    fn with_warnings(self, warnings: impl IntoIterator<Item = Option<String>>) -> Self {
        Self { warnings: warnings.into_iter().flatten().collect(), ..self }
    }
}

pub(crate) const BUSY_POLL_MAX: Duration = Duration::from_millis(10);
pub(crate) const BUSY_POLL_RULE: &str = "at most 10ms, or 0s to turn it off";

/// How long the thread of a gateway, a storage node or an attached disk polls for work.
fn busy_poll(setting: &Setting<Period>) -> Result<Duration, Failure> {
    let is_good = |period: &Period| period.0 <= BUSY_POLL_MAX;
    Ok(setting.get_if(is_good, BUSY_POLL_RULE)?.0)
}

fn shutdown_wait(setting: &Setting<Period>) -> Result<Duration, Failure> {
    Ok(setting.get_if(|period| period.0 <= Duration::from_secs(3600), "at most 1h")?.0)
}

/// What clap found for an option, and whether it came from the command line or the environment.
fn given(
    matches: &ArgMatches,
    key: &str,
    variable: &'static str,
    text: Option<Text>,
) -> Option<(Text, Source)> {
    let source = match matches.value_source(key) {
        Some(ValueSource::EnvVariable) => Source::Variable(variable),
        _ => Source::Flag(format!("--{}", key.replace('_', "-"))),
    };
    text.map(|text| (text, source))
}
