//! `quoin snapshot export`.

use super::names;
use crate::client::{Client, Cluster};
use crate::command::image::{self, Image};
use crate::command::keys::KeyFlags;
use crate::command::volume::lookup;
use crate::command::wait::Progress;
use crate::failure::{Failure, Kind};
use crate::units::duration::Period;
use crate::units::size::Size;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::LocateRequest;
use quoin_cipher::Cipher;
use quoin_reader_shell::{Answer, Error, Found, Request, Snapshot, ranges};
use quoin_types::block::BlockState;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The size of a read, and how many are in flight.
const READ_BYTES: u64 = 1 << 20;
const READS_MAX: usize = 32;
/// After how long without an answer the progress line says so.
const QUIET_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The snapshot. `VOLUME SNAPSHOT` means the same
    #[arg(value_name = "VOLUME@SNAPSHOT")]
    volume: String,
    #[arg(hide = true)]
    name: Option<String>,
    /// The raw image to create
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Write zeros in place of blocks that are lost, and list those ranges
    #[arg(long)]
    skip_damaged: bool,
    /// How long to wait while no copy answers
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    #[arg(num_args = 0..=1, default_missing_value = "60s")]
    wait: Period,
    #[command(flatten)]
    keys: KeyFlags,
}

pub(crate) async fn run(client: &Client, args: ExportArgs) -> Result<Report, Failure> {
    let (volume, name) = names::one(&args.volume, args.name.as_deref())?;
    if args.to == Path::new("-") {
        return Err(Failure::bad_usage("an export cannot be written to standard output")
            .hint(format!("a gateway can stream it: `nbdcopy nbd://GATEWAY/{volume}@{name} -`")));
    }
    let located = lookup::ask_about(client, volume, Cluster::locate, LocateRequest::by_names(volume, name));
    let found = Found::try_from(located.await?)?;
    let id = found.of.snapshot.0;
    let cipher = args.keys.cipher(found.wrapped_key.as_ref()).await?;
    let mut snapshot = Snapshot::open(client.managers(), found, args.wait.0);
    let (size_bytes, interrupted) = (snapshot.size_bytes(), quoin_service::shutdown::on_signal());
    let mut image = Image::create(&args.to, size_bytes, args.force)?;
    let bar = Progress::new(client.output, "{bar:30} {percent:>3} %, {msg}, {elapsed}");
    let copied = interrupted
        .run_until_cancelled(copy(&mut snapshot, cipher.as_ref(), &mut image, args.skip_damaged, bar))
        .await;
    let lost = copied.ok_or_else(|| Failure::failed("the export was interrupted; no file was created"))??;
    let (data_bytes, file) = (image.finish()?, args.to.display().to_string());
    let mut text: String = lost
        .iter()
        .map(|range| format!("lost: {} bytes at byte {}\n", range.end - range.start, range.start))
        .collect();
    text += &format!(
        "exported {volume}@{name} to {file}: {}, with {} of data\n",
        Size(size_bytes),
        Size(data_bytes)
    );
    let json = serde_json::json!({
        "volume": volume,
        "name": name,
        "id": id,
        "file": file,
        "size_bytes": size_bytes,
        "data_bytes": data_bytes,
        "damage": image::damage(&lost),
    });
    if lost.is_empty() {
        return Ok(Report::new(text, json));
    }
    Report::new(text, json).print(client.output)?;
    Err(image::has_zeros(&file, &lost))
}

/// The reads in flight, and the blocks that no copy has.
#[derive(Default)]
struct Reads {
    /// The length of each, by its offset.
    open: BTreeMap<u64, u64>,
    /// The ends of ranges, by their starts.
    lost: BTreeMap<u64, u64>,
}

impl Reads {
    fn submit(&mut self, snapshot: &mut Snapshot, offset: u64, length: u64) {
        snapshot.submit(Request::Read { offset, length });
        self.open.insert(offset, length);
    }

    /// Narrows a read that has met damage down to extents, and those to blocks.
    fn failed(&mut self, snapshot: &mut Snapshot, offset: u64) {
        let Some(length) = self.open.remove(&offset) else { return };
        let end = offset + length;
        if length <= BLOCK_BYTES {
            return self.note_lost(offset..end);
        }
        let step = if length > EXTENT_BYTES { EXTENT_BYTES } else { BLOCK_BYTES };
        (offset..end).step_by(step as usize).for_each(|at| self.submit(snapshot, at, step.min(end - at)));
    }

    fn note_lost(&mut self, Range { start, end }: Range<u64>) {
        let end = self.lost.remove(&end).unwrap_or(end);
        let before = self.lost.range(..start).next_back().filter(|(_, last)| **last == start);
        self.lost.insert(before.map_or(start, |(first, _)| *first), end);
    }
}

/// Reads only what has data. The next part of the map is fetched while the last reads of this one are in flight.
/// Returns the ranges that were skipped.
async fn copy(
    snapshot: &mut Snapshot,
    cipher: Option<&Cipher>,
    image: &mut Image,
    may_skip: bool,
    mut bar: Progress,
) -> Result<Vec<Range<u64>>, Failure> {
    let size_bytes = snapshot.size_bytes();
    let mut unread = VecDeque::<Range<u64>>::new();
    let mut plain = vec![0; READ_BYTES as usize];
    let (mut mapped_to, mut is_mapping, mut reads, mut read_bytes) = (0, false, Reads::default(), 0);
    loop {
        while reads.open.len() < READS_MAX
            && let Some(Range { start: offset, end }) = unread.pop_front()
        {
            let length = READ_BYTES.min(end - offset);
            if offset + length < end {
                unread.push_front(offset + length..end);
            }
            reads.submit(snapshot, offset, length);
        }
        if unread.is_empty() && !is_mapping && mapped_to < size_bytes {
            snapshot.submit(Request::Status {
                offset: mapped_to,
                length: size_bytes - mapped_to,
                since: None,
            });
            is_mapping = true;
        }
        if reads.open.is_empty() && !is_mapping {
            return Ok(reads.lost.into_iter().map(|(start, end)| start..end).collect());
        }
        let done = unread.front().map_or(mapped_to, |next| next.start);
        let Ok(answer) = tokio::time::timeout(QUIET_MAX, snapshot.next()).await else {
            bar.show(done, size_bytes, "waiting for a copy to answer".to_owned());
            continue;
        };
        match answer {
            // The map is damaged here. Reads show what is left.
            Err(Error::Damaged(offset)) if may_skip && is_mapping && offset == mapped_to => {
                (mapped_to, is_mapping) = (size_bytes.min(offset + READ_BYTES), false);
                unread.push_back(offset..mapped_to);
            }
            Err(Error::Damaged(offset)) if may_skip => reads.failed(snapshot, offset),
            Err(error) => return Err(failure(&error)),
            Ok((offset, Answer::Status(runs) | Answer::Changes { runs, .. })) => {
                let (found, end) =
                    ranges(offset, &runs, |state| !matches!(state, BlockState::Hole | BlockState::Zero));
                unread.extend(found);
                (mapped_to, is_mapping) = (end, false);
            }
            Ok((mut offset, Answer::Read(pieces))) => {
                reads.open.remove(&offset);
                for piece in pieces {
                    let plain = &mut plain[..piece.len()];
                    if let Some(cipher) = cipher {
                        cipher.decrypt(offset, &piece, plain);
                    }
                    image.write(offset, if cipher.is_some() { &plain[..] } else { &piece[..] })?;
                    offset += piece.len() as u64;
                    read_bytes += piece.len() as u64;
                }
            }
        }
        bar.show(done, size_bytes, format!("{} read", Size(read_bytes)));
    }
}

fn failure(error: &Error) -> Failure {
    let (kind, hint) = match error {
        Error::Deleted | Error::NoBase => {
            (Kind::NotFound, "`quoin snapshot list` shows the snapshots that exist")
        }
        Error::Damaged(_) => (
            Kind::Failed,
            "`quoin status` shows whether a missing copy may be intact; --skip-damaged exports the rest",
        ),
        Error::Stalled(_) => (
            Kind::Unavailable,
            "`quoin status` shows which storage nodes are online; this machine must reach their addresses",
        ),
    };
    Failure::new(kind, format!("{error}; no file was created")).hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_blocks_become_ranges_in_whatever_order_they_fail() {
        let mut reads = Reads::default();
        [3, 7, 1, 2].into_iter().for_each(|block| reads.note_lost(block..block + 1));
        assert_eq!(reads.lost, [(1, 4), (7, 8)].into());
    }
}
