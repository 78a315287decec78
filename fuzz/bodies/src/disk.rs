//! The targets for the disk format. The first byte of each input selects the disk to edit, how it is started, and
//! whether checksums are corrected afterwards. So the code behind a right and a wrong checksum is reached.

use crate::edits::{damage, forge};
use crate::exercise::{Start, exercise};
use crate::layout;
use crate::source::Source;
use crate::template::{Kind, Template, template};
use quoin_disk::MemDir;

/// A disk to edit, the mode (an odd one leaves checksums wrong), and the rest of the input.
fn begin(input: &[u8]) -> Option<(&'static Template, MemDir, u8, Source<'_>)> {
    let mut source = Source(input);
    let mode = source.u8()?;
    let kind = match mode >> 6 {
        0 | 1 => Kind::Plain,
        2 => Kind::WithGap,
        _ => Kind::WithLosses,
    };
    let template = template(kind, mode & 1 != 0);
    Some((template, template.image.process_crash(), mode >> 1, source))
}

fn start_of(input: &[u8]) -> Start {
    if input[0] & 32 == 0 { Start::AllMaps } else { from_summary(input) }
}

/// The first byte has no bit left for this choice.
fn from_summary(input: &[u8]) -> Start {
    if input.len() % 2 == 1 { Start::SurveyFirst } else { Start::SurveyLast }
}

/// Any bytes as the superblock and the record of starts, either as they are or combined with the valid ones by XOR.
pub(crate) fn superblock(input: &[u8]) {
    let Some((_, image, mode, source)) = begin(input) else { return };
    let (first, second) = source.0.split_at(source.0.len().min(if mode & 2 == 0 { 64 } else { 4096 }));
    for (name, bytes, is_kept, repair) in [
        ("superblock", first, mode & 4 != 0, layout::repair_superblock as fn(&mut [u8])),
        ("starts", second, mode & 8 != 0, layout::repair_starts),
    ] {
        if is_kept {
            continue;
        }
        let mut content = layout::read(&image, name);
        if mode & 16 == 0 {
            content.iter_mut().zip(bytes).for_each(|(byte, mask)| *byte ^= mask);
        } else {
            content = bytes.to_vec();
        }
        if mode & 1 == 0 {
            repair(&mut content);
        }
        layout::replace(&image, name, &content);
    }
    exercise(&image, start_of(input), None);
}

/// Edits of the checkpoints, or any bytes instead of one.
pub(crate) fn checkpoint(input: &[u8]) {
    let Some((_, image, mode, mut source)) = begin(input) else { return };
    let is_checkpoint = |name: &str| name.starts_with("checkpoint.");
    match mode >> 1 & 3 {
        0 => layout::replace(&image, "checkpoint.0", source.0),
        1 => layout::replace(&image, "checkpoint.1", source.0),
        _ => forge(&image, is_checkpoint, &mut source),
    }
    if mode & 1 == 0 {
        for name in ["checkpoint.0", "checkpoint.1"] {
            let mut content = layout::read(&image, name);
            layout::repair_checkpoint(&mut content);
            layout::replace(&image, name, &content);
        }
    }
    exercise(&image, start_of(input), None);
}

/// Edits of the journal's files.
pub(crate) fn journal(input: &[u8]) {
    let Some((_, image, mode, mut source)) = begin(input) else { return };
    forge(&image, |name| name.starts_with("journal."), &mut source);
    if mode & 1 == 0 {
        layout::repair_journal(&image);
    }
    exercise(&image, start_of(input), None);
}

/// Edits of the extent maps, including those of layers.
pub(crate) fn map(input: &[u8]) {
    let Some((_, image, mode, mut source)) = begin(input) else { return };
    forge(&image, |name| name.starts_with("map.") || name == "layers", &mut source);
    if mode & 1 == 0 {
        let checkpoints = ["checkpoint.0", "checkpoint.1"].map(|name| layout::read(&image, name));
        let mut layers = layout::read(&image, "layers");
        checkpoints.iter().for_each(|checkpoint| layout::repair_layers(&mut layers, checkpoint));
        layout::replace(&image, "layers", &layers);
        for replica in 1..5 {
            let name = format!("map.{replica}");
            let mut content = layout::read(&image, &name);
            if !content.is_empty() {
                layout::repair_map(&mut content, replica);
                layout::replace(&image, &name, &content);
            }
        }
    }
    exercise(&image, start_of(input), None);
}

/// Edits of the summary of the maps.
pub(crate) fn summary(input: &[u8]) {
    let Some((_, image, mode, mut source)) = begin(input) else { return };
    forge(&image, |name| name.starts_with("summary."), &mut source);
    if mode & 1 == 0 {
        for name in ["summary.0", "summary.1"] {
            let mut content = layout::read(&image, name);
            layout::repair_summary(&mut content);
            layout::replace(&image, name, &content);
        }
    }
    exercise(&image, from_summary(input), None);
}

/// Damage to all files, as by failing disks. Checksums are not corrected, so no data may be served that was never
/// written.
pub(crate) fn disk_open(input: &[u8]) {
    let Some((template, image, _, mut source)) = begin(input) else { return };
    damage(&image, template, &mut source);
    exercise(&image, start_of(input), Some(&template.history));
}
