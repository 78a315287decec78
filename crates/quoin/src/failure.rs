//! Errors as the user sees them: a kind, a message and a hint.
//!
//! The kinds and their exit codes are a contract (docs/reference/cli.md). Every exit code is decided here.

use quoin_restore::{Obstacle, Question};
use quoin_rpc::Refusal;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Write as _};
use std::process::ExitCode;
use tonic::{Code, Status};

/// The kinds of errors that scripts can tell apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// The command failed.
    Failed,
    /// The command or an option makes no sense.
    BadUsage,
    /// Something that the command names does not exist.
    NotFound,
    /// Nobody answers, or too little of the cluster does. It may succeed later.
    Unavailable,
    /// A disk, a volume or a backup was examined, and it is damaged.
    Damaged,
}

impl Kind {
    /// The exit code.
    pub(crate) const fn code(self) -> u8 {
        match self {
            Kind::Failed => 1,
            Kind::BadUsage => 2,
            Kind::NotFound => 3,
            Kind::Unavailable => 4,
            Kind::Damaged => 5,
        }
    }

    const fn label(self) -> &'static str {
        match self {
            Kind::Failed => "failed",
            Kind::BadUsage => "bad usage",
            Kind::NotFound => "not found",
            Kind::Unavailable => "unavailable",
            Kind::Damaged => "damaged",
        }
    }
}

/// Why a command did not succeed.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub(crate) struct Failure {
    pub(crate) kind: Kind,
    pub(crate) message: String,
    /// What to do about it.
    pub(crate) hint: Option<String>,
}

impl Failure {
    pub(crate) fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: None }
    }

    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(Kind::Failed, message)
    }

    pub(crate) fn bad_usage(message: impl Into<String>) -> Self {
        Self::new(Kind::BadUsage, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(Kind::NotFound, message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Kind::Unavailable, message)
    }

    #[must_use]
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// An operation of the operating system that failed: `cannot {action}: {error}`.
    pub(crate) fn io(action: impl fmt::Display, error: &std::io::Error) -> Self {
        Self::failed(format!("cannot {action}: {error}"))
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.kind.code())
    }

    /// `error: KIND: MESSAGE`, and the hint on a line of its own.
    pub(crate) fn to_text(&self) -> String {
        let mut text = format!("error: {}: {}\n", self.kind.label(), self.message.trim_end());
        if let Some(hint) = &self.hint {
            writeln!(text, "  hint: {hint}").expect("writing to a String cannot fail");
        }
        text
    }

    /// One line: `{"error":{"kind":…,"message":…,"hint":…,"exit_code":…}}`.
    pub(crate) fn to_json(&self) -> String {
        let error = serde_json::json!({
            "kind": self.kind,
            "message": self.message.trim_end(),
            "hint": self.hint,
            "exit_code": self.kind.code(),
        });
        format!("{}\n", serde_json::json!({ "error": error }))
    }
}

impl From<Status> for Failure {
    /// A manager's refusal, or that none answered.
    fn from(status: Status) -> Self {
        let Refusal { code, message, hint } = Refusal::from(&status);
        let (kind, usual_hint) = match status.code() {
            _ if quoin_rpc::is_unreachable(&status) => (
                Kind::Unavailable,
                Some("a majority of the managers must be running; for a dev cluster, start `quoin dev`"),
            ),
            Code::Unimplemented if hint.is_empty() => {
                return Self::failed(
                    "a cluster manager runs an older version, which does not know this command",
                )
                .hint("upgrade all managers first");
            }
            Code::NotFound => {
                (Kind::NotFound, Some("`quoin volume list` and `quoin node list` show what exists"))
            }
            Code::FailedPrecondition if code == "backup_incomplete" => (Kind::Damaged, None),
            Code::InvalidArgument => (Kind::BadUsage, None),
            _ => (Kind::Failed, None),
        };
        let hint = if hint.is_empty() { usual_hint.map(str::to_owned) } else { Some(hint) };
        Self { kind, message, hint }
    }
}

impl From<Question> for Failure {
    fn from(Question { obstacle, message, hint }: Question) -> Self {
        let kind = match obstacle {
            Obstacle::NotFound => Kind::NotFound,
            Obstacle::Ambiguous => Kind::BadUsage,
            Obstacle::Unreadable => Kind::Unavailable,
            Obstacle::Group | Obstacle::NotFinal | Obstacle::Replaced | Obstacle::Other => Kind::Failed,
        };
        Self { kind, message, hint }
    }
}

impl From<quoin_identity::Error> for Failure {
    fn from(error: quoin_identity::Error) -> Self {
        Self::failed(error.to_string())
    }
}

impl From<clap::Error> for Failure {
    /// A command line that clap refused. Its text is kept, because it shows the usage and what may have been meant.
    fn from(error: clap::Error) -> Self {
        let text = error.render().to_string();
        Self::bad_usage(text.strip_prefix("error: ").unwrap_or(&text).trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_says_its_kind_its_message_and_a_hint() {
        let failure = Failure::not_found("volume vol9 does not exist").hint("`quoin volume list` shows them");
        assert_eq!(
            failure.to_text(),
            "error: not found: volume vol9 does not exist\n  hint: `quoin volume list` shows them\n"
        );
        let json: serde_json::Value = serde_json::from_str(&failure.to_json()).unwrap();
        assert_eq!(json["error"]["kind"], "not_found");
        assert_eq!(json["error"]["message"], "volume vol9 does not exist");
        assert_eq!(json["error"]["hint"], "`quoin volume list` shows them");
        assert_eq!(json["error"]["exit_code"], 3);
    }

    #[test]
    fn without_a_hint_the_json_says_null() {
        let json: serde_json::Value = serde_json::from_str(&Failure::failed("no").to_json()).unwrap();
        assert!(json["error"]["hint"].is_null());
    }

    #[test]
    fn the_exit_codes_are_the_contract() {
        for (status, code) in [
            (Status::not_found("x"), 3),
            (Status::unavailable("x"), 4),
            (Status::deadline_exceeded("x"), 4),
            (Status::invalid_argument("x"), 2),
            (Status::failed_precondition("x"), 1),
            (Status::already_exists("x"), 1),
            (Status::internal("x"), 1),
        ] {
            assert_eq!(Failure::from(status.clone()).kind.code(), code, "{status:?}");
        }
        let [code, message, hint] = ["in_use", "it is in use", "stop it"].map(str::to_owned);
        let advised = Failure::from(Refusal { code, message, hint }.into_status(Code::FailedPrecondition));
        assert_eq!((advised.message.as_str(), advised.hint.as_deref()), ("it is in use", Some("stop it")));
    }
}
