//! What the status learns from machines and from Kubernetes, and what operators take out of it.

use super::movers::tidy;
use super::{Context, Next, Refused, Step};
use quoin_api::v1::{self, dismiss_request::What};
use quoin_cluster::Command;
use quoin_cluster::commands::{DismissAlerts, DismissBackups};

#[expect(clippy::unnecessary_wraps, reason = "all handlers have this signature")]
pub(crate) fn report_alerts(
    request: &v1::ReportAlertsRequest,
    cx: &mut Context<'_>,
) -> Next<v1::ReportAlertsReply> {
    cx.live.hear_alert_sender(tidy(&request.machine), tidy(&request.trouble));
    Ok(Step::Answer(v1::ReportAlertsReply {}))
}

#[expect(clippy::unnecessary_wraps, reason = "all handlers have this signature")]
pub(crate) fn report_claims(
    request: &v1::ReportClaimsRequest,
    cx: &mut Context<'_>,
) -> Next<v1::ReportClaimsReply> {
    cx.live.hear_claims(request.missing, tidy(&request.first_missing));
    Ok(Step::Answer(v1::ReportClaimsReply {}))
}

pub(crate) fn dismiss(request: &v1::DismissRequest, cx: &Context<'_>) -> Next<v1::DismissReply> {
    let command: Command = match &request.what {
        Some(What::Alerts(_)) => DismissAlerts {}.into(),
        Some(What::BackupsOf(volume)) => DismissBackups { volume: tidy(volume) }.into(),
        None => return Err(Refused::invalid("the request names nothing to dismiss")),
    };
    cx.propose(command, |_, _| Ok(v1::DismissReply {}))
}
