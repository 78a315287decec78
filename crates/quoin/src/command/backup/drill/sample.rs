//! Reads a sample of a restored volume through its gateway. The mover verifies what it downloads, and the gateway
//! decrypts it.
//!
//! The drill asks the mover which ranges hold data, so that the sample of a thin volume is not all holes. To answer,
//! the mover reads the backup's whole index.

use crate::client::Client;
use crate::command::backup::check::BAR;
use crate::command::wait::Progress;
use crate::failure::{Failure, Kind};
use quoin_api::v1;
use quoin_attach::Probe;
use quoin_nbd::Errno;
use quoin_nbd::client::ReadEnd;
use quoin_reader_shell::{Answer, Error, Found, Request, Snapshot, ranges};
use quoin_types::block::BlockState;
use quoin_types::{ClusterId, EXTENT_BYTES, SnapshotId, VolumeId};
use std::time::Duration;

const MILLION: u32 = 1_000_000;
const READS_MAX: usize = 32;
/// How long to wait for an answer. A mover says after a minute why it has none.
const PATIENCE: Duration = Duration::from_secs(90);

/// Chooses the first extent, and others at even distances from a random one. So each has the same chance.
struct Chooser {
    per_million: u32,
    credit: u32,
}

impl Chooser {
    fn new(per_million: u32, random: u32) -> Self {
        Self { per_million, credit: MILLION + random % MILLION }
    }

    fn takes_next(&mut self) -> bool {
        let is_taken = self.credit >= MILLION;
        self.credit = self.credit % MILLION + self.per_million;
        is_taken
    }
}

/// Adds what it has read to `verified_bytes`, also if it fails.
pub(super) async fn verify(
    client: &Client,
    volume: &v1::Volume,
    probe: &mut Probe,
    per_million: u32,
    verified_bytes: &mut u64,
) -> Result<(), Failure> {
    let mut index = open_backup(client, volume).await?;
    let mut chooser = Chooser::new(per_million, u32::from_le_bytes(quoin_backup_shell::random()));
    let (mut bar, mut at, size_bytes) = (Progress::new(client.output, BAR), 0, index.size_bytes());
    while at < size_bytes {
        index.submit(Request::Status { offset: at, length: size_bytes - at, since: None });
        let (_, Answer::Status(runs) | Answer::Changes { runs, .. }) =
            index.next().await.map_err(|error| unread(&error))?
        else {
            unreachable!("the reader was asked for no data");
        };
        let (data, end) = ranges(at, &runs, |state| !matches!(state, BlockState::Hole | BlockState::Zero));
        for range in data {
            for offset in range.clone().step_by(EXTENT_BYTES as usize).filter(|_| chooser.takes_next()) {
                probe.submit(offset, EXTENT_BYTES.min(range.end - offset) as u32);
                if probe.in_flight() >= READS_MAX {
                    *verified_bytes += next_read(probe).await?;
                    bar.show(offset, size_bytes, "verifying".to_owned());
                }
            }
        }
        at = end;
        bar.show(at, size_bytes, "verifying".to_owned());
    }
    while probe.in_flight() > 0 {
        *verified_bytes += next_read(probe).await?;
    }
    Ok(())
}

async fn open_backup(client: &Client, volume: &v1::Volume) -> Result<Snapshot, Failure> {
    let ids = ClusterId::from_slice(&volume.reference().cluster_id).zip(volume.restoring());
    let (cluster, restore) = ids.ok_or_else(|| {
        Failure::failed(format!("volume {} no longer has the backup as its source", volume.name))
    })?;
    let request = v1::LocateRequest::by_ids(cluster, VolumeId(volume.id), SnapshotId(restore.id));
    let found = Found::ask(&client.managers(), request).await?;
    Ok(Snapshot::open(client.managers(), found, PATIENCE))
}

/// The length of the next read that succeeds.
async fn next_read(probe: &mut Probe) -> Result<u64, Failure> {
    let lost = |error| {
        Failure::unavailable(format!("the connection to the gateway has ended: {error}"))
            .hint("`quoin status` shows the gateways")
    };
    match tokio::time::timeout(PATIENCE, probe.next()).await.map_err(|_| stalled())?.map_err(lost)? {
        ReadEnd { errno: 0, length, .. } => Ok(length.into()),
        ReadEnd { errno, offset, .. } if errno == Errno::Io.code() => Err(damaged("data", offset)),
        ReadEnd { errno, .. } => {
            Err(Failure::failed(format!("the gateway has refused a read with error {errno}"))
                .hint("see the gateway's log"))
        }
    }
}

fn unread(error: &Error) -> Failure {
    match error {
        Error::Damaged(offset) => damaged("index", *offset),
        Error::Stalled(_) => stalled(),
        Error::Deleted | Error::NoBase => Failure::failed("the temporary volume was deleted meanwhile"),
    }
}

fn damaged(what: &str, offset: u64) -> Failure {
    Failure::new(Kind::Damaged, format!("its {what} at byte {offset} cannot be read"))
        .hint("`quoin backup check` lists all the damage; other backups may share it")
}

fn stalled() -> Failure {
    Failure::unavailable(format!("a read has had no answer for {} s", PATIENCE.as_secs()))
        .hint("the gateway and this machine must reach the movers, which `quoin status` lists")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_its_size_is_never_empty_and_can_have_any_extent() {
        let taken = |per_million, random| {
            let mut chooser = Chooser::new(per_million, random);
            (0..1000).filter(|_| chooser.takes_next()).collect::<Vec<usize>>()
        };
        assert_eq!((taken(0, u32::MAX), taken(MILLION, 0).len()), (vec![0], 1000));
        let mut is_seen = [false; 1000];
        for sample in (0..MILLION).step_by(10_000).map(|random| taken(50_000, random)) {
            assert!((50..=51).contains(&sample.len()), "{sample:?}");
            sample.into_iter().for_each(|extent| is_seen[extent] = true);
        }
        assert_eq!(is_seen, [true; 1000]);
    }
}
