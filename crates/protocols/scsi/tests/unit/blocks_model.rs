//! Random commands against an array of bytes.

use crate::blocks::{cdb, unmap};
use crate::rig::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use quoin_scsi::{Access, Reservations, WriteCache};

const BLOCKS: u64 = 24;

#[derive(Clone, Copy, Debug)]
enum Verb {
    Read,
    Write,
    WriteAndVerify,
    WriteSame,
    Unmap,
    Verify,
    VerifySame,
    CompareAndWrite,
}

fn compare(found: &[u8], expected: &[u8]) -> String {
    let different = (0..found.len()).find(|at| found[*at] != expected[at % expected.len()]);
    different.map_or(GOOD.into(), |at| format!("0e/1d/00 at {}", at % expected.len()))
}

/// The status and the data of a command on `range`.
fn model(verb: Verb, range: &mut [u8], data: &[u8]) -> (String, Vec<u8>) {
    match verb {
        Verb::Read => return (GOOD.into(), range.into()),
        Verb::Verify | Verb::VerifySame => return (compare(range, data), Vec::new()),
        Verb::Write | Verb::WriteAndVerify => range.copy_from_slice(data),
        Verb::WriteSame => range.chunks_mut(512).for_each(|block| block.copy_from_slice(data)),
        Verb::Unmap => range.fill(0),
        Verb::CompareAndWrite if *range == data[..512] => range.copy_from_slice(&data[512..]),
        Verb::CompareAndWrite => return (compare(range, &data[..512]), Vec::new()),
    }
    (GOOD.into(), Vec::new())
}

fn check(
    rig: &mut Rig,
    bytes: &mut [u8],
    (verb, form, lba, count, mark): (Verb, Index, u64, u32, Option<Index>),
) {
    let (opcodes, flags, count, data_blocks): (&[u8], _, _, _) = match verb {
        Verb::Read => (&[0x28, 0xa8, 0x88], 0, count, 1),
        Verb::Write => (&[0x2a, 0xaa, 0x8a], 0, count, count),
        Verb::WriteAndVerify => (&[0x2e, 0xae, 0x8e], 2, count, count),
        Verb::WriteSame => (&[0x41, 0x93], 8, count, 1),
        Verb::Unmap => (&[0x42], 0, count, 1),
        Verb::Verify => (&[0x2f, 0xaf, 0x8f], 2, count, count),
        Verb::VerifySame => (&[0x2f, 0xaf, 0x8f], 6, count, 1),
        Verb::CompareAndWrite => (&[0x89], 0, 1, 2),
    };
    // At most one byte is set, so that comparisons succeed as often as they fail.
    let mut data = vec![0; 512 * data_blocks as usize];
    if let Some(mark) = mark {
        *mark.get_mut(&mut data) = 1;
    }
    let found = if let Verb::Unmap = verb {
        (unmap(rig, &[(lba + 1, count - 1), (lba, 1)]), Vec::new())
    } else {
        let answer = rig.run(&hex(&cdb(*form.get(opcodes), flags, lba, count)), &data);
        (text(answer.status), answer.data.concat())
    };
    let range = bytes.get_mut(512 * lba as usize..512 * (lba as usize + count as usize));
    assert_eq!(found, range.map_or((OUT_OF_RANGE.into(), Vec::new()), |range| model(verb, range, &data)));
    assert_eq!(rig.read(0, 512 * BLOCKS), bytes);
}

fn verb() -> impl Strategy<Value = Verb> {
    use Verb::*;
    select(vec![Read, Write, WriteAndVerify, WriteSame, Unmap, Verify, VerifySame, CompareAndWrite])
}

/// Mostly zeros, since other bytes rarely pass the first check.
fn sparse(length: usize) -> impl Strategy<Value = Vec<u8>> {
    vec(prop_oneof![8 => Just(0), 2 => select(vec![1, 2, 8, 16, 24]), 1 => any::<u8>()], length)
}

proptest! {
    #[test]
    fn the_disk_behaves_like_an_array(
        commands in vec((verb(), any::<Index>(), 0..=BLOCKS, 1..10u32, any::<Option<Index>>()), 40),
    ) {
        let (mut rig, mut bytes) = (Rig::new(BLOCKS), vec![0; 512 * BLOCKS as usize]);
        commands.into_iter().for_each(|command| check(&mut rig, &mut bytes, command));
    }

    /// The rig checks that every operation is within the volume.
    #[test]
    fn any_command_is_answered_and_readers_change_nothing(
        mut cdb in sparse(16),
        mut data in sparse(40),
        length in select(vec![0, 4, 24, 512, 1024]),
    ) {
        data.resize(length, 1);
        for opcode in 0..=255 {
            cdb[0] = opcode;
            let mut rig = Rig::new(300);
            let writer = rig.nexus;
            rig.login_with(1, Access::ReadOnly, WriteCache::Enabled);
            rig.run(&cdb, &data);
            for done in &rig.operations {
                prop_assert!(["read", "cache", "status", "flush"].iter().any(|name| done.starts_with(name)));
            }
            prop_assert_eq!(rig.unit.reservations(), &Reservations::default());
            rig.by(writer).expect(TEST_UNIT_READY, "", GOOD);
            rig.run(&cdb, &data);
        }
    }
}
