//! Shared volumes on which several machines work at once. That is correct, but slow.

use super::{Problem, Rank};
use crate::findings::turns::TURNS_PER_MINUTE_MAX;
use crate::view::{View, excluded::first_few};

/// One line for all of them.
pub(super) fn find(view: &View<'_>) -> Option<Problem> {
    let names = Some(view.contended_volumes()).filter(|names| !names.is_empty())?;
    let text = format!(
        "gateways take more than {TURNS_PER_MINUTE_MAX} turns a minute on {}, which is slow: \
         use a shared volume from one machine at a time",
        first_few(&names)
    );
    Some((Rank::Notable, text.into()))
}
