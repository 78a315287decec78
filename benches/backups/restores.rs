//! How soon a restored volume can be used, at two sizes.

use crate::site::{Site, time};
use crate::{MIB, Options, VOLUME, mebibytes, ratio};
use benches::usage::come_to_rest;
use benches::{BLOCK, milliseconds, owned, percentile, print_table};
use quoin_e2e::clock::now;
use quoin_e2e::{Cluster, Dev};
use std::time::Duration;

/// How many times larger the second volume is.
const LARGER: u64 = 100;
/// What a page of the index describes. With a block written in each, a volume has the index of a full one.
const PAGE_BYTES: u64 = 16 * MIB;
pub(crate) const RESTORED: &str = "restored";

pub(crate) fn measure(options: &Options, dev: &Dev) {
    let volumes = [(VOLUME, options.bytes()), ("sparse", options.bytes() * LARGER)];
    create_sparse(dev, volumes[1].0, volumes[1].1);
    let site = Site::start(dev);
    let [small, large] = volumes.map(|(volume, bytes)| {
        site.back_up(volume);
        let offset = bytes / 2 / PAGE_BYTES * PAGE_BYTES;
        let mut times: Vec<_> = (0..options.rounds).map(|_| until_read(dev, &site, volume, offset)).collect();
        times.sort_unstable();
        (bytes, percentile(&times, 0.5))
    });
    let mut table = vec![owned(&["restore of", "until its first read", "÷ the first"])];
    table.extend([small, large].map(|(bytes, time)| {
        vec![mebibytes(bytes), milliseconds(time), ratio(time.as_secs_f64(), small.1.as_secs_f64())]
    }));
    print_table(&table);
}

fn create_sparse(dev: &Dev, volume: &str, bytes: u64) {
    dev.quoin(&["volume", "create", volume, "--size", &bytes.to_string()]).ok();
    let mut nbd = dev.try_nbd(volume).expect("a volume");
    for offset in (0..bytes).step_by(PAGE_BYTES as usize) {
        nbd.write(offset, &[1; BLOCK]).expect("a write");
    }
}

fn until_read(dev: &Dev, site: &Site<'_>, volume: &str, offset: u64) -> Duration {
    let read =
        |volume| dev.try_nbd(volume).and_then(|mut nbd| nbd.read(offset, BLOCK as u32)).expect("a read");
    come_to_rest(&dev.dir());
    let begun = now();
    time(&mut site.in_cluster(&["restore", &format!("{volume}@latest"), "--to", RESTORED]));
    let (block, time) = (read(RESTORED), begun.elapsed());
    assert!(block == read(volume), "the restored volume differs");
    delete(dev);
    time
}

pub(crate) fn delete(dev: &Dev) {
    dev.quoin(&["volume", "delete", RESTORED, "--now", "--force"]).ok();
}
