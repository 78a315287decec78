//! Labels on the command line.

use crate::failure::Failure;
use quoin_cluster::rules;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// Reads labels that are written as `KEY=VALUE`. The managers check their characters.
pub(super) fn parse(words: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let mut labels = BTreeMap::new();
    for word in words {
        let refused = |why| {
            Failure::bad_usage(format!("the label `{}` {why}", word.escape_debug()))
                .hint("write each key once, as in ssd=true")
        };
        let (key, value) = word.split_once('=').ok_or_else(|| refused("has no value"))?;
        if labels.insert(key.trim().to_owned(), value.trim().to_owned()).is_some() {
            return Err(refused("repeats a key"));
        }
    }
    Ok(labels)
}

/// `KEY=VALUE`, or `KEY` for any value.
#[derive(Clone, Debug)]
pub(super) struct Selector {
    key: String,
    value: Option<String>,
}

impl Selector {
    pub(super) fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        labels.get(&self.key).is_some_and(|found| self.value.as_ref().is_none_or(|value| value == found))
    }
}

impl FromStr for Selector {
    type Err = String;

    /// Refuses what no label can match, so that `a!=b` is not answered with an empty list.
    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
        let (key, value) = (key.trim().to_owned(), value.map(|value| value.trim().to_owned()));
        let label = (key.clone(), value.as_ref().unwrap_or(&key).clone());
        rules::check_labels(&[label].into()).map_err(|refusal| refusal.hint().to_owned())?;
        Ok(Self { key, value })
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.key)?;
        self.value.iter().try_for_each(|value| write!(f, "={value}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::placement;

    #[test]
    fn a_selector_matches_a_key_and_optionally_its_value() {
        let labels = parse(&["team=search".to_owned()]).unwrap();
        let matches = |text: &str| text.parse::<Selector>().map(|selector| selector.matches(&labels));
        for (text, expected) in
            [("team", true), ("team = search", true), ("team=sea", false), ("search", false)]
        {
            assert_eq!(matches(text), Ok(expected), "{text}");
        }
        for text in ["", "team=", "=search", "team!=search", "team==search", "!team"] {
            assert!(matches(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_label_has_a_value_and_comes_once() {
        let read =
            |words: [&str; 2]| parse(&words.map(str::to_owned)).map(|labels| placement::labels(&labels));
        assert_eq!(read(["ssd=true", " rack = 7"]).unwrap(), "rack=7,ssd=true");
        assert!(read(["ssd=true", "rack"]).unwrap_err().message.contains("has no value"));
        assert!(read(["ssd=true", "ssd=false"]).unwrap_err().message.contains("repeats a key"));
    }
}
