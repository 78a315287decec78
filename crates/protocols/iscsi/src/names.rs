//! Names of targets, initiators, sessions and logical units.

use crate::limits::NAME_BYTES_MAX;
use std::fmt;

/// The TCP port that IANA has assigned to iSCSI.
pub const PORT_DEFAULT: u16 = 3260;
/// All portals form one group, so an initiator finds the same target port at every gateway.
pub const PORTAL_GROUP_TAG: u16 = 1;
/// Leaves room for any number and the beginning of a volume's name.
const PREFIX_BYTES_MAX: usize = 160;

/// The initiator's part of a session's identity (11.12.5).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Isid(pub [u8; 6]);

impl fmt::Display for Isid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// The eight bytes of a logical unit number, read as big-endian.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Lun(pub u64);

/// Why a text is not a valid prefix for target names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NameError {
    /// It is not an iSCSI qualified name (4.2.7.4).
    #[error("it must have the form iqn.YEAR-MONTH.REVERSED.DOMAIN, such as iqn.2026-12.org.example")]
    Form,
    /// It has a character that initiators may not accept.
    #[error("it may only contain a-z, 0-9, '.', '-' and ':'")]
    Character,
    /// It leaves no room for the volume.
    #[error("it may have {PREFIX_BYTES_MAX} characters at most")]
    TooLong,
}

/// Checks that [`target_name`] makes valid names from this prefix.
pub fn check_prefix(prefix: &str) -> Result<(), NameError> {
    if !prefix.chars().all(is_name_character) {
        return Err(NameError::Character);
    }
    if prefix.len() > PREFIX_BYTES_MAX {
        return Err(NameError::TooLong);
    }
    let (date, rest) =
        prefix.strip_prefix("iqn.").and_then(|rest| rest.split_once('.')).ok_or(NameError::Form)?;
    let is_date = date.split_once('-').is_some_and(|(year, month)| {
        (year.len(), month.len()) == (4, 2)
            && year.parse::<u16>().is_ok()
            && matches!(month.parse(), Ok(1..=12))
    });
    if is_date && !rest.split(['.', ':']).any(str::is_empty) { Ok(()) } else { Err(NameError::Form) }
}

/// The name of a volume's target: `PREFIX:NUMBER.NAME`. The volume's name is only there for people. It is made
/// lower-case, gets `-` for what iSCSI does not allow, and is cut if it is too long.
pub fn target_name(prefix: &str, number: u64, volume_name: &str) -> String {
    let mut name = format!("{prefix}:{number}.");
    let room = NAME_BYTES_MAX.saturating_sub(name.len());
    let lower = volume_name.chars().take(room).map(|character| character.to_ascii_lowercase());
    name.extend(lower.map(|character| if is_name_character(character) { character } else { '-' }));
    name
}

/// The number of the volume that a target's name stands for. What follows the number does not count.
pub fn target_number(prefix: &str, target_name: &str) -> Option<u64> {
    let (front, rest) = target_name.split_at_checked(prefix.len())?;
    let digits = rest.strip_prefix(':')?.split('.').next()?;
    let number: u64 = digits.parse().ok()?;
    (front.eq_ignore_ascii_case(prefix) && number.to_string() == digits).then_some(number)
}

/// A name that a peer has sent, in the form in which names are compared. Initiators in the field have names that break
/// the rules of 4.2.7, so a name is refused only if it cannot be shown on one line.
pub(crate) fn normalize(name: &str) -> Option<String> {
    let name = name.to_lowercase();
    let is_plain = !name.chars().any(|character| character.is_control() || character.is_whitespace());
    (is_plain && (1..=NAME_BYTES_MAX).contains(&name.len())).then_some(name)
}

fn is_name_character(character: char) -> bool {
    matches!(character, 'a'..='z' | '0'..='9' | '.' | '-' | ':')
}

#[cfg(test)]
mod tests {
    use super::*;

    const PREFIX: &str = "iqn.2026-12.org.example";

    #[test]
    fn a_volumes_name_is_cleaned_and_cut() {
        assert_eq!(target_name(PREFIX, 7, "Team/Vol_1"), "iqn.2026-12.org.example:7.team-vol-1");
        let long = target_name(PREFIX, u64::MAX, &"ä".repeat(300));
        assert_eq!((long.len(), target_number(PREFIX, &long)), (NAME_BYTES_MAX, Some(u64::MAX)));
    }

    #[test]
    fn only_the_prefix_and_the_number_count() {
        let number = |rest| target_number(PREFIX, &format!("{PREFIX}{rest}"));
        assert_eq!([":7", ":7.", ":7.any.8"].map(number), [Some(7); 3]);
        assert_eq!(["", ":", ":07", ":+7", ":7x", ".com:7", ":vol"].map(number), [None; 7]);
        assert_eq!(target_number(PREFIX, "IQN.2026-12.ORG.example:7"), Some(7));
        assert_eq!(target_number(PREFIX, "iqn.2026-11.org.example:7"), None);
    }

    #[test]
    fn a_prefix_is_a_qualified_name() {
        assert_eq!([PREFIX, "iqn.1999-01.a:b-c"].map(check_prefix), [Ok(()); 2]);
        for prefix in
            ["", "eui.02004567a425678d", "iqn.2026-13.a", "iqn.26-12.a", "iqn.2026-12.", "iqn.2026-12.a:"]
        {
            assert_eq!(check_prefix(prefix), Err(NameError::Form), "{prefix}");
        }
        assert_eq!(check_prefix("iqn.2026-12.Org"), Err(NameError::Character));
        assert_eq!(check_prefix(&PREFIX.repeat(7)), Err(NameError::TooLong));
    }
}
