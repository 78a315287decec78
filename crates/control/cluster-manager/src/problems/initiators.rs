//! iSCSI initiators that have lost their path to the gateway with their volume.

use super::{Problem, Rank};
use crate::live::Presence;
use crate::remark::Remark;
use crate::view::{View, excluded::first_few};
use quoin_types::{GatewayId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// The longest iSCSI name.
const NAME_CHARS_MAX: usize = 223;

/// What is known about one initiator and one gateway.
#[derive(Default)]
struct Path {
    volumes: BTreeSet<String>,
    /// Whether it still logs in at other gateways. Otherwise its machine may simply be off.
    keeps_trying: bool,
}

/// One line for each such path, however many volumes use it.
pub(super) fn find(view: &View<'_>) -> Vec<Problem> {
    let mut paths = BTreeMap::<(&str, &GatewayId), Path>::new();
    let online =
        view.live.gateways().iter().filter(|(id, _)| view.live.gateway_presence(id) == Presence::Online);
    let usage_of = |id: VolumeId| {
        let volume = view.state.volumes().get(&id)?;
        Some((volume, &volume.serving()?.gateway, view.live.current_report(volume)?.iscsi.as_deref()?))
    };
    for (_, report) in online {
        let has_silent = report
            .attachments
            .iter()
            .filter(|(_, it)| it.iscsi.as_ref().is_some_and(|it| !it.silent.is_empty()));
        for (volume, owner, usage) in has_silent.filter_map(|(id, _)| usage_of(*id)) {
            for initiator in &usage.silent {
                paths.entry((initiator, owner)).or_default().volumes.insert(volume.name.clone());
            }
        }
        for failed in &report.failed_redirects {
            // Any login since then may have been this initiator's.
            if let Some((volume, owner, usage)) = usage_of(VolumeId(failed.volume))
                && (volume.epoch.0, usage.logins) == (failed.epoch, failed.logins)
            {
                let path = paths.entry((&failed.initiator, owner)).or_default();
                path.volumes.insert(volume.name.clone());
                path.keeps_trying = true;
            }
        }
    }
    paths.into_iter().map(|((initiator, gateway), path)| in_words(initiator, gateway, path)).collect()
}

fn in_words(initiator: &str, gateway: &GatewayId, path: Path) -> Problem {
    let initiator: String = initiator.chars().filter(|c| !c.is_control()).take(NAME_CHARS_MAX).collect();
    let volumes = first_few(&Vec::from_iter(path.volumes));
    let (rank, fact, advice) = match path.keeps_trying {
        true => (
            Rank::Endangered,
            format!("iSCSI initiator {initiator} cannot reach gateway {gateway}, which serves {volumes}"),
            "check the network between them, and that gateway's `iscsi_advertise`",
        ),
        false => (
            Rank::Notable,
            format!(
                "iSCSI initiator {initiator} no longer answers gateway {gateway}, which serves {volumes}"
            ),
            "check that its machine is on, and the network between them",
        ),
    };
    (rank, Remark::from(advice).as_advice_for(fact))
}
