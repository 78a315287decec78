//! Refuses roles that are too old to take part in a running cluster, all with the same words.

use crate::refused::Refused;
use quoin_types::ReleaseNumber;
use std::fmt::Display;

/// The code of the refusal.
pub(crate) const TOO_OLD: &str = "too_old";

/// Refuses a peer unless its version is recent enough. One that names none is too old.
pub(crate) fn check(peer: impl Display, version: &str) -> Result<(), Refused> {
    match ReleaseNumber::of(version) {
        Some(release) if release >= ReleaseNumber::OLDEST => Ok(()),
        release => Err(too_old(peer, release)),
    }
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
