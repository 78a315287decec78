//! Policies as the chart's values declare them: the flags of `quoin policy set`, in JSON. Unlike that command, they replace
//! all of a policy's settings.

use super::policy::Terms;
use clap::{Args, Command, FromArgMatches};
use quoin_cluster::policy::Policy;
use serde_json::Value;
use std::collections::BTreeMap;

/// Reads an object such as `{"nightly": {"every": "24h", "keep": "daily=14", "checkEvery": "7d"}}`.
pub(crate) fn read(text: &str) -> Result<Vec<Policy>, String> {
    let all: BTreeMap<String, BTreeMap<String, Value>> =
        serde_json::from_str(text).map_err(|error| error.to_string())?;
    all.iter()
        .map(|(name, terms)| policy(name, terms).map_err(|why| format!("in policy {name}, {why}")))
        .collect()
}

/// `check-every` for `checkEvery`.
fn flag_of(key: &str) -> String {
    let with_dash =
        |letter: char| [letter.is_ascii_uppercase().then_some('-'), Some(letter.to_ascii_lowercase())];
    key.chars().flat_map(with_dash).flatten().collect()
}

fn policy(name: &str, terms: &BTreeMap<String, Value>) -> Result<Policy, String> {
    let flags = terms.iter().filter_map(|(key, value)| {
        let flag = flag_of(key);
        match value {
            Value::Null | Value::Bool(false) => None,
            Value::Bool(true) => Some(format!("--{flag}")),
            Value::String(text) => Some(format!("--{flag}={text}")),
            other => Some(format!("--{flag}={other}")),
        }
    });
    let command = Terms::augment_args(Command::new("policy")).no_binary_name(true);
    let matches = command.try_get_matches_from(flags.chain(["--".to_owned(), name.to_owned()]));
    let args = matches.and_then(|matches| Terms::from_arg_matches(&matches)).map_err(|error| {
        let text = error.to_string();
        let cause = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
        cause.split_whitespace().collect::<Vec<_>>().join(" ")
    })?;
    let policy = args.over(None).map_err(|failure| failure.message)?;
    policy.check().map_err(|refusal| refusal.to_string())?;
    Ok(policy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_cluster::policy::terms::summary;

    #[test]
    fn the_terms_are_those_of_the_command_and_are_checked_like_them() {
        let text = r#"{"a": {"every": "1h", "keep": 3, "group": false, "prefix": ""}, "b": {"every": "24h", "at": "02:00",
            "keep": "daily=14", "group": true, "repository": "offsite", "checkEvery": "7d", "checkSample": "0.5%",
            "drillEvery": "30d", "firstAfter": "2h", "keepDeleted": "2w"}}"#;
        let summaries: Vec<_> = read(text).unwrap().iter().map(summary).collect();
        assert_eq!(summaries[0], "every 1h, keeping last=3, for the volumes *");
        assert_eq!(
            summaries[1],
            "every 1d at 02:00 UTC, as a group, to repository offsite, keeping daily=14 until 14d after a volume's \
             deletion, checking 0.5% every 7d, with a drill every 30d, backing up new volumes after 2h"
        );
        for (terms, words) in [
            (r#""every": "1h""#, "--keep"),
            (r#""every": "1s", "keep": 1"#, "cannot run every 1 s"),
            (r#""every": "1h", "keep": 1, "checkEvery": "1d""#, "--repository"),
            (r#""every": "1h", "keep": 1, "repository": "r", "keepDeleted": "0s""#, "at least a minute"),
            (r#""every": "1h", "keep": 1, "colour": "red""#, "--colour"),
        ] {
            let why = read(&format!(r#"{{"a": {{{terms}}}}}"#)).unwrap_err();
            assert!(why.starts_with("in policy a, ") && why.contains(words), "{why}");
        }
    }
}
