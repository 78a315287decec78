//! Blocks that no copy in reach has, and copies that differ.

use super::{Problem, Rank};
use crate::remark::Remark;
use crate::view::{View, excluded::first_few};
use quoin_api::v1;
use quoin_cluster::{Snapshot, Volume};
use quoin_types::units::size::Size;
use std::collections::BTreeSet;

/// One line for a volume with lost blocks, with the first of them and the best way out.
pub(super) fn lost(view: &View<'_>, volume: &Volume, message: &v1::Volume) -> Option<Problem> {
    let name = &volume.name;
    let Some(first) = message.lost.first() else {
        let text = format!(
            "volume {name}: its copies have more damage than they can list, so reads may fail until it is repaired"
        );
        return view.may_hide_lost_blocks(volume).then(|| (Rank::Endangered, text.into()));
    };
    let snapshots: BTreeSet<&String> = message.lost.iter().flat_map(|range| &range.snapshots).collect();
    let snapshots: Vec<String> = snapshots.into_iter().map(|snapshot| format!("{name}@{snapshot}")).collect();
    let is_live = message.lost.iter().any(|range| range.live);
    let place = match (is_live, snapshots.is_empty()) {
        (true, true) => String::new(),
        (true, false) => format!(", also in {}", first_few(&snapshots)),
        (false, _) => format!(" in {}", first_few(&snapshots)),
    };
    let more = if message.lost.len() > 1 { " and more" } else { "" };
    let nodes: BTreeSet<String> =
        view.copies_that_may_help(volume).iter().map(|copy| view.node_name(copy.node)).collect();
    let way_out = match Vec::from_iter(nodes).as_slice() {
        [] if is_live && volume.standby.is_some() => "it restores them from its backup by itself".to_owned(),
        [] if is_live => "overwrite them or restore them from a backup".to_owned(),
        [] => without_snapshots(view, volume, message),
        nodes => format!(
            "the copy on {} may have them, so bring it back before you give them up",
            first_few(nodes)
        ),
    };
    let (length, offset) = (Size(first.length), first.offset);
    let text = format!(
        "volume {name}: {length} at byte {offset}{more} are lost{place}, and reading them fails: {way_out}; "
    );
    Some((Rank::Endangered, Remark::suggest(&text, &format!("quoin volume show {name}"), " lists them")))
}

/// How to get rid of the snapshots with lost blocks. D3: those that volumes inherit from stay when they are deleted.
fn without_snapshots(view: &View<'_>, volume: &Volume, message: &v1::Volume) -> String {
    let is_hit =
        |snapshot: &&Snapshot| message.lost.iter().any(|range| range.snapshots.contains(&snapshot.name));
    let dependents =
        volume.snapshots.iter().filter(is_hit).flat_map(|snapshot| view.state.dependents(snapshot.id));
    let heirs: BTreeSet<String> =
        dependents.filter(|other| other.id != volume.id).map(|other| other.name.clone()).collect();
    match Vec::from_iter(heirs).as_slice() {
        [] => "delete the snapshots that lack them".to_owned(),
        heirs => format!(
            "delete the snapshots that lack them; their clones lack them, too ({}), so flatten those, delete their earlier snapshots, and overwrite the blocks there",
            first_few(heirs)
        ),
    }
}

/// One line for a volume whose copies differ in a way that Quoin cannot decide (rule V2).
pub(super) fn undecided(volume: &Volume) -> Option<Problem> {
    let (name, first) = (&volume.name, volume.comparison.as_ref()?.undecided.first()?);
    let text = format!(
        "volume {name}: its copies differ at byte {}, and nothing shows which is right; ",
        first.offset
    );
    Some((
        Rank::Endangered,
        Remark::suggest(&text, &format!("quoin volume verify {name}"), " checks again, and says what to do"),
    ))
}
