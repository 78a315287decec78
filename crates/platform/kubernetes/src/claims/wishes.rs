//! What the labels and annotations of a claim and its class ask for. People write them, so the usual spellings of a
//! value are accepted, and everything else is answered with what to write.

use super::growth::{Rule, Step};
use crate::quantity;
use kube::api::ObjectMeta;
use quoin_cluster::policy;
use std::collections::{BTreeMap, BTreeSet};

/// What the keys begin with that name a policy.
pub(super) const POLICY_PREFIX: &str = "policy.csi.quoin.io/";
pub(super) const GROW_TO: &str = "csi.quoin.io/grow-to";
const GROW_AT: &str = "csi.quoin.io/grow-at";
const GROW_BY: &str = "csi.quoin.io/grow-by";

const AT_PERCENT_DEFAULT: u64 = 80;
const BY_DEFAULT: Step = Step::Percent(20);
/// A smaller size lacks its unit.
const BYTES_MIN: u64 = 1 << 20;

/// Whether each policy is to apply. `None` if that cannot be told, and the volume stays as it is.
pub(super) type Policies = BTreeMap<String, Option<bool>>;

#[derive(PartialEq, Default, Debug)]
pub(super) struct Wishes {
    pub(super) policies: Policies,
    pub(super) growth: Option<Rule>,
    /// What is wrong, and what to write instead.
    pub(super) mistakes: Vec<String>,
}

/// The labels and annotations of a claim, which come first, and of its class.
struct Sources<'a> {
    objects: [Option<&'a ObjectMeta>; 2],
    mistakes: Vec<String>,
}

/// Whether a key was found, and understood.
enum Found<T> {
    Absent,
    Wrong,
    Value(T),
}

/// `is_filesystem` is false for claims that cannot grow, which then ignore what their class says about that.
pub(super) fn read(claim: &ObjectMeta, class: Option<&ObjectMeta>, is_filesystem: bool) -> Wishes {
    let mut sources = Sources { objects: [Some(claim), class], mistakes: Vec::new() };
    let keys: BTreeSet<&str> =
        sources.objects.into_iter().flatten().flat_map(entries).map(|(key, _)| key).collect();
    sources.mistakes.extend(keys.iter().filter_map(|key| misspelt(key)));
    let names = keys.iter().filter_map(|key| Some((*key, key.strip_prefix(POLICY_PREFIX)?)));
    let policies = names.filter_map(|(key, name)| sources.policy(key, name)).collect();
    let has = |key| entries(claim).any(|(known, _)| known == key);
    let growth = if is_filesystem { sources.growth(has(GROW_AT) || has(GROW_BY)) } else { None };
    if !is_filesystem && entries(claim).any(|(key, value)| key == GROW_TO && !is_off(value)) {
        let why = "only claims with a filesystem grow by themselves, because nobody knows how full a block device is";
        sources.mistakes.push(format!("{GROW_TO} has no effect: {why}. Remove it"));
    }
    Wishes { policies, growth, mistakes: sources.mistakes }
}

impl Sources<'_> {
    fn policy(&mut self, key: &str, name: &str) -> Option<(String, Option<bool>)> {
        if let Err(refusal) = policy::check_name(name) {
            self.mistakes.push(format!("{key} names no policy: {}", refusal.hint()));
            return None;
        }
        match self.get(key, switch, "\"true\" or \"false\"") {
            Found::Value(is_on) => Some((name.to_owned(), Some(is_on))),
            Found::Absent | Found::Wrong => Some((name.to_owned(), None)),
        }
    }

    /// A class may set the other two for those of its claims that name a maximum, so only a claim `needs_maximum`.
    fn growth(&mut self, needs_maximum: bool) -> Option<Rule> {
        let maximum = |text: &str| if is_off(text) { Some(None) } else { size(text).map(Some) };
        let to = self.get(GROW_TO, maximum, "the largest size, such as 500Gi, or \"off\"");
        match to {
            Found::Absent if needs_maximum => {
                let advice = format!("add {GROW_TO} with the largest size, such as 500Gi");
                self.mistakes.push(format!("The claim does not grow without a maximum: {advice}"));
            }
            Found::Absent | Found::Value(None) => return None,
            Found::Wrong | Found::Value(Some(_)) => {}
        }
        let threshold = |text: &str| percent(text).filter(|percent| (10..=99).contains(percent));
        let at = self.get(GROW_AT, threshold, "how full the filesystem may get, from 10% to 99%");
        let by = self.get(GROW_BY, step, "a share of the size, such as 20%, or a size, such as 10Gi");
        // Growth cannot be undone, so no default stands in for a value that is wrong.
        Some(Rule { to_bytes: to.or(None)??, at_percent: at.or(AT_PERCENT_DEFAULT)?, by: by.or(BY_DEFAULT)? })
    }

    fn get<T: PartialEq>(&mut self, key: &str, read: impl Fn(&str) -> Option<T>, advice: &str) -> Found<T> {
        for (object, whose) in self.objects.into_iter().zip(["", " of the StorageClass"]) {
            let texts = object.into_iter().flat_map(entries).filter(|(known, _)| *known == key);
            let mut values: Vec<_> = texts.map(|(_, text)| read(text).ok_or(text)).collect();
            values.dedup();
            let mistake = match values.pop() {
                None => continue,
                Some(_) if !values.is_empty() => {
                    format!("The label and the annotation {key}{whose} differ: remove one of them")
                }
                Some(Ok(value)) => return Found::Value(value),
                Some(Err(text)) => format!("{key}{whose} cannot be \"{text:.40}\": write {advice}"),
            };
            self.mistakes.push(mistake);
            return Found::Wrong;
        }
        Found::Absent
    }
}

impl<T> Found<T> {
    fn or(self, default: T) -> Option<T> {
        match self {
            Self::Absent => Some(default),
            Self::Wrong => None,
            Self::Value(value) => Some(value),
        }
    }
}

/// Labels and annotations. Quotes that a template has left in a value are dropped.
fn entries(object: &ObjectMeta) -> impl Iterator<Item = (&str, &str)> {
    let all = object.labels.iter().chain(&object.annotations).flatten();
    all.map(|(key, value)| (key.as_str(), value.trim().trim_matches(['"', '\''])))
}

/// What to write instead of a key that is meant for Quoin, but is none of its own.
fn misspelt(key: &str) -> Option<String> {
    let lower = key.to_ascii_lowercase();
    let (domain, name) = lower.split_once('/').unwrap_or((&lower, &lower));
    if !domain.contains("quoin")
        || key.starts_with(POLICY_PREFIX)
        || [GROW_TO, GROW_AT, GROW_BY].contains(&key)
    {
        return None;
    }
    if domain.contains("polic") || name.contains("polic") {
        return Some(format!(
            "{key} has no effect: write {POLICY_PREFIX}NAME: \"true\", with the policy's name"
        ));
    }
    lower.contains("grow").then(|| format!("{key} has no effect: write {GROW_TO}, {GROW_AT} or {GROW_BY}"))
}

/// A key without a value says yes.
fn switch(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "" | "true" | "yes" | "y" | "on" | "enabled" | "enable" | "1" => Some(true),
        "false" | "no" | "n" | "off" | "disabled" | "disable" | "none" | "never" | "0" => Some(false),
        _ => None,
    }
}

fn is_off(text: &str) -> bool {
    switch(text) == Some(false)
}

fn size(text: &str) -> Option<u64> {
    quantity::written_bytes(text).filter(|bytes| *bytes >= BYTES_MIN)
}

/// `80%`, `80` or `0.8`. A bare `1` or `1.5` might be a factor, and is refused.
fn percent(text: &str) -> Option<u64> {
    let (number, has_sign) = text.strip_suffix('%').map_or((text, false), |number| (number.trim_end(), true));
    let percent = match number.parse::<f64>().ok()? {
        number if has_sign => number,
        share if share < 1.0 => share * 100.0,
        number if number >= 5.0 => number,
        _ => return None,
    };
    (1.0..=1000.0).contains(&percent).then(|| percent.round() as u64)
}

fn step(text: &str) -> Option<Step> {
    let text = text.strip_prefix('+').unwrap_or(text);
    percent(text).map(Step::Percent).or_else(|| size(text).map(Step::Bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOURLY: &str = "policy.csi.quoin.io/hourly";

    fn annotated(pairs: &[(&str, &str)]) -> ObjectMeta {
        let annotations = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        ObjectMeta { annotations: Some(annotations.collect()), ..ObjectMeta::default() }
    }

    fn of(claim: &[(&str, &str)], class: &[(&str, &str)]) -> Wishes {
        read(&annotated(claim), Some(&annotated(class)), true)
    }

    #[test]
    fn the_usual_spellings_are_understood() {
        for (at, by, expected) in [
            ("85%", "25%", Step::Percent(25)),
            (" 85 % ", "+25", Step::Percent(25)),
            ("0.85", "0.25", Step::Percent(25)),
            ("\"85\"", "10 GiB", Step::Bytes(10 << 30)),
        ] {
            let growth = Some(Rule { to_bytes: 1 << 40, at_percent: 85, by: expected });
            let wishes = of(&[(GROW_TO, "1Ti"), (GROW_AT, at), (GROW_BY, by)], &[]);
            assert_eq!(wishes, Wishes { growth, ..Wishes::default() });
        }
        for (text, is_on) in [("True", true), ("enabled", true), ("", true), ("no", false), ("0", false)] {
            assert_eq!(of(&[(HOURLY, text)], &[]).policies["hourly"], Some(is_on));
        }
    }

    #[test]
    fn a_claim_overrides_its_class_key_by_key() {
        let class = [(GROW_TO, "1Ti"), (GROW_AT, "70%"), (HOURLY, "true")];
        let wishes = of(&[(GROW_TO, "2Ti"), (HOURLY, "false")], &class);
        assert_eq!(wishes.growth, Some(Rule { to_bytes: 2 << 40, at_percent: 70, by: BY_DEFAULT }));
        assert_eq!(wishes.policies["hourly"], Some(false));
        assert_eq!(of(&[(GROW_TO, "off")], &class[..2]), Wishes::default());
        assert_eq!(of(&[], &class[1..2]), Wishes::default());
        assert_eq!(read(&annotated(&[]), Some(&annotated(&class[..2])), false), Wishes::default());
    }

    #[test]
    fn a_mistake_turns_nothing_on_and_is_answered_with_what_to_write() {
        let to = (GROW_TO, "1Ti");
        for (claim, advice) in [
            (&[(GROW_TO, "500")][..], "such as 500Gi"),
            (&[(GROW_TO, "true")], "such as 500Gi"),
            (&[(GROW_AT, "80%")], "add csi.quoin.io/grow-to"),
            (&[to, (GROW_AT, "100%")], "from 10% to 99%"),
            (&[to, (GROW_AT, "5Gi")], "from 10% to 99%"),
            (&[to, (GROW_BY, "1.5")], "such as 20%"),
            (&[to, (GROW_BY, "-20%")], "such as 20%"),
            (&[to, (GROW_BY, "NaN%")], "such as 20%"),
            (&[("csi.quoin.io/growTo", "1Ti")], "write csi.quoin.io/grow-to"),
            (&[("quoin.io/grow-to", "1Ti")], "write csi.quoin.io/grow-to"),
            (&[("csi.quoin.io/policy", "hourly")], "write policy.csi.quoin.io/NAME"),
            (&[("policy.csi.quoin.io", "hourly")], "write policy.csi.quoin.io/NAME"),
            (&[(HOURLY, "sure")], "write \"true\" or \"false\""),
        ] {
            let wishes = of(claim, &[]);
            assert!(wishes.growth.is_none() && wishes.policies.values().all(Option::is_none), "{wishes:?}");
            assert!(matches!(&wishes.mistakes[..], [one] if one.contains(advice)), "{wishes:?}");
        }
        let both =
            ObjectMeta { labels: annotated(&[(HOURLY, "no")]).annotations, ..annotated(&[(HOURLY, "yes")]) };
        assert!(read(&both, None, true).mistakes[0].contains("differ"));
        assert!(read(&annotated(&[to]), None, false).mistakes[0].contains("block device"));
        assert_eq!(
            of(&[("example.com/quoin-policy", "x"), ("csi.quoin.io/attach", "x")], &[]),
            Wishes::default()
        );
    }
}
