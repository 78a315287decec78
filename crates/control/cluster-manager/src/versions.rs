//! Refuses roles that are too old to take part in a running cluster, all with the same words.

use crate::live::Live;
use crate::refused::Refused;
use quoin_types::ReleaseNumber;
use std::fmt::Display;

/// The code of the refusal.
pub(crate) const TOO_OLD: &str = "too_old";

/// The newest format of disks, and the release that it came with.
pub(crate) const NEWEST_DISK_FORMAT: u32 = 6;
const NEWEST_DISKS_SINCE: ReleaseNumber = ReleaseNumber::new(0, 6);

/// Refuses a peer unless its version is recent enough. One that names none is too old.
pub(crate) fn check(peer: impl Display, version: &str) -> Result<(), Refused> {
    match ReleaseNumber::of(version) {
        Some(release) if release >= ReleaseNumber::OLDEST => Ok(()),
        release => Err(too_old(peer, release)),
    }
}

/// The same for a storage node or a gateway, which must also know what the disks contain (rule E8).
pub(crate) fn check_with_disks(peer: impl Display, version: &str, live: &Live) -> Result<(), Refused> {
    check(&peer, version)?;
    if has_newest_disks(live) && !knows_newest_disks(version) { Err(behind_disks(peer)) } else { Ok(()) }
}

/// Whether some disk has a format that the last release does not know.
pub(crate) fn has_newest_disks(live: &Live) -> bool {
    live.disk_format() >= NEWEST_DISK_FORMAT
}

/// Whether programs of this version know [`NEWEST_DISK_FORMAT`].
pub(crate) fn knows_newest_disks(version: &str) -> bool {
    ReleaseNumber::of(version).is_some_and(|release| release >= NEWEST_DISKS_SINCE)
}

/// The refusal of a role that does not.
pub(crate) fn behind_disks(peer: impl Display) -> Refused {
    let message = format!(
        "{peer} is too old for this cluster, whose disks have a newer format: upgrade it to {NEWEST_DISKS_SINCE} or later"
    );
    Refused::precondition(TOO_OLD, message, "")
}

/// The way out is part of the message, because some old roles show no hint.
pub(crate) fn too_old(peer: impl Display, release: Option<ReleaseNumber>) -> Refused {
    let version = match release {
        Some(release) => format!("version {release}"),
        None => format!("a version before {}", ReleaseNumber::OLDEST),
    };
    let way = ReleaseNumber::way_to_upgrade("it");
    Refused::precondition(
        TOO_OLD,
        format!("{peer} runs {version}, which is too old for this cluster: {way}"),
        "",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        for version in ["0.5.0", "0.5.0+d345549f", "0.6.0", "0.10.0", "1.0.0"] {
            assert_eq!(check("gateway a", version), Ok(()));
        }
        for version in ["", "0.1.0", "0.4.0+81f4ca6e", "5", "0.x"] {
            assert_eq!(check("gateway a", version).unwrap_err().code, "too_old", "{version}");
        }
        assert_eq!(
            check("gateway a", "0.4.0+81f4ca6e").unwrap_err().message,
            "gateway a runs version 0.4.0, which is too old for this cluster: upgrade it to 0.5.0 first, or stop the \
             whole cluster and upgrade everything at once"
        );
    }
}
