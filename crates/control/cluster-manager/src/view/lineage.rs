//! What people are told about a volume's source, and about the volumes that need its snapshots.

use super::View;
use crate::remark::Remark;
use quoin_api::v1;
use quoin_cluster::{Segment, Source, Volume};

/// How many of a snapshot's dependents are named.
const DEPENDENTS_MAX: usize = 16;

/// The segments of a volume that a source of it covers.
pub(crate) fn inherited(source: Source, from: &Volume) -> impl Iterator<Item = &Segment> {
    from.segments.iter().take(source.size_bytes.div_ceil(from.segment_bytes) as usize)
}

/// Suggests that a volume gives up a source that is lost.
pub(super) fn forget_source(volume: &Volume, why: &str) -> Remark {
    Remark::suggest(
        why,
        &format!("quoin volume set {} --forget-source", volume.name),
        " continues without it",
    )
}

impl View<'_> {
    /// Adds the state of a volume's source, and the volumes that depend on its snapshots.
    pub(crate) fn fill_lineage(&self, message: &mut v1::Volume, volume: &Volume) {
        for (snapshot, shown) in volume.snapshots.iter().zip(&mut message.snapshots) {
            shown.incomplete = !self.state.is_complete(snapshot);
            let dependents = self.state.dependents(snapshot.id).take(DEPENDENTS_MAX);
            let named =
                dependents.map(|other| v1::Dependent { snapshot: snapshot.id.0, volume: other.name.clone() });
            message.dependents.extend(named);
        }
        let Some(source) = volume.source else { return };
        let backup = volume.restoring().map(|restore| restore.backup.to_string());
        message.source_name = backup.or_else(|| self.source_name(&source)).unwrap_or_default();
        message.source_trouble = self.source_trouble(volume).unwrap_or_default().text;
        message.temporary = volume.is_temporary();
        message.fill = volume.is_filling().then(|| self.fill(volume));
    }

    /// `VOLUME@SNAPSHOT`, unless that is gone.
    fn source_name(&self, source: &Source) -> Option<String> {
        let (volume, snapshot) = self.state.snapshot_of(source)?;
        Some(format!("{}@{}", volume.name, snapshot.name))
    }

    fn fill(&self, volume: &Volume) -> v1::Fill {
        match self.live.current_report(volume).and_then(|report| report.fill_of(volume)) {
            Some(report) => v1::Fill {
                done_bytes: report.done_bytes.min(report.total_bytes),
                total_bytes: report.total_bytes,
                detail: report.detail.clone(),
            },
            None if volume.attachment.is_some() => v1::Fill::default(),
            None => v1::Fill { detail: "it waits for a gateway".to_owned(), ..v1::Fill::default() },
        }
    }

    /// The other volumes that a volume inherits from.
    pub(crate) fn ancestors(&self, volume: &Volume) -> impl Iterator<Item = (Source, &Volume)> {
        let with_owner = |source| Some((source, self.state.snapshot_of(&source)?.0));
        self.state.sources(volume.source).filter_map(with_owner).filter(|(_, from)| from.id != volume.id)
    }

    /// Why some of what a volume inherits cannot be read, in words; `None` if all of it can.
    pub(crate) fn source_trouble(&self, volume: &Volume) -> Option<Remark> {
        if !self.state.is_whole(volume.source) {
            return Some(forget_source(volume, "its source is lost, at least in part; "));
        }
        if let Some(restore) = volume.restoring() {
            return self.restore_trouble(volume, restore);
        }
        // N7: one copy is enough, even if its segment has no majority.
        let is_away = |segment: &Segment| !segment.members().any(|(replica, _)| self.state.is_there(replica));
        self.ancestors(volume).find_map(|(source, from)| {
            let is_online = |node| self.state.nodes().get(node).is_some_and(|node| node.health.is_online());
            let outline = self.state.outline(from);
            if !outline.is_wiped && outline.nodes.iter().all(is_online) {
                return None;
            }
            let name = self.source_name(&source).filter(|_| inherited(source, from).any(is_away))?;
            Some(format!(
                "no copy of a part of its source {name} is online: what is inherited from there has to wait"
            ).into())
        })
    }
}
