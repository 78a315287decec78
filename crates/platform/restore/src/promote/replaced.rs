//! Keeps a standby from being promoted in the place of a volume that it no longer follows (rule B10).

use super::{followed, origin};
use crate::listing::describe;
use crate::{Obstacle, Question};
use quoin_api::v1::StandbyStatus;
use quoin_mover::Listed;
use quoin_mover::current::{Contender, is_unreadable, replacement};

/// `listed` is all that its repository holds. Where that cannot be read, what a mover has last seen counts.
pub(super) fn check(status: &StandbyStatus, listed: Option<&[Listed]>) -> Result<(), Question> {
    let all = listed.unwrap_or_default();
    let name = &status.volume;
    let found = followed(status).and_then(|series| replacement(all, series, &origin(status).volume, name));
    let is_known = listed.is_some() && !all.iter().any(is_unreadable);
    let by = match all.iter().find(|one| Some(one.series) == found).and_then(Contender::of) {
        Some(one) => describe(one),
        None if is_known || status.replaced_by.is_empty() => return Ok(()),
        None => status.replaced_by.clone(),
    };
    Err(Question::new(Obstacle::Replaced, format!("the volume that {name} follows was replaced by that of series {by}")).hint(
        "follow that first, with `quoin standby create --in-place`; --ignore-replacement promotes the former volume's data",
    ))
}
