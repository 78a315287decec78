//! Runs the manual's commands as they are written, with only the directories and ports replaced. The commands for
//! iSCSI are in `iscsi`, and those for the tarball in `packages`.

use crate::PATIENCE;
use quoin_e2e::manual::{example, shell};
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Dev, Nbd, Roles};
use std::fs;

#[test]
fn volumes_are_managed_on_a_machine_that_has_only_the_file_of_a_role() {
    let dev = Dev::start_open(&["--size", "64MiB"]);
    let dir = dev.beside("machine");
    fs::create_dir_all(dir.join("etc/quoin")).unwrap();
    fs::write(dir.join("etc/quoin/storage-node-sdb.toml"), format!("managers = '{}'", dev.managers()))
        .unwrap();
    // Nobody is there to answer the question.
    let script =
        example("docs/operations/volumes.md", "volume create db").replace("--force", "--force --yes");
    shell(&dir, &script, PATIENCE).ok();
    let events = dev.json(&["events"]).to_string();
    assert!(events.contains("volume_grown") && events.contains("volume_deleted"), "{events}");
}

#[test]
fn the_managers_are_rebuilt_by_a_user_who_cannot_create_their_directory() {
    /// `sudo -u` takes away the right to write to root's directory, even if this test runs as root.
    const USERS: &str = r#"
        install() { for last; do :; done; mkdir "$last"; }
        sudo() (
            shift 2; chmod 555 var/lib/quoin; trap 'chmod 755 var/lib/quoin' EXIT
            if [ "$(id -u)" = 0 ]; then setpriv --bounding-set=-dac_override --inh-caps=-dac_override "$@"; else "$@"; fi
        )
    "#;
    let mut dev = Dev::start(&["--size", "64MiB"]);
    dev.nbd().write_fua(0, &[7; 4096]).unwrap();
    dev.interrupt().ok();
    let dir = dev.beside("machine");
    fs::create_dir_all(dir.join("var/lib/quoin")).unwrap();
    let follow = |script: &str| {
        let script = script.replace(" /var/", " var/").replace(" /tmp/", " ./");
        shell(&dir, &format!("{USERS}\n{script}"), PATIENCE).ok()
    };
    let step = |text| example("docs/operations/managers.md", text);
    for node in 1..=3 {
        let disk = dev.dir().join(format!("data/storage-node-{node}"));
        std::os::unix::fs::symlink(disk, dir.join(format!("var/lib/quoin/sd{node}"))).unwrap();
        follow(
            &step("disk inventory")
                .replace("sdb", &format!("sd{node}"))
                .replace("node-1", &format!("node-{node}")),
        );
    }
    let preview = step("manager rebuild");
    assert!(follow(&preview).stdout.contains("whole"));
    let last = preview.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap();
    assert!(follow(&format!("{last} --yes")).stdout.contains("Start manager 1"));
}

#[test]
fn a_gateway_and_its_clients_use_the_certificates_that_the_manual_makes() {
    let page = |text| example("docs/operations/tls.md", text);
    let mut roles = Roles::start();
    let dir = roles.beside("pki");
    fs::create_dir(&dir).unwrap();
    shell(&dir, &page("certtool"), PATIENCE).ok();
    let (address, place) = (free_address(), dir.display().to_string());
    let file = page("# gateway.toml").replace("/etc/quoin", &place);
    let settings: Vec<&str> = file.lines().filter(|line| !line.starts_with("listen")).collect();
    roles.start_gateway_at("gateway-1", &format!("'{address}'"), &settings.join("\n"));
    roles.quoin(&["volume", "create", "vol1", "--size", "64MiB"]).ok();
    assert!(Nbd::open(address, "vol1").is_err(), "TLS is required");
    let clients = page("tls-certificates=").replace("/etc/pki/quoin", &place);
    let clients =
        clients.replace("127.0.0.1/", &format!("{address}/")).replace("10809", &address.port().to_string());
    let said = shell(&dir, &clients, PATIENCE).ok().stdout;
    assert!(said.contains("export-size: 67108864") && said.contains("virtual size: 64 MiB"), "{said}");
}
