//! Labels on the command line.

use crate::failure::Failure;
use std::collections::BTreeMap;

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::placement;
    use quoin_cluster::labels::Selector;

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
