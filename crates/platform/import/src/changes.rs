//! Decides what to write, so that a part of the volume equals the source and takes no space for zeroes.

use quoin_load_shell::Change;
use quoin_types::BLOCK_BYTES;
use quoin_types::block::is_zeros;

const BLOCK: usize = BLOCK_BYTES as usize;

/// The changes that turn `present` into `wanted`, both at `offset`. `None` stands for zeroes.
pub(crate) fn between<'a>(offset: u64, present: Option<&[u8]>, wanted: &'a [u8]) -> Vec<Change<'a>> {
    // For each block: nothing, or whether to trim it.
    let need = |(index, block): (usize, &[u8])| match present {
        Some(present) => (present[index * BLOCK..][..BLOCK] != *block).then(|| is_zeros(block)),
        None => (!is_zeros(block)).then_some(false),
    };
    let needs: Vec<Option<bool>> = wanted.chunks(BLOCK).enumerate().map(need).collect();
    let (mut changes, mut at) = (Vec::new(), 0);
    for run in needs.chunk_by(|one, next| one == next) {
        let data = &wanted[at..][..run.len() * BLOCK];
        changes.extend(run[0].map(|trims| Change { offset: offset + at as u64, data, trims }));
        at += data.len();
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn exactly_the_blocks_that_differ_are_changed_and_no_zeroes_are_written(
            blocks in prop::collection::vec((0..3u8, 0..3u8), 0..20),
            is_empty: bool,
        ) {
            // Only its last byte tells a block from zeroes.
            let block = |last: u8| [&[0; BLOCK - 1][..], &[last]].concat();
            let mut present = Vec::from_iter(blocks.iter().flat_map(|pair| block(if is_empty { 0 } else { pair.0 })));
            let wanted = Vec::from_iter(blocks.iter().flat_map(|pair| block(pair.1)));
            for change in between(8192, (!is_empty).then_some(&present), &wanted) {
                let place = present[change.offset as usize - 8192..].chunks_mut(BLOCK);
                for (old, new) in place.zip(change.data.chunks(BLOCK)) {
                    prop_assert!(old != new && change.trims == is_zeros(new));
                    old.copy_from_slice(new);
                }
            }
            prop_assert!(present == wanted);
        }
    }
}
