//! Random chains of sources, compared with looking up each block by itself.

use super::*;
use quoin_types::random::Random;

fn chain(random: &mut Random) -> Vec<Model> {
    let level = |_| {
        let size_bytes = random.between(1, 24 * 16) * BLOCK_BYTES;
        let mut extents = BTreeMap::new();
        for extent in 0..size_bytes.div_ceil(EXTENT_BYTES) {
            let version = random.pick(&[10, 60, 80]);
            let fill = if random.one_in(4) { 0 } else { random.between(1, 255) as u8 };
            extents.extend(random.one_in(2).then_some((extent, (version, fill))));
        }
        Model { size_bytes, segment_bytes: random.pick(&[1, 3, 8, 64]) * EXTENT_BYTES, extents }
    };
    (0..4).map(level).collect()
}

fn fill_at(levels: &[Model], at: u64) -> u8 {
    let [own, sources @ ..] = levels else { unreachable!("the last level inherits nothing") };
    match own.extent(at) {
        _ if at >= own.size_bytes => 0,
        (version, fill) if sources.is_empty() || version > 0 => fill,
        _ => fill_at(sources, at),
    }
}

#[test]
fn every_block_comes_from_the_first_level_that_has_changed_it() {
    for seed in 0..60 {
        let random = &mut Random::new(seed);
        let levels = chain(random)[..random.between(1, 4) as usize].to_vec();
        let first = levels[0].clone();
        // The first lacks most segments.
        let earlier = [(20, BLOCK_BYTES), (70, first.size_bytes)];
        let earlier = earlier.map(|(id, size_bytes)| SizedSnapshot { id: SnapshotId(id), size_bytes });
        let mut rig = Rig::connected(levels.clone(), earlier.to_vec());
        for _ in 0..8 {
            let (offset, length) =
                (random.below(26 * 16) * BLOCK_BYTES, random.between(1, 300) * BLOCK_BYTES);
            let blocks = || (offset..offset + length).step_by(BLOCK_BYTES as usize);
            let mut ask = |rig: &mut Rig, request| {
                rig.submit(1, request);
                rig.answer_with(|rig, _, message| rig.reply(message, random.between(1, 30)));
            };
            ask(&mut rig, Request::Read { offset, length });
            assert_eq!(rig.fills(), blocks().map(|at| fill_at(&levels, at)).collect::<Vec<_>>(), "{seed}");
            for since in [None, Some(earlier[0]), Some(earlier[1])] {
                ask(&mut rig, Request::Status { offset, length, since: since.map(|since| since.id) });
                let is_unchanged = |since: SizedSnapshot, at: u64| {
                    let was_empty = at - at % first.segment_bytes >= since.size_bytes;
                    let is_older = first.extent(at).0 <= if was_empty { 0 } else { since.id.0 };
                    offset >= first.size_bytes || is_older
                };
                let state = |at| match since {
                    Some(since) if is_unchanged(since, at) => BlockState::Unchanged,
                    _ => state_of(fill_at(&levels, at)),
                };
                let states = rig.states();
                assert_eq!(
                    states,
                    blocks().take(states.len()).map(state).collect::<Vec<_>>(),
                    "{seed} {since:?}"
                );
            }
        }
    }
}

#[test]
fn a_level_is_asked_only_once_what_it_inherits() {
    let clone = Model { extents: [(1, (5, 77))].into(), ..Model::full(4) };
    let mut rig = Rig::connected(vec![clone, Model::full(4)], Vec::new());
    let mut questions = 0;
    for (extent, fill) in [(0, 1), (1, 77), (3, 4), (0, 1)] {
        rig.submit(1, Request::Read { offset: extent * EXTENT_BYTES, length: BLOCK_BYTES });
        rig.answer_with(|rig, _, message| {
            questions += usize::from(matches!(message, Message::Changes(_)));
            rig.reply(message, u64::MAX)
        });
        assert_eq!(rig.fills(), [fill]);
    }
    assert_eq!(questions, 1);
}

#[test]
fn requests_begin_again_if_the_chain_changes() {
    let clone = Model { extents: BTreeMap::new(), ..Model::full(1) };
    let mut rig = Rig::connected(vec![clone, Model::full(1)], Vec::new());
    rig.submit(1, Request::Read { offset: 0, length: BLOCK_BYTES });
    rig.levels.pop();
    rig.locate(Located::At(rig.location(&NODES)));
    rig.answer();
    assert_eq!(rig.fills(), [0]);
}
