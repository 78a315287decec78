//! What `quoin backup drill` asks and tells the managers.

use super::backups::is_name;
use super::{Context, Next, Refused};
use crate::view::cluster_id;
use quoin_api::v1;
use quoin_cluster::Refusal;
use quoin_cluster::commands::RecordDrill;
use quoin_cluster::planner::drills;
use quoin_cluster::rules::DRILL_TROUBLE_BYTES_MAX;
use quoin_cluster::series::Record;
use quoin_types::VolumeId;
use quoin_types::units::duration::human;
use std::time::Duration;

/// How many drills one reply names.
const DUE_MAX: usize = 1000;

pub(crate) fn due(request: &v1::ListDueDrillsRequest, cx: &Context<'_>) -> Next<v1::ListDueDrillsReply> {
    cx.read(|view| {
        let name = &request.policy;
        let policy = view.state.policies().get(name).ok_or_else(|| Refusal::PolicyUnknown(name.clone()))?;
        let Some(repository) = policy.repository.as_ref().filter(|_| policy.drill_every_seconds.is_some())
        else {
            let hint = "set it again, with `--repository` and `--drill-every`";
            return Err(Refused::precondition(
                "no_drills",
                format!("policy {name} asks for no drills"),
                hint,
            ));
        };
        let series = |record: &Record| v1::SeriesRef {
            repository: repository.clone(),
            cluster_id: cluster_id(view.state),
            volume_id: record.volume_id.0,
            volume: view.volume_of(record).to_owned(),
        };
        let due = drills::due(view.state, policy, view.live.surroundings().unix_ms);
        Ok(v1::ListDueDrillsReply { series: due.into_iter().take(DUE_MAX).map(series).collect() })
    })
}

pub(crate) fn record(request: &v1::RecordDrillRequest, cx: &Context<'_>) -> Next<v1::RecordDrillReply> {
    let v1::RecordDrillRequest { series, backup, is_newest, took_ms, trouble, found_damage } = request;
    let has_names =
        |series: &&v1::SeriesRef| [&series.repository, &series.volume, backup].iter().all(|one| is_name(one));
    let v1::SeriesRef { repository, cluster_id: cluster, volume_id, volume } =
        series.as_ref().filter(has_names).ok_or_else(|| Refused::invalid("the request names no backup"))?;
    if trouble.len() > DRILL_TROUBLE_BYTES_MAX || trouble.contains(char::is_control) {
        return Err(Refused::invalid("the reason for the drill's failure is not one short line"));
    }
    let result = match trouble.is_empty() {
        true => format!("has passed in {}", human(Duration::from_millis(*took_ms))),
        false => format!("has failed: {trouble}"),
    };
    let command = RecordDrill {
        repository: repository.clone(),
        volume_id: VolumeId(*volume_id),
        volume: volume.clone(),
        counts: *is_newest && *cluster == cluster_id(cx.state),
        has_passed: trouble.is_empty(),
        found_damage: *found_damage,
        text: format!("the drill of backup {volume}@{backup} in repository {repository} {result}"),
    };
    cx.propose(command, |_, _| Ok(v1::RecordDrillReply {}))
}
