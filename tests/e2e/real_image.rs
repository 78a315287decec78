//! Writes real data while a storage node is killed, and lets the node catch up.

use crate::PATIENCE;
use quoin_e2e::dev::healths;
use quoin_e2e::image::Image;
use quoin_e2e::{Background, Cluster, Dev, image, program, run, until};
use std::fs;
use std::io::{self, Read};
use std::net::{TcpListener, TcpStream};

const MIB: f64 = 1048576.0;

fn compare(image: &Image, uri: &str) {
    let path = image.path.display().to_string();
    run(&mut program("qemu-img", &["compare", "-f", "raw", "-F", "raw", &path, uri]), PATIENCE).ok();
}

fn written(dev: &Dev, n: u32) -> f64 {
    dev.node_metric(n, "write_bytes_total").unwrap()
}

/// Writes the image with qemu-img, through a relay that kills node 2 when a third of the files has passed. Returns
/// how much node 2 had accepted before, and how much node 1 had afterwards.
fn write_and_kill(dev: &Dev, image: &Image) -> (f64, f64) {
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let (path, uri) =
        (image.path.display().to_string(), format!("nbd://{}/vol1", relay.local_addr().unwrap()));
    // The rate is limited, so that no other node falls behind by more than the gateway retains.
    let convert = ["convert", "-n", "-f", "raw", "-O", "raw", "-r", "32M", &path, &uri];
    let convert = Background::start(&mut program("qemu-img", &convert));
    relay.set_nonblocking(true).unwrap();
    let (client, _) =
        until("qemu-img to connect", PATIENCE, || relay.accept().map_err(|error| error.to_string()));
    let gateway = TcpStream::connect(dev.nbd_address()).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    [&client, &gateway].iter().for_each(|stream| stream.set_nodelay(true).unwrap());
    let (mut answers, mut to_client) = (gateway.try_clone().unwrap(), client.try_clone().unwrap());
    std::thread::spawn(move || io::copy(&mut answers, &mut to_client));

    let third = image.files_bytes / 3;
    assert_eq!(io::copy(&mut (&client).take(third), &mut &gateway).unwrap(), third);
    let before_kill = written(dev, 2);
    dev.kill("storage-node-2");
    let after_kill = written(dev, 1);
    io::copy(&mut &client, &mut &gateway).unwrap();
    convert.finish(PATIENCE).ok();
    (before_kill, after_kill)
}

#[test]
fn an_ext4_image_survives_the_loss_of_any_node_and_a_returning_node_pulls_what_changed() {
    let mut dev = Dev::start_open(&["--size", "256MiB"]);
    let dir = dev.beside("data");
    fs::create_dir(&dir).unwrap();
    let image = image::ext4(&dir);
    let uri = dev.uri();
    println!("image: {:.0} MiB of files", image.files_bytes as f64 / MIB);

    // The gateway gets little memory for what a node misses, so that the node has to pull from a peer.
    dev.restart_with("gateway-1", "retained_max", Some("'4MiB'"));
    let (before_kill, after_kill) = write_and_kill(&dev, &image);
    compare(&image, &uri);
    let back = dev.beside("back.ext4");
    run(&mut program("nbdcopy", &[&uri, &back.display().to_string()]), PATIENCE).ok();
    run(&mut program("e2fsck", &["-fn", &back.display().to_string()]), PATIENCE).ok();

    let status = dev.status();
    assert_eq!(status["healthy"], false, "{status}");
    let total = written(&dev, 1);
    // It may or may not have what was written while it was being killed.
    let (missed_min, missed_max) = (total - after_kill, total - before_kill);
    // At this rate, the node keeps catching up for as long as it is watched.
    dev.restart_with("storage-node-2", "resync_rate", Some("'256KiB/s'"));
    let (mut shown, mut said) = (false, false);
    until("the status to show node-2 catching up, in JSON and in words", PATIENCE, || {
        let (seen, words) = (healths(&dev.try_status()?), dev.quoin(&["status"]).answered()?.stdout);
        shown |= seen.iter().any(|(_, _, health)| health == "catching_up");
        said |= words.contains("catching up");
        if shown && said { Ok(()) } else { Err(format!("{seen:?} {words}")) }
    });
    dev.restart_with("storage-node-2", "resync_rate", None);
    dev.until_healthy();
    let pulled = dev.node_metric(2, "resync_pulled_bytes_total").unwrap();
    println!(
        "node-2 missed {:.1} to {:.1} of {:.1} MiB written and pulled {:.1} MiB",
        missed_min / MIB,
        missed_max / MIB,
        total / MIB,
        pulled / MIB
    );
    assert!(pulled >= missed_min * 0.5, "it did not pull everything that it missed");
    assert!(pulled <= missed_max * 1.1 + 4.0 * MIB, "it pulled more than what changed");

    // After a small change while another node is away, that node pulls the changed extents, not the whole volume.
    const CHANGED: u32 = 192;
    dev.kill_node(1);
    let mut nbd = dev.nbd();
    for n in 0..u64::from(CHANGED) {
        let content = nbd.read(n * 11 * 65_536, 65_536).unwrap();
        nbd.write(n * 11 * 65_536, &content).unwrap();
    }
    nbd.flush().unwrap();
    drop(nbd);
    dev.control("start", "storage-node-1").ok();
    dev.until_healthy();
    let (pulled, changed) =
        (dev.node_metric(1, "resync_pulled_bytes_total").unwrap(), f64::from(CHANGED) / 16.0);
    println!("node-1 missed {changed} MiB in {CHANGED} extents and pulled {:.1} MiB", pulled / MIB);
    assert!(pulled >= changed * 0.5 * MIB, "it pulled {pulled} bytes");
    assert!(pulled <= (changed * 1.1 + 2.0) * MIB, "it pulled {pulled} bytes");

    for other in [1, 3] {
        dev.kill_node(other);
        compare(&image, &uri);
        dev.control("start", &format!("storage-node-{other}")).ok();
        dev.until_healthy();
    }

    // A gateway reads from the nodes that were fast recently, so node-2's copy is only certain to be read when it is alone.
    dev.control("stop", "storage-node-1").ok();
    dev.control("stop", "storage-node-3").ok();
    dev.kill("gateway-1");
    until("the volume to need a salvage", PATIENCE, || {
        let problems = dev.try_status()?["problems"].to_string();
        if problems.contains("volume vol1: bring back") { Ok(()) } else { Err(problems) }
    });
    dev.quoin(&["volume", "salvage", "vol1", "--yes"]).ok();
    until("the gateway", PATIENCE, || dev.try_nbd("vol1").map_err(|error| error.to_string()));
    compare(&image, &uri);
    dev.interrupt().ok();
}

#[test]
fn one_of_three_nodes_may_be_missing_at_the_start() {
    let mut dev = Dev::start(&["--size", "64MiB", "--respawn", "none"]);
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &[9; 4096]).unwrap();
    drop(nbd);
    dev.control("stop", "storage-node-3").ok();
    dev.kill("gateway-1");
    until("the gateway's pid file to go", PATIENCE, || match dev.pid("gateway-1") {
        Some(pid) => Err(format!("{pid}")),
        None => Ok(()),
    });
    dev.control("start", "gateway-1").ok();
    let mut nbd = until("an attach with two of three", PATIENCE, || {
        dev.try_nbd("vol1").map_err(|error| error.to_string())
    });
    assert_eq!(nbd.read(0, 4096).unwrap(), [9; 4096]);
    nbd.write_fua(4096, &[8; 4096]).unwrap();
    drop(nbd);
    dev.control("start", "storage-node-3").ok();
    dev.until_healthy();
    dev.interrupt().ok();
}
