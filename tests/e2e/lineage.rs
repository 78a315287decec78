//! What the commands for clones and rollbacks say and refuse. `sources` checks the data through crashes and moves.

use quoin_e2e::{Cluster, Dev, Ran};

fn quoin(dev: &Dev, command: &str) -> Ran {
    dev.quoin(&command.split(' ').collect::<Vec<_>>())
}

fn first_byte(dev: &Dev, volume: &str) -> u8 {
    dev.try_nbd(volume).unwrap().read(0, 4096).unwrap()[0]
}

#[test]
fn a_rollback_asks_first_and_says_how_to_undo_it_and_a_deleted_source_says_who_needs_it() {
    let dev = Dev::start(&["--size", "16MiB"]);
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &[1; 4096]).unwrap();
    quoin(&dev, "snapshot create vol1 monday").ok();
    nbd.write_fua(0, &[2; 4096]).unwrap();
    let created = quoin(&dev, "volume create test --from vol1 --size 20MiB --copies 1").ok().stdout;
    assert_eq!(created, "created test from vol1: 20 MiB, 1 copy\n");
    let in_use = dev.quoin(&["volume", "rollback", "vol1", "monday", "--yes"]).code(1).stderr;
    assert!(in_use.contains("disconnect its clients"), "{in_use}");
    drop(nbd);

    assert!(quoin(&dev, "volume rollback vol1 monday").code(1).stderr.contains("not confirmed"));
    quoin(&dev, "volume rollback vol1 monday --dry-run").ok();
    assert_eq!(first_byte(&dev, "vol1"), 2);
    let Ran { stdout: said, stderr: warned, .. } =
        quoin(&dev, "volume rollback vol1 monday --yes --wait").ok();
    assert!(warned.contains("vol1 goes back to monday"), "{warned}");
    assert_eq!(first_byte(&dev, "vol1"), 1);
    let undo = said.lines().find_map(|line| line.strip_prefix("to undo this: quoin ")).unwrap();
    quoin(&dev, &format!("{undo} --yes")).ok();
    assert_eq!(first_byte(&dev, "vol1"), 2);

    let deleted = quoin(&dev, "volume delete vol1 --now").ok().stdout;
    assert_eq!(deleted, "deleted vol1; it is retained as vol1~1 for volume test\n");
    assert!(dev.try_nbd("vol1~1").is_err());
    assert_eq!(first_byte(&dev, "test"), 2);
    quoin(&dev, "volume set test --forget-source --yes").ok();
    assert_eq!(first_byte(&dev, "test"), 0);
}
