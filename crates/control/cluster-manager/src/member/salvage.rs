//! An operator's request to continue a volume that has lost its majority (rule D2).

use super::amendments::referred_to;
use super::managers::check_format;
use super::request::Refused;
use super::step::{Context, Point, Step, Until};
use super::volumes::TIME_TO_ANSWER;
use crate::live::{NoSalvage, Remains};
use quoin_api::v1::{self, SalvageLoss};
use quoin_cluster::amendment::Salvage;
use quoin_cluster::{Amendment, Command, Format, RefusalKind, SegmentAt, Volume};
use quoin_types::{ReplicaId, SnapshotId};

/// Answers with the plan, and carries it out first if it is the one that the operator has accepted.
pub(super) fn salvage(
    asked: &v1::SalvageVolumeRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    match cx.unless_repeated(point) {
        Point::Begun => return Ok(Step::Read),
        Point::Applied(Err(refusal)) if refusal.kind() == RefusalKind::Stale => return Ok(Step::Read),
        Point::Applied(result) => {
            result?;
            return Ok(Step::Answer(asked.accepted.clone().unwrap_or_default().into()));
        }
        Point::Current | Point::Look(_) => {}
    }
    check_format(cx, Format::V6)?;
    let volume = referred_to(cx.state, asked.volume.as_ref())?;
    let members = volume.served_segments().iter().flat_map(|segment| segment.members());
    for (replica, _) in members.filter(|(replica, _)| cx.state.is_there(replica)) {
        cx.live.inspect(replica, cx.now);
    }
    let remains = Remains::of(cx.state, cx.live, volume, cx.now);
    if !remains.is_known() && cx.has_time_for(TIME_TO_ANSWER) {
        return Ok(Step::Wait(Until::Decidable));
    }
    let plan = remains.plan().map_err(|why| refusal(why, volume, cx))?;
    match &asked.accepted {
        None => Ok(Step::Answer(plan.into())),
        Some(accepted) if *accepted == plan => {
            Ok(Step::Propose(Command::AmendVolume { volume: volume.id, amendment: amendment(volume, &plan) }))
        }
        Some(_) => Err(Refused::precondition(
            format!(
                "what is left of volume `{}` has changed in the meantime, so nothing was done",
                volume.name
            ),
            "run the command again",
        )),
    }
}

fn amendment(volume: &Volume, plan: &v1::SalvagePlan) -> Amendment {
    let copy = |source: &v1::SalvageSource| {
        let generation = volume.segments[source.segment as usize].generation;
        (SegmentAt { index: source.segment, generation }, ReplicaId(source.replica))
    };
    Amendment::Salvage(Salvage {
        expected_epoch: volume.epoch,
        copies: plan.sources.iter().map(copy).collect(),
        lost_snapshots: plan.lost_snapshots.iter().map(|snapshot| SnapshotId(snapshot.id)).collect(),
        lossy: plan.sources.iter().any(|source| source.loss() != SalvageLoss::Nothing),
    })
}

fn refusal(why: NoSalvage, volume: &Volume, cx: &Context<'_>) -> Refused {
    let name = &volume.name;
    match why {
        NoSalvage::NotNeeded => Refused::precondition(
            format!("volume `{name}` needs no salvage: every segment has a majority of its copies"),
            "lost copies are rebuilt automatically; if storage nodes report but do not work, stop them first",
        ),
        NoSalvage::NotKnown(node) => Refused::precondition(
            format!("storage node {} has not said what it has of volume `{name}`", cx.view().node_name(node)),
            "try again; if it runs an older version, upgrade it first",
        ),
        NoSalvage::NothingLeft(index) => Refused::precondition(
            format!("no storage node that is online has a usable copy of segment {index} of volume `{name}`"),
            &format!(
                "start one that `quoin volume show {name}` lists; if all are lost for good, `quoin volume delete {name} --force` gives the volume up"
            ),
        ),
    }
}
