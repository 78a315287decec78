//! Labels of storage nodes and volumes, and where a volume's owner wants its copies.

use crate::{Node, Refusal, rules};
use quoin_api::zones;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// Values by key, such as `ssd=true`.
pub type Labels = BTreeMap<String, String>;

/// Where a volume's owner wants its copies. The default is anywhere in the default pool.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Placement {
    /// New copies go only to nodes with all these labels. [`zones::KEY`] asks for one of some zones instead.
    pub on: Labels,
    /// Whether one copy follows the clients to their gateway's machine.
    pub local: bool,
}

impl Placement {
    /// Whether a node may get a copy.
    pub fn allows(&self, node: &Node) -> bool {
        (node.pool.is_empty() || node.pool == self.pool())
            && !self.excludes_zone_of(node)
            && self.labels().all(|(key, value)| node.label(key) == Some(value))
    }

    /// The zones that it keeps to, as `a,b`.
    pub fn zones(&self) -> Option<&str> {
        self.on.get(zones::KEY).map(String::as_str)
    }

    /// Whether a node may get no copy because of its zone.
    pub fn excludes_zone_of(&self, node: &Node) -> bool {
        self.zones().is_some_and(|wanted| !zones::contain(wanted, &node.zone))
    }

    /// The labels that it asks for, with that of its pool.
    pub fn labels(&self) -> impl Iterator<Item = (&String, &String)> {
        self.on.iter().filter(|(key, _)| *key != zones::KEY)
    }

    /// The first label that a node would need, as `key=value`.
    pub fn lacking(&self, node: &Node) -> Option<String> {
        let (key, value) = self.labels().find(|(key, value)| node.label(key) != Some(*value))?;
        Some(format!("{key}={value}"))
    }
}

/// `KEY=VALUE`, or `KEY` for any value.
#[derive(Clone, Debug)]
pub struct Selector {
    key: String,
    value: Option<String>,
}

impl Selector {
    /// Whether one of these labels is the one that it asks for.
    pub fn matches(&self, labels: &Labels) -> bool {
        labels.get(&self.key).is_some_and(|found| self.value.as_ref().is_none_or(|value| value == found))
    }
}

impl FromStr for Selector {
    type Err = Refusal;

    /// Refuses what no label can match, so that `a!=b` is not answered with an empty list.
    fn from_str(text: &str) -> Result<Self, Refusal> {
        let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
        let (key, value) = (key.trim().to_owned(), value.map(|value| value.trim().to_owned()));
        let label = (key.clone(), value.as_ref().unwrap_or(&key).clone());
        rules::check_labels(&[label].into())?;
        Ok(Self { key, value })
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.key)?;
        self.value.iter().try_for_each(|value| write!(f, "={value}"))
    }
}
