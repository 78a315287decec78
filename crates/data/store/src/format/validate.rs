//! Checks checkpoints and records for impossible values. Their content is untrusted, even if the checksum is right.

use crate::Error;
use crate::format::COUNT_MAX;
use crate::format::checkpoint::{Checkpoint, LayerState, ReplicaState};
use crate::format::entry::Layer;
use crate::maps::pool::CHUNK_ENTRIES;
use quoin_types::limits::{LAYERS_MAX, SEGMENT_BYTES_MAX};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};

/// The highest number that a layer may have, so that later ones have room.
pub(crate) const LAYER_MAX: Layer = Layer(u32::MAX / 2);

/// Refuses impossible checkpoints. Numbers that only rise must have room to do so, the journal's files must be as
/// [`crate::Options`] allows, and the replicas as [`crate::Engine::create_replica`] makes them.
pub(crate) fn check_checkpoint(checkpoint: &Checkpoint) -> Result<(), Error> {
    let Checkpoint { number, lsn, position, incarnation, geometry, replicas, .. } = checkpoint;
    let is_possible = [*number, lsn.0, *position, *incarnation].iter().all(|number| *number < COUNT_MAX)
        && position.is_multiple_of(BLOCK_BYTES)
        && geometry.first_file < u32::MAX / 2
        && geometry.files <= 1024
        && geometry.file_bytes <= 1 << 34
        && geometry.file_bytes.is_multiple_of(BLOCK_BYTES)
        && replicas.is_sorted_by(|a, b| a.id < b.id)
        && replicas.iter().all(is_replica);
    is_possible.then_some(()).ok_or_else(|| Error::corrupt("the checkpoint", "it contains impossible values"))
}

fn is_replica(state: &ReplicaState) -> bool {
    let ascends = |layers: &[LayerState]| layers[0].layer < layers[1].layer;
    is_segment(state.segment_bytes)
        && state.entries().is_sorted_by(|a, b| a.0 < b.0)
        && state.entries().all(|(extent, _)| u64::from(extent.0) * EXTENT_BYTES < state.segment_bytes)
        && state.last_layer <= LAYER_MAX
        && state.layers.len() <= LAYERS_MAX
        && state.layers.windows(2).all(ascends)
        && state.layers.first().is_none_or(|first| first.layer > Layer::LIVE)
        && state.layers.last().is_none_or(|last| last.layer <= state.last_layer)
        && state.layers.iter().flat_map(|layer| &layer.chunks).all(|(number, _)| {
            *number < (state.segment_bytes.div_ceil(EXTENT_BYTES) as u32).div_ceil(CHUNK_ENTRIES)
        })
}

/// Whether [`crate::Engine::create_replica`] accepts a segment of this size.
pub(crate) fn is_segment(bytes: u64) -> bool {
    (1..=SEGMENT_BYTES_MAX).contains(&bytes) && bytes.is_multiple_of(BLOCK_BYTES)
}
