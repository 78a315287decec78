//! Single reads by the tests' own clients, which only send a request and wait. With one request at a time, the client's
//! work is a large part of the time, and QEMU does more of it for iSCSI than for NBD.

use crate::Options;
use crate::SIZE_BYTES;
use crate::qemu::Workload;
use crate::servers::VOLUME;
use quoin_e2e::Dev;
use quoin_e2e::clock::now;
use quoin_e2e::iscsi::raw::Connection;

const BYTES: u16 = 4096;
/// The protocols take turns after so many reads, so that both meet the machine in the same state.
const READS_PER_TURN: usize = 200;

/// The reads per second of iSCSI and of NBD, in each round.
pub(crate) fn rates(dev: &Dev, workload: &Workload, options: &Options) -> (Vec<f64>, Vec<f64>) {
    let mut iscsi = Connection::session(&dev.disk(VOLUME), "iqn.2026-01.org.example:bare");
    let mut nbd = dev.try_nbd(VOLUME).expect("the volume opens");
    let mut offsets = (0..).map(|number| number * workload.step_bytes() % SIZE_BYTES);
    let mut turn = |read: &mut dyn FnMut(u64) -> Vec<u8>| {
        let begun = now();
        for offset in offsets.by_ref().take(READS_PER_TURN) {
            assert_eq!(read(offset).len(), usize::from(BYTES));
        }
        begun.elapsed().as_secs_f64()
    };
    let round = |_| {
        let (mut reads, mut iscsi_seconds, mut nbd_seconds) = (0.0, 0.0, 0.0);
        while iscsi_seconds < f64::from(options.seconds) {
            iscsi_seconds += turn(&mut |offset| {
                iscsi.send_read((offset / 512) as u32, BYTES / 512);
                iscsi.receive().expect("data").data
            });
            nbd_seconds += turn(&mut |offset| nbd.read(offset, BYTES.into()).expect("data"));
            reads += READS_PER_TURN as f64;
        }
        (reads / iscsi_seconds, reads / nbd_seconds)
    };
    (0..options.rounds).map(round).unzip()
}
