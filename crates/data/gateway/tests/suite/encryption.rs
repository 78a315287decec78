//! Encrypted volumes (rules K1, K3) over real storage nodes.

use crate::sources::Run;
use crate::world::World;
use quoin_gateway::core::{Buffers, ClientOperation, Reply};
use quoin_os::landing::{CHUNK_BYTES_MAX, Landing};
use quoin_types::block::BlockState;
use quoin_types::random::Random;
use quoin_types::{BLOCK_BYTES as BLOCK, EXTENT_BYTES as EXTENT};
use std::sync::Arc;

fn work(run: &mut Run, random: &mut Random) {
    (0..8).for_each(|_| run.work(random));
    run.check_all();
}

/// Checks that every disk has the volume's contents, each block encrypted with its number in the volume.
#[track_caller]
fn assert_stored(run: &mut Run) {
    let mut expected = vec![0; run.bytes.len()];
    run.world.keys.ciphers.last().unwrap().encrypt(0, &run.bytes, &mut expected);
    assert!(expected != run.bytes, "nothing was written");
    run.world.heal();
    assert!(run.world.contents().iter().all(|stored| *stored == expected));
    run.world.heal();
}

#[test]
fn any_request_works_on_plain_data_and_the_disks_have_ciphertext() {
    for seed in 0..6 {
        let (mut run, random) = (Run::new(seed, 3, 3, 3), &mut Random::new(seed));
        run.world.encrypt();
        work(&mut run, random);
        run.world.restart_gateway();
        work(&mut run, random);
        assert_stored(&mut run);
    }
}

#[test]
fn clones_and_rollbacks_keep_their_contents_under_the_same_key_or_a_new_one() {
    for seed in 0..6 {
        let (mut run, random) = (Run::new(seed, 3, 2, 4), &mut Random::new(seed));
        work(&mut run, random);
        // The first clone has a plain source, and the second one another key.
        for _ in 0..2 {
            let source = run.world.freeze();
            run.world.rekey_from(source);
            run.check_all();
            run.work(random);
            run.fill();
            run.world.end_rekeying();
            run.check_all();
            assert_stored(&mut run);
        }
        let source = run.world.freeze();
        run.world.clone_from(source);
        work(&mut run, random);
        let (earlier, bytes) = (run.world.freeze(), run.bytes.clone());
        work(&mut run, random);
        run.world.roll_back(earlier);
        run.bytes = bytes;
        work(&mut run, random);
    }
}

#[test]
fn compare_and_write_names_the_first_plain_byte_that_differs() {
    let mut run = Run::new(1, 3, 2, 1);
    run.world.encrypt();
    run.write(EXTENT + 512..EXTENT + 612, 5);
    let (expected, data) = (vec![5; 512].into(), vec![6; 512].into());
    let swap = ClientOperation::CompareAndWrite { offset: EXTENT + 512, expected, data };
    assert_eq!(run.ask(swap), Ok(Reply::Differs { at: 100 }));
    run.check_all();
}

#[test]
fn zeros_take_space_only_if_the_client_wants_that() {
    let mut run = Run::new(1, 3, 1, 4);
    run.world.encrypt();
    run.write(0..2 * EXTENT, 1);
    for (extent, allocate) in [(0, false), (2, true)] {
        let zero =
            ClientOperation::Zero { offset: extent * EXTENT, length: EXTENT, durable: false, allocate };
        assert_eq!(run.ask(zero), Ok(Reply::Done));
    }
    run.bytes[..EXTENT as usize].fill(0);
    run.check_all();
    assert_eq!(run.extents_in(BlockState::Hole, None), [0, 3]);
}

/// A clone that is to be filled by a steward, from a source with data in every extent.
fn stewarded(has_new_key: bool) -> Run {
    let mut run = Run::new(1, 3, 2, 2);
    run.world.encrypt();
    run.write(BLOCK..4 * EXTENT, 9);
    let source = run.world.freeze();
    if has_new_key {
        run.world.rekey_from(source);
    } else {
        run.world.clone_from(source);
    }
    run.world.hand_to_steward(false);
    run.world.begin_filling();
    run
}

#[test]
fn a_steward_fills_a_thin_clone_without_any_key() {
    let mut run = stewarded(false);
    run.world.until("the fill", World::is_filled);
    assert_eq!(run.world.keys.asked, 0);
    assert_stored(&mut run);
}

#[test]
fn a_steward_copies_nothing_to_a_new_key_until_it_has_both() {
    let mut run = stewarded(true);
    run.world.until("a request for keys", |world| world.keys.asked == 1 && world.report().available);
    assert!(!run.world.report().fill.unwrap().lacks_key, "it has not tried yet");
    run.world.unlock_in_part();
    run.steps(5000);
    assert!(run.world.report().fill.unwrap().lacks_key);
    assert_eq!(run.world.allocated_extents(), 0);
    run.world.unlock();
    run.world.until("the fill", World::is_filled);
    assert_stored(&mut run);
}

#[test]
fn only_ciphertext_goes_to_the_memory_that_storage_nodes_can_read() {
    let (lent, private) = <(Arc<Landing>, Arc<Landing>)>::default();
    lent.share(CHUNK_BYTES_MAX).unwrap();
    let mut run = Run::new(1, 3, 1, 4);
    run.world.keys.buffers = Buffers { lent: Some(lent.clone()), private: Some(private.clone()) };
    run.world.encrypt();
    run.write(0..4 * EXTENT, 0x5a);
    let source = run.world.freeze();
    run.world.rekey_from(source);
    run.check_all();
    run.fill();
    run.check_all();
    let file = std::fs::File::from(lent.shared().unwrap().try_clone_to_owned().unwrap());
    let mut shared = vec![0; CHUNK_BYTES_MAX];
    std::os::unix::fs::FileExt::read_exact_at(&file, &mut shared, 0).unwrap();
    assert!(
        shared[..EXTENT as usize].iter().any(|byte| *byte != 0) && private.idle_blocks() > 0,
        "both were used"
    );
    assert!(!shared.chunks(16).any(|chunk| chunk == [0x5a; 16]));
}
