//! Logs who has changed what, and who was refused.

use crate::callers::Asker;
use quoin_cluster::RefusalKind;
use quoin_cluster_manager::member::{Answer, Effect, Refused, Request};
use quoin_service::refusals;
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
    if written.is_err() { text.0 + "…" } else { text.0 }
}

/// Stops the formatting when it is full, because a request can have many megabytes.
struct Limited(String);

impl Write for Limited {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let fits = text.floor_char_boundary(REQUEST_BYTES_MAX - self.0.len());
        self.0.push_str(&text[..fits]);
        if fits == text.len() { Ok(()) } else { Err(fmt::Error) }
    }
}
