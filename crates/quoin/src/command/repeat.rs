//! `--if-not-exists`, which lets a script run a command again.

use crate::failure::{Failure, Kind};
use crate::view::Report;
use clap::Args;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct RepeatFlag {
    /// Succeed without a change if it exists already, and is as the other flags ask
    #[arg(long)]
    if_not_exists: bool,
}

impl RepeatFlag {
    /// Returns the thing, and whether it was created now. `find` fails if it exists, but is not as asked.
    pub(super) async fn find_or_create<T>(
        self,
        find: impl AsyncFn() -> Result<Option<T>, Failure>,
        create: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(T, bool), Failure> {
        if self.if_not_exists
            && let Some(found) = find().await?
        {
            return Ok((found, false));
        }
        match create.await {
            // Another run of the same script may have been faster.
            Err(failure) if self.if_not_exists && failure.kind == Kind::Failed => {
                find().await?.map(|found| (found, false)).ok_or(failure)
            }
            created => Ok((created?, true)),
        }
    }
}

/// Adds to the JSON whether the command has changed anything.
pub(super) fn with_changed(mut report: Report, changed: bool) -> Report {
    report.json["changed"] = changed.into();
    report
}
