//! Everything that needs a grant works in a secure cluster. Roles of one machine need none, so these use TCP.

use super::*;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Nbd, http};
use std::fs;

fn assert_holds(gateway: std::net::SocketAddr, export: &str, byte: u8) {
    assert!(Nbd::open(gateway, export).unwrap().read(0, 1 << 20).unwrap() == vec![byte; 1 << 20], "{export}");
}

#[test]
fn snapshots_clones_moves_backups_and_restores_need_nothing_that_is_refused() {
    let mut roles = Roles::start();
    let gateway = roles.start_gateway("gateway-1");
    let (repository, key) = (roles.beside("backups"), roles.beside("backups.key"));
    fs::create_dir(&repository).unwrap();
    command(&roles, &format!("key generate --to {}", key.display())).ok();
    let table = format!(
        "[repositories.main]\nurl = \"file://{}\"\nkey_file = {}",
        repository.display(),
        quoted(&key)
    );
    fs::write(roles.beside("repository.toml"), &table).unwrap();
    command(&roles, &format!("backup init --config {}", roles.beside("repository.toml").display())).ok();
    roles.start_process(
        "mover",
        "mover-1",
        &format!("name = \"mover-1\"\nlisten = \"{}\"\n{table}", free_address()),
    );
    roles.start_node(4);
    roles.until_ready();

    command(&roles, "volume create db --size 16MiB").ok();
    Nbd::open(gateway, "db").unwrap().write_fua(0, &vec![1; 1 << 20]).unwrap();
    command(&roles, "snapshot create db monday").ok();
    Nbd::open(gateway, "db").unwrap().write_fua(0, &vec![2; 1 << 20]).unwrap();
    assert_holds(gateway, "db@monday", 1);
    let export = roles.beside("monday.raw");
    command(&roles, &format!("snapshot export db@monday --to {}", export.display())).ok();
    assert!(fs::read(export).unwrap()[..1 << 20] == vec![1; 1 << 20]);

    // Without clients, a steward does the work.
    command(&roles, "volume create clone --from db@monday").ok();
    command(&roles, "volume flatten clone").ok();
    command(&roles, "volume set-copies clone 4").ok();
    assert_holds(gateway, "clone", 1);

    command(&roles, "backup create db@monday").ok();
    assert!(command(&roles, "backup list db").ok().stdout.contains("monday"));
    command(&roles, "backup restore db@monday --to restored").ok();
    assert_holds(gateway, "restored", 1);
    command(&roles, "volume rollback db monday --yes").ok();
    assert_holds(gateway, "db", 1);
    roles.until_healthy();
    for (name, admin) in roles.admins() {
        let metrics = http::get(admin, "/metrics").unwrap().1;
        assert!(!metrics.contains("quoin_refusals_total{"), "{name}: {}", roles.log(&name));
    }
}
