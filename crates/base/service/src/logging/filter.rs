//! Reads log filters such as `info,quoin_store=debug`.
//!
//! `tracing` takes any word that it does not know for the name of a module, and logs nothing about modules that a
//! filter does not name. A misspelt level would therefore turn logging off.

use super::{FILTER_DEFAULT, LoggingError};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// What other programs call the levels.
const SYNONYMS: [(&str, &[&str]); 4] = [
    ("off", &["none"]),
    ("error", &["err", "errors", "crit", "critical", "fatal"]),
    ("warn", &["warning", "warnings"]),
    ("info", &["information", "informational", "notice"]),
];

/// A filter in `tracing`'s own syntax.
pub(super) struct Filter {
    text: String,
    /// A word in the place of the level that is not a level.
    pub(super) unknown_level: Option<String>,
}

impl Filter {
    /// What the filter does not name is logged at the default level.
    pub(super) fn new(text: &str) -> Self {
        let (mut general, mut specific, mut unknown) = (None, Vec::new(), None);
        for directive in text.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
            match (level(directive), directive.rsplit_once('=')) {
                (Some(level), _) => general = Some(level),
                (None, Some((module, word))) => {
                    let word = word.trim();
                    specific.push(format!(
                        "{}={}",
                        module_path(module),
                        level(word).as_deref().unwrap_or(word)
                    ));
                }
                (None, None) => {
                    let is_module =
                        directive.starts_with("quoin") || directive.contains("::") || directive.contains('[');
                    unknown = unknown.or((!is_module).then(|| directive.to_owned()));
                    specific.push(module_path(directive));
                }
            }
            // `debug quoin=trace` must not pass for the name of a module either.
            if directive.split('=').next().is_some_and(|module| module.trim().contains([' ', ';'])) {
                unknown = unknown.or(Some(directive.to_owned()));
            }
        }
        let unknown_level = unknown.filter(|_| general.is_none());
        specific.insert(0, general.unwrap_or_else(|| FILTER_DEFAULT.to_owned()));
        Self { text: specific.join(","), unknown_level }
    }

    /// The filter for `tracing`. Errors name it as it was `given`.
    pub(super) fn parse(&self, given: &str) -> Result<EnvFilter, LoggingError> {
        let parsed = EnvFilter::builder().parse(&self.text);
        parsed.map_err(|error| LoggingError::Filter { filter: given.to_owned(), reason: error.to_string() })
    }
}

fn level(word: &str) -> Option<String> {
    let word = word.to_ascii_lowercase();
    let synonym = SYNONYMS.iter().find(|(_, others)| others.contains(&word.as_str()));
    synonym
        .map(|(level, _)| (*level).to_owned())
        .or_else(|| word.parse::<LevelFilter>().is_ok().then_some(word))
}

/// Crates have `-` in their names, but `_` in the paths of their modules.
fn module_path(module: &str) -> String {
    let module = module.trim();
    if module.contains('[') { module.to_owned() } else { module.replace('-', "_") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_means_what_it_says() {
        for (given, meant) in [
            ("warning", "warn"),
            ("WARN", "warn"),
            ("off", "off"),
            ("", "info"),
            ("quoin_store=debug", "info,quoin_store=debug"),
            ("quoin-store = Warning , error", "error,quoin_store=warn"),
            ("quoin_store", "info,quoin_store"),
            ("warn,h2", "warn,h2"),
        ] {
            let filter = Filter::new(given);
            assert_eq!((filter.text.as_str(), filter.unknown_level.as_deref()), (meant, None), "{given}");
            filter.parse(given).unwrap();
        }
    }

    #[test]
    fn a_misspelt_level_does_not_turn_logging_off() {
        for given in ["wraning", "verbose,quoin_store=debug", "true", "debug quoin_store=trace"] {
            let filter = Filter::new(given);
            assert!(filter.unknown_level.is_some() && filter.text.starts_with("info,"), "{given}");
        }
    }
}
