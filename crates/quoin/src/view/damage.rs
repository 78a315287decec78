//! A volume's lost blocks, and what a comparison of its copies has found.

use crate::units::size::Size;
use crate::view::words;
use quoin_api::v1::{self, ReplicaHealth, Volume};
use quoin_types::EXTENT_BYTES;
use serde::Serialize;

/// Some bytes of a volume or its snapshots.
#[derive(Serialize)]
pub(crate) struct Range {
    offset_bytes: u64,
    length_bytes: u64,
    live: bool,
    snapshots: Vec<String>,
}

/// The comparison that is running, or else the last one.
#[derive(Serialize)]
pub(crate) struct Comparison {
    running: bool,
    ended: Option<String>,
    complete: bool,
    damaged_extents: u64,
    wrong_extents: u64,
    undecided: Vec<Range>,
}

impl Range {
    pub(crate) fn lost(volume: &Volume) -> Vec<Self> {
        let range = |v1::LostRange { offset, length, live, snapshots }| Self {
            offset_bytes: offset,
            length_bytes: length,
            live,
            snapshots,
        };
        volume.lost.iter().cloned().map(range).collect()
    }

    fn undecided(volume: &Volume) -> Vec<Self> {
        let range = |extent: &v1::UndecidedExtent| Self {
            offset_bytes: extent.offset,
            length_bytes: EXTENT_BYTES,
            live: extent.snapshot == 0,
            snapshots: volume
                .snapshots
                .iter()
                .filter(|it| it.id == extent.snapshot)
                .map(|it| it.name.clone())
                .collect(),
        };
        let all = volume.comparison.iter().flat_map(|last| &last.undecided).map(range);
        all.filter(|range| range.live || !range.snapshots.is_empty()).collect()
    }

    fn line(&self, volume: &str) -> String {
        let snapshots = self.snapshots.iter().map(|name| format!("{volume}@{name}"));
        let places: Vec<String> = self.live.then(|| volume.to_owned()).into_iter().chain(snapshots).collect();
        format!("  {} at byte {}, in {}\n", Size(self.length_bytes), self.offset_bytes, places.join(", "))
    }
}

impl Comparison {
    pub(crate) fn of(volume: &Volume) -> Option<Self> {
        let last = volume.comparison.as_ref()?;
        Some(Self {
            running: last.running,
            ended: words::time(last.ended_unix_ms),
            complete: last.ended_unix_ms > 0 && !last.partial,
            damaged_extents: last.damaged_extents,
            wrong_extents: last.wrong_extents,
            undecided: Range::undecided(volume),
        })
    }
}

/// `1 extent` or `3 extents`.
fn extents(count: u64) -> String {
    format!("{count} {}", if count == 1 { "extent" } else { "extents" })
}

/// What was wrong with the copies, as a part of a sentence; `None` if nothing was.
pub(crate) fn findings(last: &v1::Comparison) -> Option<String> {
    let kinds = [
        (last.damaged_extents, "with damage"),
        (last.wrong_extents, "on which one copy was wrong"),
        (last.undecided.len() as u64, "on which the copies differ"),
    ];
    let found = kinds
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{} {what}", extents(*count)));
    Some(Vec::from_iter(found).join(", ")).filter(|text| !text.is_empty())
}

/// The last comparison, for a field of `volume show`.
pub(crate) fn compared(volume: &Volume) -> Option<String> {
    let last = volume.comparison.as_ref()?;
    if last.running {
        return Some(format!("now, {} % done", last.permille / 10));
    }
    let found = findings(last).map_or("no differences".to_owned(), |found| format!("found {found}"));
    let partial = if last.partial { "; not all copies took part" } else { "" };
    Some(format!("{}: {found}{partial}", words::time(last.ended_unix_ms)?))
}

/// The ranges that are lost and those that differ, each with the ways out.
pub(crate) fn sections(volume: &Volume) -> String {
    let (name, mut text) = (&volume.name, String::new());
    let lost = Range::lost(volume);
    if !lost.is_empty() {
        text += "lost blocks\n";
        text.extend(lost.iter().map(|range| range.line(name)));
        let mut copies = volume.segments.iter().flat_map(|segment| &segment.replicas);
        if copies.any(|copy| matches!(copy.health(), ReplicaHealth::Missing | ReplicaHealth::CatchingUp)) {
            text += "  A copy that is away may have them. Bring it back before you write near them.\n";
        }
        if !volume.dependents.is_empty() {
            text += "  Clones of these snapshots, and rollbacks to them, lack the same blocks. There, overwrite or trim\n";
            text += "  the whole 64 KiB that a block lies in.\n";
        }
        if lost.iter().any(|range| range.live) {
            text += "  Reading them fails. Overwrite or trim them, or restore the volume from a backup.\n";
        }
        if lost.iter().any(|range| !range.snapshots.is_empty()) {
            text += "  Backups of these snapshots fail. Delete the snapshots when you no longer need the rest of them.\n";
        }
        text += "  `quoin snapshot export --skip-damaged` saves the rest of a snapshot.\n";
    }
    let undecided = Range::undecided(volume);
    if !undecided.is_empty() {
        text += "copies differ\n";
        text.extend(undecided.iter().map(|range| range.line(name)));
        text += "  Nothing shows which copy is right, so a read may return either. Overwrite these ranges or restore\n";
        text += &format!(
            "  the volume, delete the snapshots that are named, and run `quoin volume verify {name}`.\n"
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::examples::a_volume;

    #[test]
    fn lost_and_differing_ranges_are_listed_with_their_snapshots_and_the_ways_out() {
        let mut volume = a_volume();
        assert_eq!((sections(&volume), compared(&volume)), (String::new(), None));
        volume.lost =
            vec![v1::LostRange { offset: 8192, length: 4096, live: true, snapshots: vec!["monday".into()] }];
        let undecided = [6, 99].map(|snapshot| v1::UndecidedExtent { offset: 65_536, snapshot }).into();
        volume.comparison =
            Some(v1::Comparison { ended_unix_ms: 1000, wrong_extents: 1, undecided, ..Default::default() });
        let text = sections(&volume);
        assert!(
            text.starts_with(
                "lost blocks\n  4 KiB at byte 8192, in vol1, vol1@monday\n  A copy that is away"
            ),
            "{text}"
        );
        assert!(
            text.contains("copies differ\n  64 KiB at byte 65536, in vol1@monday\n  Nothing shows"),
            "{text}"
        );
        assert!(
            compared(&volume)
                .unwrap()
                .contains("found 1 extent on which one copy was wrong, 2 extents on which")
        );
    }
}
