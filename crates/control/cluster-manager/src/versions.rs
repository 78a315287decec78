//! Which versions may take part in a running cluster. Every role that is too old gets the same refusal.
//!
//! This says nothing about stored data, which opens whatever release wrote it.

use crate::refused::Refused;
use std::fmt::Display;

/// The code of the refusal.
pub(crate) const TOO_OLD: &str = "too_old";
/// The major and minor number of the oldest release that can run beside this one.
const OLDEST: (u32, u32) = (0, 5);

/// Refuses a peer unless its version is recent enough. One that names none is too old.
pub(crate) fn check(peer: impl Display, version: &str) -> Result<(), Refused> {
    match release_of(version) {
        Some(release) if release >= OLDEST => Ok(()),
        release => Err(too_old(peer, release)),
    }
}

/// The way out is part of the message, because some old roles show no hint.
pub(crate) fn too_old(peer: impl Display, release: Option<(u32, u32)>) -> Refused {
    let name = |(major, minor)| format!("{major}.{minor}.0");
    let oldest = name(OLDEST);
    let version =
        release.map_or_else(|| format!("a version before {oldest}"), |it| format!("version {}", name(it)));
    let message = format!(
        "{peer} runs {version}, which is too old for this cluster: upgrade it to {oldest} first, or stop the whole \
         cluster and upgrade everything at once"
    );
    Refused::precondition(TOO_OLD, message, "")
}

fn release_of(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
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
