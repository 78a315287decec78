//! The target for the small parsers of settings, names and labels. Each gets the whole input.

use quoin_api::{pools, zones};
use quoin_cluster::Labels;
use quoin_cluster::labels::Selector;
use quoin_gateway::access::{NbdRules, Rules};
use quoin_load::PowerCut;
use quoin_load_shell::Export;
use quoin_restore::returning::Origin;
use quoin_restore::{ClaimRecord, returning};
use quoin_types::identity::Principal;
use quoin_types::units::duration::{Period, human};
use quoin_types::units::rate::Rate;
use quoin_types::units::size::Size;
use quoin_types::{KeyName, ReleaseNumber, SnapshotName, WrappedKey, import_name};
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

pub(crate) fn texts(input: &[u8]) {
    if let Ok(key) = WrappedKey::parse(input) {
        assert_eq!(key.to_bytes(), input);
    }
    let text = &*String::from_utf8_lossy(input);
    amounts(text);
    names(text);
    origin(text);
    claim_record(text);
    power_cut(text);
    access_files(text);
}

/// What is shown of a value is read as that value, or as nearly that if it was rounded.
fn amounts(text: &str) {
    if let Ok(size @ Size(bytes)) = text.parse() {
        assert_eq!(bytes.to_string().parse(), Ok(size));
        // The largest are rounded up to what no number holds.
        let Size(shown) = size.to_string().parse().unwrap_or(Size(u64::MAX));
        assert!(shown.abs_diff(bytes) <= bytes / 16, "{bytes} bytes are shown as {size}");
    }
    if let Ok(rate @ Rate(bytes)) = text.parse() {
        assert_eq!(format!("{bytes}B/s").parse(), Ok(rate));
    }
    if let Ok(Period(duration)) = text.parse() {
        let Period(shown) = human(duration).parse().expect("a duration that was shown");
        assert!(shown <= duration && (shown >= duration / 2 || duration.as_millis() == 0));
    }
}

fn names(text: &str) {
    shown_again::<KeyName>(text);
    shown_again::<Principal>(text);
    shown_again::<Selector>(text);
    if let Some(name) = SnapshotName::parse(text) {
        assert_eq!(SnapshotName::parse(&name.to_string()), Some(name));
    }
    if let Some(release) = ReleaseNumber::of(text) {
        assert_eq!(ReleaseNumber::of(&release.to_string()), Some(release));
    }
    let (volume, pass) = import_name::split(text);
    assert_eq!(pass.map_or(volume.to_owned(), |pass| import_name::of_pass(volume, pass)), text);
    // This opens no connection.
    drop(Export::from_uri(text, Duration::ZERO));
    if let Ok(list) = zones::parse(text) {
        assert_eq!(zones::parse(&list).as_ref(), Ok(&list));
        assert!(text.split(',').all(|zone| zones::contain(&list, zone.trim())) && !zones::contain(&list, ""));
    }
    if pools::check_name(text).is_ok() {
        assert!(format!("{}={text}", pools::LABEL).parse::<Selector>().is_ok(), "no label can show the pool");
    }
}

fn shown_again<T: FromStr + Display>(text: &str) {
    if let Ok(shown) = text.parse::<T>().map(|value| value.to_string()) {
        assert_eq!(shown.parse::<T>().ok().map(|value| value.to_string()), Some(shown));
    }
}

fn origin(text: &str) {
    if let Some(origin) = Origin::read(&[(Origin::LABEL.to_owned(), text.to_owned())].into()) {
        assert_eq!(Origin::read(&[origin.to_label()].into()).as_ref(), Some(&origin));
        assert!(!origin.in_words(u64::MAX).is_empty());
    }
    let name = returning::deletion_snapshot_name(text.parse().unwrap_or(0));
    assert!(returning::is_deletion_snapshot(&name));
}

/// The lines as a claim's mount options, and the text as each label of its record.
fn claim_record(text: &str) {
    let record = ClaimRecord {
        namespace: "shop".to_owned(),
        name: "db".to_owned(),
        access_modes: vec!["ReadWriteOnce".to_owned()],
        volume_mode: "Filesystem".to_owned(),
        mount_options: text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect(),
        reclaim_policy: "Delete".to_owned(),
        ..ClaimRecord::default()
    };
    let (labels, _) = record.changes(&Labels::new());
    assert_eq!(ClaimRecord::read(&labels).as_ref(), Some(&record));
    for key in labels.keys() {
        let mut edited = labels.clone();
        edited.insert(key.clone(), text.to_owned());
        ClaimRecord::read(&edited);
        let (set, removed) = record.changes(&edited);
        edited.extend(set);
        edited.retain(|key, _| !removed.contains(key));
        assert_eq!(edited, labels, "the operator does not mend a label");
    }
}

/// The text as the label of a record, and as its lines.
fn power_cut(text: &str) {
    assert!(PowerCut::from_header(text.as_bytes()).is_none_or(|read| read.flushed() == 0));
    let Some(mut record) = PowerCut::new(1, 8, text) else { return };
    assert_eq!(PowerCut::from_header(record.header().as_bytes()).as_ref(), Some(&record));
    record.take_line(text.as_bytes());
    assert_eq!(record.flushed(), 0, "a line without a checksum counts");
}

/// A mistake names a line that the file has.
fn access_files(text: &str) {
    let mistakes = [Rules::parse(text).err(), NbdRules::parse(text, "root:x:0:0::/:/bin/sh\n").err()];
    for mistake in mistakes.into_iter().flatten().map(|mistake| mistake.to_string()) {
        let line = mistake.strip_prefix("line ").and_then(|rest| rest.split_once(':')?.0.parse().ok());
        assert!(line.is_some_and(|line| (1..=text.split('\n').count()).contains(&line)), "{mistake}");
    }
}
