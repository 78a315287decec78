//! The zones that a volume keeps to, which messages have among the labels that it asks for.
//!
//! Older managers would drop a new field, and older storage nodes would leave it out of their catalogs.

use crate::v1::Node;
use std::collections::{BTreeMap, BTreeSet};

/// The key whose value has the zones, with commas between them. No real label can have a colon, so this changes the
/// meaning of none, and managers that do not know it refuse the volume.
pub const KEY: &str = "quoin.io:zones";
const ZONES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 63;

/// The value of [`KEY`] for a list of zones such as `b, a`.
///
/// # Errors
/// What such a list looks like.
pub fn parse(list: &str) -> Result<String, &'static str> {
    let names: BTreeSet<&str> = list.split(',').map(str::trim).collect();
    let is_name = |name: &&str| {
        (1..=NAME_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
    };
    if names.len() > ZONES_MAX || !names.iter().all(is_name) {
        return Err("write 1 to 16 zones like a,b, each with up to 63 letters, digits, `-`, `.` and `_`");
    }
    Ok(Vec::from_iter(names).join(","))
}

/// Whether a value of [`KEY`] has this zone.
pub fn contain(zones: &str, zone: &str) -> bool {
    zones.split(',').any(|one| one == zone)
}

impl Node {
    /// Whether it has the labels that a volume asks for, and is in one of its zones.
    pub fn meets(&self, on: &BTreeMap<String, String>) -> bool {
        on.iter().all(|(key, value)| match key.as_str() {
            KEY => contain(value, &self.zone),
            _ => self.labels.get(key) == Some(value),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_one_spelling_and_matches_whole_names() {
        assert_eq!(parse(" west-2, 1.10,west-2\n").as_deref(), Ok("1.10,west-2"));
        let many = Vec::from_iter((0..=ZONES_MAX).map(|zone| zone.to_string())).join(",");
        for wrong in ["", "a,", "a b", "[a]", "a;b", &"a".repeat(64), &many] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        let on = [(KEY.to_owned(), "east,west-2".to_owned())].into();
        let meets = |zone: &str| Node { zone: zone.to_owned(), ..Node::default() }.meets(&on);
        assert_eq!(["east", "west-2", "west", ""].map(meets), [true, true, false, false]);
    }
}
