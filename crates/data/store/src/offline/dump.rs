//! Prints what is on a disk that no engine has open.

use crate::Error;
use crate::format::Salt;
use crate::format::checkpoint::{Checkpoint, LayerState, ReplicaState};
use crate::format::entry::{Cell, Entry, Layer};
use crate::format::record::{Body, ExtentChange, Record};
use crate::format::starts::{self, Starts};
use crate::offline::Offline;
use crate::offline::report::Report;
use crate::startup::open::{BadSectors, lock, read_checkpoint, read_superblock, read_whole};
use quoin_disk::Dir;
use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;

/// Writes what is on a disk that no process uses, as text for people: superblock, starts, checkpoints, records and map
/// entries.
pub fn dump(dir: &Arc<dyn Dir>, out: &mut dyn fmt::Write) -> Result<(), Error> {
    let text = |_: fmt::Error| Error::io("writing the dump")(ErrorKind::WriteZero.into());
    let (identity, format) = read_superblock(&**dir)?;
    let salt = Salt::of_disk(identity.disk);
    let lock = lock(&**dir)?;
    writeln!(out, "superblock: {identity:?}, format {}", format as u32).map_err(text)?;
    let starts =
        Starts::latest(&read_whole(&**dir, starts::NAME, BadSectors::Fail)?.unwrap_or_default(), salt);
    writeln!(out, "starts: {starts:?}").map_err(text)?;
    for number in 0..2 {
        let Some(checkpoint) = read_checkpoint(&**dir, number, salt)? else {
            writeln!(out, "checkpoint.{number}: not valid").map_err(text)?;
            continue;
        };
        let Checkpoint { number: count, lsn, position, incarnation, geometry, .. } = checkpoint;
        writeln!(
            out,
            "checkpoint.{number}: number {count}, lsn {lsn}, position {position}, incarnation {incarnation}, {geometry:?}"
        )
        .map_err(text)?;
    }
    drop(lock);
    let offline = Offline::open(dir, &mut Report::default())?;
    let mut reader = offline.reader();
    while let Some((records, whole)) = reader.next_batch()? {
        for record in &records {
            writeln!(out, "{}", Line(record)).map_err(text)?;
        }
        if !whole {
            break;
        }
    }
    writeln!(out, "journal: ends at {}; durable at least to {}", reader.end(), reader.durable)
        .map_err(text)?;
    let replayed = offline.replay(&mut Report::default())?;
    for found in replayed.replicas.into_values() {
        write!(out, "{}", ReplicaLines(&found.state)).map_err(text)?;
        let file = offline.map_file(&found)?;
        for piece in found.pieces() {
            for (extent, cell) in found.cells(&offline, &replayed.pool_digests, file.as_deref(), piece)? {
                writeln!(out, "  {}extent {extent}: {}", LayerPrefix(piece.layer), CellText(cell))
                    .map_err(text)?;
            }
        }
    }
    Ok(())
}

/// The layer of an extent, unless it is the live one.
struct LayerPrefix(Layer);

impl fmt::Display for LayerPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == Layer::LIVE { Ok(()) } else { write!(f, "layer {} ", self.0.0) }
    }
}

/// An entry of a map.
struct CellText(Option<Cell>);

impl fmt::Display for CellText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(Cell::Entry(entry @ Entry { slot, version, zero_mask, borrowed, loss, .. })) => {
                match slot {
                    Some(slot) => write!(f, "slot {}", slot.0)?,
                    None => write!(f, "no slot")?,
                }
                let at_most = if loss.is_version_unknown { "at most " } else { "" };
                write!(f, ", version {at_most}{version}, zero {zero_mask:016b}")?;
                if entry.inherited() != 0 {
                    write!(f, ", inherited {:016b}", entry.inherited())?;
                }
                if loss.is_some() {
                    write!(f, ", lost {:016b}", loss.blocks)?;
                }
                borrowed.map_or(Ok(()), |it| write!(f, ", borrows {:016b} from slot {}", it.mask, it.slot.0))
            }
            Some(Cell::Empty) => write!(f, "never written"),
            Some(Cell::Unwritten) => write!(f, "not written then"),
            Some(Cell::Lost) => write!(f, "lost"),
            None => write!(f, "its map entry is damaged"),
        }
    }
}

/// A replica, without its extents.
struct ReplicaLines<'a>(&'a ReplicaState);

impl fmt::Display for ReplicaLines<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ReplicaState { id, segment_bytes, position, layers, .. } = self.0;
        writeln!(f, "copy {id}: {segment_bytes} bytes, position {position}")?;
        for LayerState { layer, snapshot, seq, deleted, folded, .. } in layers {
            let deleted =
                if *deleted { format!(", deleted, folded to extent {folded}") } else { String::new() };
            writeln!(f, "  layer {}: snapshot {snapshot} at {seq}{deleted}", layer.0)?;
        }
        Ok(())
    }
}

/// A record in one line.
struct Line<'a>(&'a Record);

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { lsn, replica, position, body, .. } = self.0;
        write!(f, "record {lsn}: copy {replica}, ")?;
        match body {
            Body::Create { segment_bytes, meta } => {
                write!(f, "create, {segment_bytes} bytes, meta of {} bytes", meta.len())?;
            }
            Body::Drop => write!(f, "drop")?,
            Body::Meta(meta) => write!(f, "meta of {} bytes", meta.len())?,
            Body::Extents { .. } => write!(f, "extents")?,
            Body::Zero { first, count, version, .. } => {
                write!(f, "zero, {count} from {first}, version {version}")?;
            }
            Body::Snapshot { layer, snapshot } => write!(f, "snapshot {snapshot}, layer {}", layer.0)?,
            Body::Delete { layer } => write!(f, "layer {} deleted", layer.0)?,
            Body::Fold { layer, through: Some(through), .. } => {
                write!(f, "layer {} folded to extent {through}", layer.0)?;
            }
            Body::Fold { layer, through: None, .. } => write!(f, "layer {} gone", layer.0)?,
        }
        for change in body.changes() {
            let ExtentChange { extent, layer, data_mask, placed_mask, inherited_mask, cell, .. } = change;
            let (prefix, cell) = (LayerPrefix(*layer), CellText(Some(*cell)));
            write!(f, " [{prefix}{extent}: {cell}, data {data_mask:04x} placed {placed_mask:04x}")?;
            if *inherited_mask != 0 {
                write!(f, " inherited {inherited_mask:04x}")?;
            }
            change.copy_from.map_or(Ok(()), |slot| write!(f, " copied from slot {}", slot.0))?;
            write!(f, "]")?;
        }
        position.map_or(Ok(()), |position| write!(f, ", position {position}"))
    }
}
