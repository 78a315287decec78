//! A mover with repositories that were copied or harmed, and with managers that were lost.

use super::mover::until_status_says;
use super::{EXTENT, Site, write};
use crate::PATIENCE;
use crate::rebuild::{NODES, inventory, lose_managers, rebuild, start_all, until_catalogued};
use quoin_e2e::roles::free_address;
use quoin_e2e::{Background, Cluster, Dev, Nbd, Roles, http, program, quoin, run, until};
use std::fs;
use std::net::SocketAddr;

/// With the repository `main` in a directory. Also returns the line with its `url`.
fn with_directory() -> (Site, String) {
    let site = Site::new();
    fs::create_dir(site.path("main")).unwrap();
    let url = format!("url = 'file://{}'", site.path("main").display());
    site.configure(&url);
    site.backup(&["init"]).ok();
    (site, url)
}

/// Also returns its admin address.
fn start_mover(site: &Site, cluster: &impl Cluster, heartbeat: &str) -> (Background, SocketAddr) {
    let mut mover = quoin(&["mover", "--name=own", "--heartbeat-interval", heartbeat]);
    mover.args(cluster.member_flags("mover", "own"));
    let admin = free_address();
    mover.args([format!("--listen={}", free_address()), format!("--admin-listen={admin}")]);
    (Background::start(mover.arg("--config").arg(site.path("mover.toml"))), admin)
}

#[test]
fn after_a_rebuild_of_the_managers_a_backup_still_uploads_only_what_has_changed() {
    let (mut roles, (site, _)) = (Roles::setup().managers(3).start(), with_directory());
    let address = roles.start_gateway("gateway-1");
    roles.quoin(&["volume", "create", "db", "--size", "32MiB"]).ok();
    let mut content = vec![0; 32 << 20];
    let mut back_up = |roles: &Roles, name: &str, extents, version| {
        write(&mut Nbd::open(address, "db").unwrap(), &mut content, extents, version);
        until("the mover to open its repository", PATIENCE, || {
            let ran = roles.quoin(&["backup", "list"]);
            if ran.code == Some(0) { Ok(()) } else { Err(ran.stderr) }
        });
        let job = roles.json(&["backup", "create", "db", name]);
        (job["uploaded_bytes"].as_u64().unwrap(), content.clone())
    };
    let mover = start_mover(&site, &roles, "1s");
    let (all, before) = back_up(&roles, "before", 0..400, 1);
    until_catalogued(&roles, &NODES);
    drop(mover);
    lose_managers(&mut roles);
    NODES.iter().chain(&["gateway-1"]).for_each(|process| roles.kill(process));
    NODES.iter().for_each(|node| drop(inventory(&roles, node).ok()));
    rebuild(&roles, &NODES, &["--yes"]).ok();
    start_all(&mut roles, &NODES);

    // The first one reads all data, and the second only what has changed.
    let (_mover, admin) = start_mover(&site, &roles, "1s");
    for (name, extents, read) in [("after", 100..104, 400), ("later", 200..204, 404)] {
        let (uploaded, expected) = back_up(&roles, name, extents, 2);
        assert!(uploaded < all / 50, "changing 1 % has uploaded {uploaded} of {all} bytes");
        assert_eq!(http::metric(admin, "quoin_mover_read_bytes_total").unwrap(), (read * EXTENT) as f64);
        assert!(site.export(&format!("db@{name}")) == expected);
    }
    assert!(site.export("db@before") == before);
}

#[test]
fn a_mover_refuses_a_repository_beside_its_copy_and_keeps_the_key_of_one_that_it_cannot_use() {
    let (dev, (site, url)) = (Dev::start(&["--size", "16MiB"]), with_directory());
    let [main, copy, away] = ["main", "copy", "away"].map(|name| site.path(name));
    run(program("cp", &["-r"]).arg(&main).arg(&copy), PATIENCE).ok();
    site.configure(&format!(
        "{url}\n[repositories.copy]\nkey_file = 'key'\nurl = 'file://{}'",
        copy.display()
    ));
    // The one that opens first is not looked at again for a minute, so that has to be the copy.
    fs::rename(&main, &away).unwrap();
    let _mover = start_mover(&site, &dev, "500ms");
    until("the copy to open", PATIENCE, || {
        let ran = dev.quoin(&["backup", "list", "--repository", "copy"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.stderr) }
    });
    fs::rename(&away, &main).unwrap();
    until_status_says(&dev, "cannot use repository main: it is the same as repository copy");
    until_status_says(&dev, "cannot use repository copy: it is the same as repository main");
    dev.quoin(&["backup", "create", "vol1", "--repository", "main"]).code(1);

    fs::rename(&main, &away).unwrap();
    until("the repository to be missed", PATIENCE, || {
        let status = dev.quoin(&["status"]).answered()?.stdout;
        if status.contains("repository main: it is the same") { Err(status) } else { Ok(()) }
    });
    fs::read_dir(away.join("keys")).unwrap().for_each(|key| fs::remove_file(key.unwrap().path()).unwrap());
    fs::rename(&away, &main).unwrap();
    until("the repository's key to be written again", PATIENCE, || {
        let ran = site.backup(&["list", "--repository", "main"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.stderr) }
    });
}
