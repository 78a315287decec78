//! What is wrong outside of the cluster's own processes: with alerts, and with Kubernetes claims.

use super::{Problem, Rank};
use crate::remark::Remark;
use crate::view::View;
use quoin_api::v1;

pub(super) fn claims(view: &View<'_>) -> Option<Problem> {
    let fact = match view.live.claims_without_volumes()? {
        (1, claim) => format!("the Kubernetes claim {claim} is bound to a volume that does not exist"),
        (count, claim) => {
            format!("{count} Kubernetes claims, such as {claim}, are bound to volumes that do not exist")
        }
    };
    let advice = Remark::from("delete no claim yet: its events say how its data may come back");
    Some((Rank::Notable, advice.as_advice_for(fact)))
}

/// What is worth knowing, but no warning: many watch their clusters in other ways.
pub(crate) fn notes(view: &View<'_>) -> Vec<v1::Cause> {
    let why = view.live.why_no_alerts(view.state.security().machines().len());
    let note = |(machine, trouble): (&String, &String)| {
        v1::Cause {
        text: format!("no machine can send alerts: {machine} {trouble}"),
        advice: "set `command` in /etc/quoin/alerts.toml or install a mail server, and try it with `quoin alerts test`; \
                 if you watch the cluster in another way, `quoin dismiss alerts` hides this note"
            .to_owned(),
        command: "quoin dismiss alerts".to_owned(),
        key: "cluster/alerts".to_owned(),
        ..v1::Cause::default()
    }
    };
    why.filter(|_| !view.state.are_alerts_dismissed()).map(note).into_iter().collect()
}
