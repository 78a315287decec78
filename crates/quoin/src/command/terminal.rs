//! Shows the warnings and questions of the planner of restores.

use super::confirm::insist;
use crate::failure::{Failure, Kind};
use quoin_restore::Caller;

pub(super) struct Terminal {
    /// Whether `--yes` was given.
    pub(super) yes: bool,
}

impl Terminal {
    pub(super) const ASKING: Self = Self { yes: false };
}

impl Caller for Terminal {
    type Error = Failure;

    fn lacking(failure: &Failure) -> Option<&str> {
        (failure.kind == Kind::Damaged).then_some(&failure.message)
    }

    fn warn(&self, text: &str) {
        eprintln!("warning: {text}");
    }

    async fn confirm(&self, consequences: &str, question: &str) -> Result<(), Failure> {
        if self.yes { Ok(()) } else { insist(consequences, question).await }
    }
}
