//! A manager's refusal as a gRPC status. Its code and hint travel as data. The hint is also the last line of the text,
//! for those who only show that.

use prost::Message;
use quoin_api::v1;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The header with the [`v1::Refusal`].
const HEADER: &str = "quoin-refusal-bin";
const BEFORE_HINT: &str = "\nhint: ";
/// Messages quote the request, which can be of any length, and clients drop a connection whose headers are too long.
const MESSAGE_CHARS_MAX: usize = 1000;

/// The code of a request that the leader has not finished in time.
const UNFINISHED: &str = "unfinished";

/// The status of a request that the leader has not finished in time. Clients of every version repeat it.
pub fn unfinished() -> Status {
    Refusal {
        code: UNFINISHED.to_owned(),
        message: "the leading cluster manager has not finished the request in time".to_owned(),
        hint: "it may still take effect; `quoin status` shows what is slow or missing".to_owned(),
    }
    .into_status(Code::Unavailable)
}

/// Whether a status is [`unfinished`], so that the managers were reached and have a leader.
pub fn is_unfinished(status: &Status) -> bool {
    Refusal::from(status).code == UNFINISHED
}

/// Why a call failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// For programs, such as `volume_unknown`. Empty if the call broke.
    pub code: String,
    /// What is wrong.
    pub message: String,
    /// What to do about it. May be empty.
    pub hint: String,
}

impl Refusal {
    /// The status that carries this refusal.
    pub fn into_status(self, code: Code) -> Status {
        let mut text = match self.message.char_indices().nth(MESSAGE_CHARS_MAX) {
            Some((end, _)) => format!("{}…", &self.message[..end]),
            None => self.message,
        };
        if !self.hint.is_empty() {
            text.extend([BEFORE_HINT, &self.hint]);
        }
        let mut status = Status::new(code, text);
        let data = v1::Refusal { code: self.code, hint: self.hint }.encode_to_vec();
        status.metadata_mut().insert_bin(HEADER, MetadataValue::from_bytes(&data));
        status
    }
}

impl From<&Status> for Refusal {
    fn from(status: &Status) -> Self {
        let text = status.message();
        let data = status.metadata().get_bin(HEADER);
        let v1::Refusal { code, hint } =
            data.and_then(|value| v1::Refusal::decode(value.to_bytes().ok()?).ok()).unwrap_or_default();
        let message = text.strip_suffix(&hint).and_then(|rest| rest.strip_suffix(BEFORE_HINT));
        Self { code, message: message.unwrap_or(text).to_owned(), hint }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(code: &str, message: &str, hint: &str) -> Refusal {
        Refusal { code: code.to_owned(), message: message.to_owned(), hint: hint.to_owned() }
    }

    #[test]
    fn a_refusal_arrives_as_it_was_sent_even_if_its_message_looks_like_a_hint() {
        for hint in ["", "create it"] {
            let sent = refusal("volume_unknown", "there is no volume `a\nhint: b`", hint);
            assert_eq!(Refusal::from(&sent.clone().into_status(Code::NotFound)), sent);
        }
    }

    #[test]
    fn the_text_ends_with_the_hint() {
        let status = refusal("in_use", "it is in use", "stop it").into_status(Code::FailedPrecondition);
        assert_eq!(status.message(), "it is in use\nhint: stop it");
    }

    #[test]
    fn a_long_message_is_cut_and_keeps_its_hint() {
        let status =
            refusal("invalid", &"ä".repeat(100_000), "shorten it").into_status(Code::InvalidArgument);
        assert!(status.message().len() < 2100 && status.message().ends_with("ä…\nhint: shorten it"));
    }
}
