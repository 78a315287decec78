//! A volume's source, and who needs its snapshots, in words.

use super::words::{self, progress};
use crate::units::duration::human;
use quoin_api::v1::{Keeping, Snapshot, Volume};
use std::collections::BTreeSet;
use std::time::Duration;

/// How many of those who need something are named.
const NAMED_MAX: usize = 4;

/// What `volume show` says about them.
pub(crate) fn fields(volume: &Volume) -> Vec<(&'static str, String)> {
    let mut fields = Vec::new();
    if let Some(series) = volume.standby.as_ref().and_then(|standby| standby.series.as_ref()) {
        fields.push(("standby of", format!("{} in repository {}", series.volume, series.repository)));
    }
    if let Some(source) = &volume.source {
        let name = if volume.source_name.is_empty() { "lost" } else { &volume.source_name };
        let why = match volume.restoring().and_then(|restore| restore.backup.as_ref()) {
            Some(backup) if !source.fill => format!(" in repository {}", backup.repository),
            Some(backup) => format!(" in repository {}, until it is copied", backup.repository),
            None if source.mark == 0 => String::new(),
            None => ", until the rollback is copied".to_owned(),
        };
        fields.push(("source", format!("{name}{why}")));
    }
    fields.extend(volume.fill.as_ref().map(|fill| ("copied", progress(fill))));
    fields.extend((!volume.source_trouble.is_empty()).then(|| ("problem", volume.source_trouble.clone())));
    fields.extend(volume.retained.then(|| ("retained for", kept_for(volume))));
    fields
}

/// Why a deleted volume is still there.
pub(crate) fn kept_for(volume: &Volume) -> String {
    let Some(bin) = volume.bin else { return needs_of(volume) };
    let deleted =
        words::time(bin.deleted_unix_ms).map(|time| format!(", deleted {time}")).unwrap_or_default();
    let left = human(Duration::from_secs(volume.bin_left_ms.div_ceil(1000)));
    format!("undelete ({left} left{deleted})")
}

/// Why a deleted volume stays, apart from the bin.
pub(crate) fn needs_of(volume: &Volume) -> String {
    let keeps_own = volume.bin.is_none_or(|bin| bin.keeping() != Keeping::Unspecified);
    let visible = volume.snapshots.iter().filter(|snapshot| keeps_own && !snapshot.hidden).count();
    let needs: BTreeSet<String> =
        volume.snapshots.iter().flat_map(|snapshot| needs(volume, snapshot)).collect();
    let own = (visible > 0).then(|| words::count(visible, "snapshot", "snapshots"));
    // A job is the only reason that the volume's description leaves out.
    let is_for_job = |snapshot: &Snapshot| snapshot.hidden && needed_by(volume, snapshot).is_empty();
    let job = volume.snapshots.iter().any(is_for_job).then(|| "a backup".to_owned());
    first_few(own.into_iter().chain(needs).chain(job).collect())
}

/// Who needs a snapshot; empty if nobody does.
pub(crate) fn needed_by(volume: &Volume, snapshot: &Snapshot) -> String {
    first_few(needs(volume, snapshot).collect())
}

fn needs<'a>(volume: &'a Volume, snapshot: &'a Snapshot) -> impl Iterator<Item = String> {
    let dependents = volume.dependents.iter().filter(|dependent| dependent.snapshot == snapshot.id);
    let dependents = dependents.map(|dependent| match dependent.volume == volume.name {
        true if volume.standby.is_some() => "the standby".to_owned(),
        true => "a rollback".to_owned(),
        false => format!("volume {}", dependent.volume),
    });
    let holds = snapshot.holds.iter().map(|hold| format!("hold {hold}"));
    dependents.chain(holds).chain((!snapshot.for_clone.is_empty()).then(|| "a new clone".to_owned()))
}

fn first_few(mut all: Vec<String>) -> String {
    if all.len() > NAMED_MAX {
        all.truncate(NAMED_MAX);
        all.push("and others".to_owned());
    }
    all.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::examples::a_volume;
    use quoin_api::v1::{Dependent, Source};

    #[test]
    fn a_retained_volume_says_for_whom() {
        let mut volume = Volume { retained: true, ..a_volume() };
        assert_eq!(kept_for(&volume), "1 snapshot");
        volume.snapshots[0].hidden = true;
        assert_eq!(kept_for(&volume), "a backup");
        volume.snapshots[0].holds = vec!["backup".to_owned()];
        volume.dependents = vec![Dependent { snapshot: 6, volume: "test".to_owned() }];
        assert_eq!(kept_for(&volume), "hold backup, volume test");
        volume.dependents = (0..9).map(|n| Dependent { snapshot: 6, volume: format!("v{n}") }).collect();
        assert_eq!(
            needed_by(&volume, &volume.snapshots[0]),
            "volume v0, volume v1, volume v2, volume v3, and others"
        );
    }

    #[test]
    fn a_fill_shows_its_progress_and_what_holds_it_up() {
        let fill =
            quoin_api::v1::Fill { done_bytes: 1 << 30, total_bytes: 4 << 30, detail: "no room".to_owned() };
        let (source, source_name) = (Some(Source::default()), "db@monday".to_owned());
        let volume = Volume { source, source_name, fill: Some(fill), ..a_volume() };
        assert_eq!(words::activity(&volume).unwrap(), "ready, filling 25 %");
        assert_eq!(
            fields(&volume),
            [("source", "db@monday".to_owned()), ("copied", "1 GiB of 4 GiB (25 %): no room".to_owned())]
        );
        assert_eq!(progress(&quoin_api::v1::Fill::default()), "starting");
    }
}
