//! Logs who has changed what, and who was refused.

mod arguments;

use crate::callers::Asker;
use quoin_cluster::RefusalKind;
use quoin_cluster_manager::member::{Answer, Effect, Reply, Request};
use quoin_cluster_manager::shared::Shared;
use quoin_service::refusals;
use quoin_types::VolumeId;

/// A request that waits for its answer.
pub(crate) struct Entry<'a> {
    asker: &'a Asker,
    request: &'a Request,
    /// `None` if it only reads or reports.
    arguments: Option<String>,
}

impl<'a> Entry<'a> {
    /// Describes a request before it is carried out, because it may rename or delete the volume that it refers to.
    pub(crate) fn new(asker: &'a Asker, request: &'a Request, shared: &Shared) -> Self {
        let name_of = |id: VolumeId| shared.state().volumes().get(&id).map(|volume| volume.name.clone());
        let is_change = !matches!(request.effect(), Effect::Reads | Effect::Reports);
        Self { asker, request, arguments: is_change.then(|| arguments::describe(request, &name_of)) }
    }

    /// Logs the leader's answer, unless the request only reads or reports, and was allowed.
    pub(crate) fn log(&self, answer: &Answer) {
        let action = self.request.method();
        match (answer, self.arguments.as_deref()) {
            // Anybody can ask to join, so those lines are limited, too.
            (Answer::Refused(refused), arguments)
                if matches!(refused.kind, RefusalKind::Denied | RefusalKind::Unauthenticated)
                    || matches!(self.request, Request::Join(_)) =>
            {
                let call = format!("{action} {}", arguments.unwrap_or_default());
                let why = arguments::shorten(refused.message.clone());
                refusals::record(refused.code, self.asker, format_args!("{}: {why}", call.trim_end()));
            }
            (Answer::Refused(refused), Some(request)) => {
                let caller = self.asker.to_string();
                tracing::info!(caller, action, request, reason = refused.code, "a change is not possible");
            }
            // A gateway keeps asking until it gets its turn.
            (Answer::Reply(Reply::Attach(reply)), _) if reply.queued.is_some() => {}
            (Answer::Reply(_), Some(request)) => {
                tracing::info!(caller = self.asker.to_string(), action, request, "changed");
            }
            (Answer::TryAgain { .. }, _) | (_, None) => {}
        }
    }
}
