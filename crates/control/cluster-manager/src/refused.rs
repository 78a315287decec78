//! Why a request cannot be carried out, whether the leader or the state machine found that out.

use crate::remark::Remark;
use quoin_cluster::{Refusal, RefusalKind};

/// A refusal as its caller gets it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refused {
    /// For programs: the kind, which becomes the gRPC status.
    pub kind: RefusalKind,
    /// For programs: the cause. It never changes.
    pub code: &'static str,
    /// For people: what is wrong.
    pub message: String,
    /// For people: what to do about it. May be empty.
    pub hint: String,
    /// The command that `quoin status` offers with the hint. May be empty.
    pub command: &'static str,
}

impl Refused {
    pub(crate) fn new(kind: RefusalKind, code: &'static str, message: impl Into<String>, hint: &str) -> Self {
        Self { kind, code, message: message.into(), hint: hint.to_owned(), command: "" }
    }

    /// Its first line and its hint, for `quoin status`. The log of the one that was refused is often harder to reach.
    pub(crate) fn remark(&self) -> Remark {
        let what = self.message.lines().next().unwrap_or_default();
        let text = if self.hint.is_empty() { what.to_owned() } else { format!("{what}; {}", self.hint) };
        Remark { command: self.command.to_owned(), ..text.into() }
    }

    /// The request is wrong in any state.
    pub(crate) fn invalid(message: &str) -> Self {
        Self::new(RefusalKind::Invalid, "invalid", message, "")
    }

    /// Something that the request names does not exist.
    pub(crate) fn not_found(code: &'static str, message: impl Into<String>, hint: &str) -> Self {
        Self::new(RefusalKind::NotFound, code, message, hint)
    }

    /// The request cannot be carried out now.
    pub(crate) fn precondition(code: &'static str, message: impl Into<String>, hint: &str) -> Self {
        Self::new(RefusalKind::Precondition, code, message, hint)
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self {
            command: refusal.command(),
            ..Self::new(refusal.kind(), refusal.code(), refusal.to_string(), refusal.hint())
        }
    }
}
