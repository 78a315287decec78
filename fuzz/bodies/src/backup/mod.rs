//! Repositories of backups: forged by somebody with the key, or damaged by their store.

mod layout;

use crate::source::Source;
use bytes::Bytes;
use layout::{CONTENTS, EXTENT_BYTES, EXTENTS, JOB, KEY_FILE, PACKS, PIN, SERIES};
use quoin_backup::{
    self as backup, Accepted, Bucket, Changes, Description, Error, Image, JobId, Key, MemoryBucket,
};
use quoin_backup::{
    Order, PackId, PinId, Progress, Repository, Sample, Series, SourceCall, Subject, Task, Tuning, Volume,
};
use quoin_types::SnapshotId;
use quoin_types::block::{BlockRun, BlockState};
use std::ops::Range;

const SIZE_BYTES: u64 = (EXTENTS * EXTENT_BYTES) as u64;
const EDITS_MAX: usize = 8;

/// Any bytes as edits of what is sealed, and as text.
pub(crate) fn forged(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    drop(Key::from_file(&text));
    let spellings = [
        text.parse::<Series>().map(|id| id.to_string()),
        text.parse::<JobId>().map(|id| id.to_string()),
        text.parse::<PackId>().map(|id| id.to_string()),
        text.parse::<PinId>().map(|id| id.to_string()),
    ];
    assert!(spellings.into_iter().flatten().all(|spelling| spelling == text));

    let bucket = layout::repository(|number, content| {
        let mut source = Source(input);
        for _ in 0..=source.pick(EDITS_MAX).unwrap_or(0) {
            // Most edits are of contents, because a changed zstd frame rarely gets any further.
            let target = source
                .pick(5 * CONTENTS)
                .map(|pick| if pick < 2 * CONTENTS + PACKS { pick } else { pick % CONTENTS });
            let mut other = Vec::new();
            edit(&mut source, if target == Some(number) { &mut *content } else { &mut other });
        }
    });
    let is_read = exercise(bucket, false) == Ok(true);
    assert!(is_read || !input.is_empty(), "the documented format is not understood");
}

/// Any bytes as damage to objects.
pub(crate) fn damage(input: &[u8]) {
    let (mut bucket, mut source) = (layout::repository(|_, _| {}), Source(input));
    let names: Vec<String> = bucket.objects.keys().cloned().collect();
    let mut harm = |source: &mut Source<'_>| {
        let (name, other) = (&names[source.pick(names.len())?], source.pick(4 * names.len())?);
        let mut object = bucket.objects.remove(name)?.to_vec();
        match names.get(other) {
            Some(other) => object = bucket.objects.get(other)?.to_vec(),
            None => drop(edit(source, &mut object)),
        }
        bucket.objects.insert(name.clone(), object.into())
    };
    (0..=source.pick(3).unwrap_or(0)).for_each(|_| drop(harm(&mut source)));
    if let Err(error) = exercise(bucket, true) {
        let is_named = error.is_damage() || matches!(error, Error::Newer { .. } | Error::NoRepository);
        assert!(is_named && !input.is_empty(), "{error}");
    }
}

/// Takes the same bytes from the source whatever it is applied to.
fn edit(source: &mut Source<'_>, bytes: &mut Vec<u8>) -> Option<()> {
    let (how, place, number) = (source.pick(6)?, usize::from(source.u16()?), source.number()?);
    // All that is not zeros is near the beginning of a node.
    let at = place % (bytes.len().min(if place % 8 == 0 { usize::MAX } else { 600 }) + 1);
    let mut overwrite =
        |at: usize, new: &[u8]| bytes.iter_mut().skip(at).zip(new).for_each(|(old, new)| *old = *new);
    match how {
        0 => overwrite(at, &[number as u8]),
        1 => overwrite(at - at % 4, &(number as u32).to_le_bytes()),
        2 => bytes.truncate(at),
        3 => drop(bytes.splice(at..at, source.slice()?.iter().copied())),
        4 => *bytes.get_mut(at)? ^= 1 << (number % 8),
        _ => replace_json_number(bytes, at, number)?,
    }
    Some(())
}

fn replace_json_number(bytes: &mut Vec<u8>, from: usize, number: u64) -> Option<()> {
    let start =
        from + 1 + bytes[from..].windows(2).position(|pair| pair[0] == b':' && pair[1].is_ascii_digit())?;
    let digits = bytes[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    bytes.splice(start..start + digits, number.to_string().bytes());
    // A manifest states the length of its JSON, which is followed by one entry.
    if bytes.get(4) == Some(&b'{') {
        let length = bytes.len().checked_sub(4 + 52)? as u32;
        bytes[..4].copy_from_slice(&length.to_le_bytes());
    }
    Some(())
}

/// What the volume contains. Its second snapshot has changed only in the first extent.
fn content(snapshot: u64, range: Range<u64>) -> Vec<u8> {
    let extents = [if snapshot == 1 { 0 } else { 9 }, 1, 2].map(|byte| vec![byte; EXTENT_BYTES]);
    extents.concat()[range.start as usize..range.end as usize].to_vec()
}

fn answer(call: SourceCall) {
    match call {
        SourceCall::Read { range, reply } => reply.send(Ok(vec![Bytes::from(content(2, range))])),
        SourceCall::Changes { range, since, reply } => {
            let state =
                if range.start == 0 || since.is_none() { BlockState::Data } else { BlockState::Unchanged };
            reply.send(Ok(Changes { runs: vec![BlockRun { blocks: 16, state }], point: None }));
        }
    }
}

/// Runs every operation, and returns whether reading back has found no damage. Unless the repository is genuine, its data
/// may be anything.
fn exercise(mut store: MemoryBucket, is_genuine: bool) -> Result<bool, Error> {
    let ((bucket, mut calls), (source, mut questions)) = (Bucket::new(), backup::Source::new());
    let mut task = Task::new(async {
        let repository = Repository::open(bucket, &Key::new(KEY_FILE)).await?;
        let others = (
            repository.backups(SERIES).await.map(drop),
            backup::read_pin(&repository, SERIES, PIN).await.map(drop),
            backup::notices(&repository).await.map(drop),
            backup::read_notice(&repository, SERIES, PIN).await.map(drop),
        );
        let was_read = read(&repository, JOB, is_genuine.then_some(1)).await;
        let findings = backup::check(&repository, SERIES, JOB, Sample::ALL, drop).await;
        let is_sound = findings.as_ref().is_ok_and(backup::Findings::is_sound);
        assert!(!is_sound || was_read.is_ok(), "the check has missed: {was_read:?}");
        let read_back = backup::read_back(&repository, SERIES, Some(Accepted(JOB)), "", true).await;
        let is_verified = read_back.is_ok_and(|part| part.damage.is_none());
        assert!(!is_verified || !is_genuine || was_read.is_ok(), "reading back has missed: {was_read:?}");

        let order = |number| Order { series: SERIES, job: JobId { number, ..JOB }, accepted: None };
        backup::edit(&repository, order(6), |draft| {
            findings.iter().for_each(|findings| draft.note(findings));
        })
        .await?;
        let volume = Volume { name: "db".to_owned(), ..Volume::default() };
        let about = Description { name: "two".to_owned(), volume, ..Description::default() };
        let subject = Subject {
            snapshot: SnapshotId(2),
            size_bytes: SIZE_BYTES,
            segment_bytes: 131_072,
            lineage: String::new(),
            about,
        };
        let (next, progress) = (order(7), Progress::default());
        backup::back_up(&repository, next, &subject, &source, Tuning::default(), &progress).await?;
        let is_pinned = backup::pins(&repository, SERIES).await == Ok(vec![PIN]);
        let collected = backup::collect(&repository, SERIES, Accepted(next.job)).await;
        let is_read = read(&repository, JOB, None).await.is_ok();
        assert!(is_read || !is_sound || !is_pinned, "a collection has harmed a sound backup");
        let next_read = read(&repository, next.job, is_genuine.then_some(2)).await;
        assert!(next_read.is_ok() || !is_genuine, "the next backup has inherited damage: {next_read:?}");
        others
            .0
            .and(others.1)
            .and(others.2)
            .and(others.3)
            .and(was_read)
            .and(next_read)
            .and(collected.map(drop))?;
        findings?.problems.pop().map_or(Ok(is_verified), Err)
    });
    loop {
        if let Some(result) = task.poll() {
            return result;
        }
        let answered = std::iter::from_fn(|| questions.take()).map(answer).count();
        let carried_out = std::iter::from_fn(|| calls.take()).map(|call| store.carry_out(call)).count();
        assert!(answered + carried_out > 0, "it hangs");
    }
}

async fn read(repository: &Repository, id: JobId, snapshot: Option<u64>) -> Result<(), Error> {
    let image = Image::open(repository, SERIES, id, 0).await?;
    let data = image.read(0..SIZE_BYTES).await?.concat();
    assert!(snapshot.is_none_or(|snapshot| data == content(snapshot, 0..SIZE_BYTES)), "wrong data");
    assert!(!image.changes(None, 0..SIZE_BYTES).await?.is_empty());
    Ok(())
}
