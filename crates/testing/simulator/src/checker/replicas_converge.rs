//! After the faults, all replicas of a segment are equal, bit for bit, and so are their copies of each snapshot.

use crate::world::{NodeProcess, World, options, registers};
use bytes::Bytes;
use quoin_cluster::{SnapshotState, Volume};
use quoin_store::{Engine, Error, ExtentContent, ExtentOutcome, View};
use quoin_types::extent::ExtentInfo;
use quoin_types::{
    BLOCK_BYTES, BLOCKS_PER_EXTENT, BootId, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, SnapshotId,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The registers of each snapshot, with their values.
pub(crate) type Shown = BTreeMap<SnapshotId, Vec<(u64, u64)>>;

/// Opens each node's disk as the node would find it at a start, but without its faults, and without taking its space.
pub(super) fn open_disks(world: &World) -> Vec<Option<Engine>> {
    let open = |process: &NodeProcess| {
        let disk = Arc::new(process.disk.files().process_crash());
        Engine::open(disk, None, BootId([0; 16]), options(&world.setup)).ok().map(|(engine, _)| engine)
    };
    world.nodes.iter().map(open).collect()
}

/// Checks all segments of a volume and returns what its snapshots show.
pub(super) fn check(
    world: &mut World,
    engines: &mut [Option<Engine>],
    volume: &Volume,
) -> Result<Shown, String> {
    let mut shown = Shown::default();
    for (index, segment) in (0..).zip(&volume.segments) {
        // A snapshot covers only the segments that existed when it was requested.
        let from = index * volume.segment_bytes;
        let kept = volume
            .snapshots
            .iter()
            .filter(|snapshot| snapshot.state == SnapshotState::Ready && from < snapshot.size_bytes);
        let views = kept.map(|snapshot| View::Snapshot(snapshot.id)).chain([View::Live]);
        // L5: what is lost beyond the volume's end stays so.
        let within = volume.size_bytes.saturating_sub(from);
        let bytes = volume.segment_bytes.min(if world.observer.harm.is_any() { within } else { u64::MAX });
        for view in views {
            world.trace.line(world.now, || format!("{}, segment {index}: {view:?} is compared", volume.name));
            let mut first: Option<(ReplicaId, Vec<ExtentContent>)> = None;
            for (replica, _) in segment.members() {
                let engine = world.node_index(replica.node).and_then(|node| engines[node].as_mut());
                let engine =
                    engine.ok_or_else(|| format!("the disk of replica {} cannot be opened", replica.id))?;
                let content = content(engine, replica.id, view, bytes)
                    .map_err(|problem| format!("{view:?}: {problem}"))?;
                match &first {
                    None => first = Some((replica.id, content)),
                    Some((other, theirs)) => compare((*other, theirs), (replica.id, &content), bytes)
                        .map_err(|problem| format!("segment {index}, {view:?}: {problem}"))?,
                }
            }
            let has_data =
                first.iter().flat_map(|(_, extents)| extents).any(|extent| !extent.data.is_empty());
            if view == View::Live && volume.retained.is_some() && has_data {
                return Err(format!("it is retained and trimmed, but segment {index} has data"));
            }
            if let (View::Snapshot(id), Some((_, content))) = (view, first) {
                let values = shown.entry(id).or_default();
                for content in content {
                    let (at, stored) = (from + content.extent.byte_offset(), bytes_of(&content)?);
                    values.extend(registers(at, &world.observer.keys.plain(volume.id, at, &stored))?);
                }
            }
        }
    }
    Ok(shown)
}

pub(super) fn bytes_of(content: &ExtentContent) -> Result<Vec<u8>, String> {
    let mut whole = vec![0; EXTENT_BYTES as usize];
    let absent = content.zero_mask | content.loss.blocks;
    let (block_bytes, mut data) = (BLOCK_BYTES as usize, content.data.chunks(BLOCK_BYTES as usize));
    for block in (0..BLOCKS_PER_EXTENT as usize).filter(|block| absent >> block & 1 == 0) {
        let stored = data.next().ok_or("an extent has less data than it says")?;
        whole[block * block_bytes..][..block_bytes].copy_from_slice(stored);
    }
    Ok(whole)
}

/// F6: the blocks that are marked as inherited.
pub(super) fn marks_of(content: &ExtentContent) -> u16 {
    quoin_types::extent::inherited_blocks(content.zero_mask, &content.checksums)
}

/// As much of an extent as a copy has.
pub(super) fn read(
    engine: &mut Engine,
    replica: ReplicaId,
    view: View,
    extent: ExtentIndex,
) -> Result<ExtentContent, Error> {
    let outcome = engine.read_extent(replica, view, extent).and_then(|plan| engine.finish_extent(plan));
    match outcome {
        Ok(ExtentOutcome::Data(content) | ExtentOutcome::Damaged { rest: content, .. }) => Ok(content),
        Ok(ExtentOutcome::Retry(_)) => unreachable!("nobody else uses this engine"),
        Err(Error::Corrupt { .. }) => {
            Ok(ExtentContent::new(extent, ExtentInfo::unknown(Seq::ZERO), Bytes::new()))
        }
        Err(error) => Err(error),
    }
}

/// The blocks of an extent that lie within the first `bytes` of its segment, one bit each.
fn blocks_within(extent: ExtentIndex, bytes: u64) -> u16 {
    let count = (bytes - extent.byte_offset()).min(EXTENT_BYTES) / BLOCK_BYTES;
    !u16::MAX.unbounded_shl(count as u32)
}

/// The extents with the first `bytes` of a segment, which must all be sound.
pub(super) fn content(
    engine: &mut Engine,
    replica: ReplicaId,
    view: View,
    bytes: u64,
) -> Result<Vec<ExtentContent>, String> {
    let sound = |extent: ExtentIndex| match read(engine, replica, view, extent) {
        Ok(content) if content.loss.blocks & blocks_within(extent, bytes) == 0 => Ok(content),
        Ok(_) => Err(format!("replica {replica} is damaged at extent {}", extent.0)),
        Err(error) => Err(format!("replica {replica} cannot be read at extent {}: {error}", extent.0)),
    };
    (0..bytes.div_ceil(EXTENT_BYTES) as u32).map(ExtentIndex).map(sound).collect()
}

fn compare(
    (one, ours): (ReplicaId, &[ExtentContent]),
    (other, theirs): (ReplicaId, &[ExtentContent]),
    bytes: u64,
) -> Result<(), String> {
    for (a, b) in ours.iter().zip(theirs) {
        let different = (a.zero_mask ^ b.zero_mask) | (marks_of(a) ^ marks_of(b));
        if different & blocks_within(a.extent, bytes) != 0 || a.data != b.data {
            return Err(format!(
                "replicas {one} and {other} differ at extent {} (versions {} and {})",
                a.extent.0, a.version, b.version
            ));
        }
    }
    Ok(())
}
