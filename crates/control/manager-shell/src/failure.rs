//! Why a call failed, and what the caller is told.

use quoin_cluster::{Refusal, RefusalKind};
use quoin_cluster_manager::member::Refused;
use tonic::Status;

/// What went wrong at the leader.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The final answer.
    Status(Status),
    /// Leadership changed on the way: ask the present leader, under the same request id.
    TryAgain,
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Failure::Status(status)
    }
}

impl From<Refused> for Failure {
    fn from(refused: Refused) -> Self {
        Failure::Status(to_status(&refused))
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Refused::from(refusal).into()
    }
}

/// A refusal as a status. Its kind becomes the code, its message the text, with the hint on a line of its own.
pub(crate) fn to_status(refused: &Refused) -> Status {
    let text = match refused.hint.as_str() {
        "" => refused.message.clone(),
        hint => with_hint(&refused.message, hint),
    };
    match refused.kind {
        RefusalKind::Invalid => Status::invalid_argument(text),
        RefusalKind::NotFound => Status::not_found(text),
        RefusalKind::AlreadyExists => Status::already_exists(text),
        RefusalKind::Precondition => Status::failed_precondition(text),
        RefusalKind::Exhausted => Status::resource_exhausted(text),
        RefusalKind::Stale => Status::aborted(text),
    }
}

/// A message with a hint, in the form that all errors of this service have.
pub(crate) fn with_hint(message: &str, hint: &str) -> String {
    format!("{message}\nhint: {hint}")
}
