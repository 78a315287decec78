//! A mover's `upload_rate`. A busy machine only makes uploads slower, so this checks that nothing comes too early.

use super::Site;
use crate::PATIENCE;
use quoin_e2e::clock::now;
use quoin_e2e::roles::free_address;
use quoin_e2e::s3::{BUCKET, S3, SECRET};
use quoin_e2e::{Background, Cluster, Dev, quoin, until};
use quoin_types::random::Random;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Instant;

const RATE: usize = 1 << 20;
/// Less than a pack, which takes two seconds at that rate.
const BYTES: usize = 2 * RATE;

/// Passes connections on to a server, and tells when how many bytes went there.
fn tap(server: SocketAddr, seen: Sender<(Instant, usize)>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let (mut server, seen) = (TcpStream::connect(server).unwrap(), seen.clone());
            let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Both)));
            thread::spawn(move || {
                let mut buffer = vec![0; 64 << 10];
                while let Ok(bytes @ 1..) = client.read(&mut buffer)
                    && seen.send((now(), bytes)).is_ok()
                    && server.write_all(&buffer[..bytes]).is_ok()
                {}
            });
        }
    });
    address
}

#[test]
fn all_uploads_share_the_limit_and_a_pack_is_sent_evenly() {
    let (dev, server, site) = (Dev::start(&["--size", "16MiB"]), S3::start(), Site::new());
    let mut random = Random::new(1);
    let content: Vec<u8> = (0..BYTES / 8).flat_map(|_| random.next().to_le_bytes()).collect();
    dev.nbd().write(0, &content).unwrap();

    let (seen, arrivals) = mpsc::channel();
    let endpoint = tap(server.address, seen);
    fs::create_dir(site.path("dir")).unwrap();
    fs::write(
        site.path("credentials"),
        format!("aws_access_key_id = writer\naws_secret_access_key = {SECRET}"),
    )
    .unwrap();
    site.configure(&format!(
        "url = 's3://{BUCKET}'\nendpoint = 'http://{endpoint}'\ncredentials_file = 'credentials'\n\
         upload_checksums = true\n[repositories.dir]\nkey_file = 'key'\nurl = 'file://{}'",
        site.path("dir").display()
    ));
    for name in ["main", "dir"] {
        site.backup(&["init", "--repository", name]).ok();
    }
    let mut mover = quoin(&["mover", "--name=limited", "--heartbeat-interval=500ms"]);
    mover.args(dev.member_flags("mover", "limited"));
    mover.args([format!("--listen={}", free_address()), format!("--admin-listen={}", free_address())]);
    let _mover = Background::start(
        mover.arg(format!("--upload-rate={RATE}")).arg("--config").arg(site.path("mover.toml")),
    );
    until("the mover to be listed", PATIENCE, || {
        let mover = dev.try_status()?["movers"][0].take();
        let is_open = |index: usize| mover["repositories"][index]["state"] == "open";
        if mover["name"] == "limited" && is_open(0) && is_open(1) { Ok(()) } else { Err(mover.to_string()) }
    });

    let begun = now();
    thread::scope(|scope| {
        for name in ["main", "dir"] {
            let dev = &dev;
            scope.spawn(move || dev.quoin(&["backup", "create", "vol1", "--repository", name]).ok());
        }
    });
    assert!(begun.elapsed().as_secs_f64() > 0.9 * (2 * BYTES / RATE) as f64, "{:?}", begun.elapsed());
    let mut sent = 0;
    for (at, bytes) in arrivals.try_iter().filter(|(at, _)| *at >= begun) {
        sent += bytes;
        let time = at.duration_since(begun);
        assert!(sent as f64 <= (time.as_secs_f64() + 0.1) * RATE as f64, "{sent} bytes after {time:?}");
    }
    assert!(sent > BYTES);
    site.backup(&["export", "vol1@latest", "--repository", "main", "--to", "image"]).ok();
    assert!(fs::read(site.path("image")).unwrap()[..BYTES] == content);
}
