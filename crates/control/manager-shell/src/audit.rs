//! Logs who has changed what, and who was refused.

use crate::callers::Asker;
use quoin_cluster::RefusalKind;
use quoin_cluster_manager::member::{Answer, Effect, Refused, Request};
use quoin_service::refusals;
use quoin_types::hex;
use std::fmt::{self, Write};

/// How much of a request is logged.
const REQUEST_BYTES_MAX: usize = 400;

/// Logs the leader's answer, unless the request only reads or reports, and was allowed.
pub(crate) fn log(asker: &Asker, request: &Request, answer: &Answer) {
    let refused = match answer {
        Answer::Refused(refused) => Some(refused),
        Answer::Reply(_) => None,
        Answer::TryAgain { .. } => return,
    };
    match refused {
        Some(Refused { kind: RefusalKind::Denied | RefusalKind::Unauthenticated, code, message, .. }) => {
            refusals::record(code, asker, format_args!("{}: {message}", describe(request)));
        }
        _ if matches!(request.effect(), Effect::Reads | Effect::Reports) => {}
        // Anybody can send these.
        Some(Refused { code, .. }) if matches!(request, Request::Join(_)) => {
            refusals::record(code, asker, describe(request));
        }
        Some(Refused { code, .. }) => {
            tracing::info!(
                caller = asker.to_string(),
                request = describe(request),
                reason = code,
                "a change is not possible"
            );
        }
        None => tracing::info!(caller = asker.to_string(), request = describe(request), "changed"),
    }
}

/// The beginning of a request. The messages that carry secrets leave them out.
fn describe(request: &Request) -> String {
    let mut text = Limited(String::new());
    let written = match request {
        // A token may have been given by mistake, instead of its id.
        Request::DeleteToken(delete) => {
            write!(text, "DeleteToken({:?})", delete.id.chars().take(12).collect::<String>())
        }
        _ => write!(text, "{request:?}"),
    };
    let mut text = with_short_ids(&text.0);
    let is_cut = written.is_err() || text.len() > REQUEST_BYTES_MAX;
    text.truncate(text.floor_char_boundary(REQUEST_BYTES_MAX));
    if is_cut { text + "…" } else { text }
}

/// Writes ids in hex, which `Debug` shows as lists of 16 numbers.
fn with_short_ids(text: &str) -> String {
    let mut parts = text.split('[');
    let mut short = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let id = part.split_once(']').and_then(|(list, rest)| {
            let bytes: Vec<u8> = list.split(", ").map(|number| number.parse().ok()).collect::<Option<_>>()?;
            (bytes.len() == 16).then(|| hex::encode(&bytes) + rest)
        });
        short += &id.unwrap_or_else(|| format!("[{part}"));
    }
    short
}

/// Stops the formatting when it is full, because a request can have many megabytes.
struct Limited(String);

impl Write for Limited {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let fits = text.floor_char_boundary(4 * REQUEST_BYTES_MAX - self.0.len());
        self.0.push_str(&text[..fits]);
        if fits == text.len() { Ok(()) } else { Err(fmt::Error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1;

    #[test]
    fn ids_are_in_hex_and_a_long_request_is_cut() {
        let volume = Some(v1::VolumeRef { cluster_id: vec![0xab; 16], id: 7 });
        let rename =
            |name: String| describe(&v1::RenameVolumeRequest { volume: volume.clone(), name }.into());
        let text = rename("[db]".to_owned());
        assert!(text.contains(&format!("cluster_id: {}, id: 7", "ab".repeat(16))), "{text}");
        assert!(text.contains("\"[db]\""), "{text}");
        assert!(rename("ä".repeat(100_000)).len() <= REQUEST_BYTES_MAX + '…'.len_utf8());
    }
}
