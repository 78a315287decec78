//! Why a call failed, and what the caller is told.

use quoin_cluster::{Refusal, RefusalKind};
use quoin_cluster_manager::member::Refused;
use tonic::{Code, Status};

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

/// A refusal as a status.
pub(crate) fn to_status(refused: &Refused) -> Status {
    let code = match refused.kind {
        RefusalKind::Invalid => Code::InvalidArgument,
        RefusalKind::NotFound => Code::NotFound,
        RefusalKind::AlreadyExists => Code::AlreadyExists,
        RefusalKind::Precondition => Code::FailedPrecondition,
        RefusalKind::Exhausted => Code::ResourceExhausted,
        RefusalKind::Stale => Code::Aborted,
    };
    let name = if refused.message.starts_with("there is no volume") { "volume_unknown" } else { "" };
    let (message, hint) = (refused.message.clone(), refused.hint.clone());
    quoin_rpc::Refusal { code: name.to_owned(), message, hint }.into_status(code)
}

/// A message with a hint, in the form that all errors of this service have.
pub(crate) fn with_hint(message: &str, hint: &str) -> String {
    format!("{message}\nhint: {hint}")
}
