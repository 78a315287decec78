//! The heartbeats of movers.

use super::lookup::instance_id;
use super::nodes::heartbeat_reply;
use super::{Context, Next, Refused, Step, Trigger};
use crate::live::{Looked, MOVERS_MAX, MoverReport, Reach};
use crate::versions;
use crate::view::backups::orders;
use crate::view::restores;
use quoin_api::v1;
use quoin_cluster::backups::RepositoryId;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::AttemptResult;
use quoin_cluster::standbys::STANDBYS_MAX;
use quoin_cluster::{ClusterTime, Host, RefusalKind, rules};
use quoin_types::identity::Role;
use quoin_types::limits::GROUPED_MAX;
use quoin_types::{ClusterId, SnapshotId, VolumeId};
use std::time::Duration;

/// The most repositories of a mover, and the most attempts that it reports.
const ENTRIES_MAX: usize = 256;
/// How much of a mover's text is kept.
const TEXT_CHARS_MAX: usize = 600;

/// A mover gives up whatever the reply does not order, so only a current state may answer.
pub(crate) fn heartbeat(
    request: &v1::MoverHeartbeatRequest,
    cx: &mut Context<'_>,
) -> Next<v1::HeartbeatReply> {
    let instance = instance_id(&request.instance)?;
    if cx.trigger != Trigger::Arrived {
        let backup_orders = orders(cx.state, instance);
        let mover = cx.live.movers().get(&instance);
        let restore_orders = mover.map(|mover| restores::orders(cx.view(), mover)).unwrap_or_default();
        let look_orders = cx.view().look_orders(instance);
        let reply = v1::HeartbeatReply {
            known: true,
            backup_orders,
            restore_orders,
            look_orders,
            questions: cx.live.questions_for(Role::Mover, &request.name),
            ..heartbeat_reply(cx)
        };
        return Ok(Step::Answer(reply));
    }
    let report = report(request, cx.live.now())?;
    if !report.can_mark && versions::has_newest_disks(cx.live) {
        return Err(versions::behind_disks(format_args!("mover {}", request.name)));
    }
    cx.hurry |= report.left || !report.results.is_empty();
    if !cx.live.hear_mover(instance, report) {
        let message = format!("a cluster has at most {MOVERS_MAX} movers");
        return Err(Refused::new(RefusalKind::Exhausted, "too_many_movers", message, "stop some of them"));
    }
    cx.live.hear_exposed_files(format_args!("mover {}", request.name), &request.exposed_files);
    Ok(Step::Read)
}

fn report(request: &v1::MoverHeartbeatRequest, at: ClusterTime) -> Result<MoverReport, Refused> {
    rules::check_member_name(&request.name, "a mover")?;
    // A mover names no version, but this task came with 0.5.0.
    if !request.kinds().any(|kind| kind == v1::BackupTaskKind::Withdrawal) {
        return Err(versions::too_old(format_args!("mover {}", request.name), None));
    }
    if request.repositories.len().max(request.attempts.len()) > ENTRIES_MAX {
        return Err(Refused::invalid(&format!("a mover has at most {ENTRIES_MAX} repositories and jobs")));
    }
    let trouble = |one: &v1::RestoreTrouble| {
        (SnapshotId(one.id), v1::RestoreTrouble { trouble: tidy(&one.trouble), ..*one })
    };
    let mut report = MoverReport {
        at,
        name: request.name.clone(),
        address: tidy(&request.address),
        host: request.host.as_ref().map(|host| Host::reported(&host.machine, &host.name)),
        jobs_max: request.jobs_max as usize,
        repositories: Default::default(),
        read_back: Default::default(),
        write_trials: Default::default(),
        can_mark: request.kinds().any(|kind| kind == v1::BackupTaskKind::Mark),
        done_bytes: request.attempts.iter().map(|attempt| (attempt.number, attempt.done_bytes)).collect(),
        stalled: Default::default(),
        results: Default::default(),
        restore_troubles: request.restore_troubles.iter().take(ENTRIES_MAX).map(trouble).collect(),
        sightings: request
            .sightings
            .iter()
            .take(STANDBYS_MAX + 2 * ENTRIES_MAX)
            .filter_map(sighting)
            .collect(),
        left: request.leaving,
        is_displaced: false,
    };
    for repository in &request.repositories {
        rules::check_member_name(&repository.name, "a repository")?;
        let reach = match RepositoryId::from_message(repository.id.clone()) {
            Ok(id) => Reach::Open(id),
            Err(_) if repository.trouble.is_empty() => Reach::Opening,
            Err(_) => Reach::Failed(tidy(&repository.trouble)),
        };
        let name = &repository.name;
        report.repositories.insert(name.clone(), reach);
        let terms = repository.read_back.filter(|terms| terms.bytes_per_second > 0);
        report.read_back.extend(terms.map(|terms| (name.clone(), terms)));
        report.write_trials.extend(repository.write_trial.as_ref().map(|trial| {
            (name.clone(), v1::WriteTrial { trouble: tidy(&trial.trouble), is_denied: trial.is_denied })
        }));
    }
    for attempt in &request.attempts {
        if attempt.stalled_ms > 0 {
            report.stalled.insert(attempt.number, Duration::from_millis(attempt.stalled_ms));
        }
        let Some(result) = attempt.result.clone() else { continue };
        let mut result = AttemptResult::from_message(result)
            .map_err(|_| Refused::invalid("the result of an attempt is invalid"))?;
        if let Some(found) = &mut result.pinned {
            found.pin_refusal = tidy(&found.pin_refusal);
            found.lacking = tidy(&found.lacking);
        }
        if let Some(findings) = &mut result.findings {
            tidy_findings(findings);
        }
        let (trouble, hint) = (tidy(&result.trouble), tidy(&result.hint));
        report.results.insert(attempt.number, AttemptResult { trouble, hint, ..result });
    }
    Ok(report)
}

fn tidy_findings(findings: &mut v1::SeriesFindings) {
    let of_part =
        findings.part.iter_mut().flat_map(|part| [&mut part.last, &mut part.refusal, &mut part.volume]);
    for text in of_part.chain(findings.damage.iter_mut().map(|damage| &mut damage.cause)) {
        *text = tidy(text);
    }
}

fn sighting(message: &v1::Sighting) -> Option<(Looked, v1::Sighting)> {
    let v1::LookOrder { repository_id, cluster_id, volume_id, .. } = message.order.clone()?;
    let replaced =
        message.replaced.iter().take(STANDBYS_MAX).map(|(old, new)| (tidy(old), tidy(new))).collect();
    let repository = RepositoryId::from_message(repository_id).ok()?;
    let backup = |one: &v1::SightedBackup| v1::SightedBackup { name: tidy(&one.name), ..one.clone() };
    let newest = message.newest.as_ref().map(backup);
    let grouped = message.grouped.iter().take(GROUPED_MAX).map(backup).collect();
    let group = message.group.iter().take(rules::GROUP_MEMBERS_MAX).copied().collect();
    let (trouble, notices) = (tidy(&message.trouble), message.notices.clone());
    let lingering_keys = message.lingering_keys.iter().take(ENTRIES_MAX).map(|id| tidy(id)).collect();
    let looked = (repository, ClusterId::from_slice(&cluster_id)?, VolumeId(volume_id));
    Some((
        looked,
        v1::Sighting {
            order: message.order.clone(),
            trouble,
            newest,
            notices,
            grouped,
            group,
            lingering_keys,
            replaced,
        },
    ))
}

/// These texts can quote a server, and end up in the state and on terminals.
pub(super) fn tidy(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).map(|one| if one.is_control() { ' ' } else { one }).collect()
}
