//! Runs the manual's commands as they are written, with only the directories and ports replaced. The commands for
//! iSCSI are in `iscsi`, and those for the tarball in `packages`.

use crate::PATIENCE;
use quoin_e2e::manual::{example, help_example, help_examples, shell};
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Dev, Nbd, Roles};
use std::fs;

/// Nobody is there to answer the questions.
const ANSWERS: &str = r#"
    quoin() {
        case "$*" in *--yes*|*--dry-run*) ;; "volume delete "*|"volume rollback "*|*--in-place*) set -- "$@" --yes;; esac
        command quoin "$@"
    }
"#;

/// Somebody who follows the pages for operators, in the directory where a dev cluster was started.
struct Reader {
    dev: Dev,
}

impl Reader {
    fn start() -> Self {
        Self::of(Dev::start(&["--size", "1MiB"]))
    }

    fn of(dev: Dev) -> Self {
        std::os::unix::fs::symlink(dev.dir(), dev.beside("quoin-dev")).unwrap();
        Self { dev }
    }

    /// Runs the first example on a page that contains this text, and returns what it has printed.
    #[track_caller]
    fn follow(&self, page: &str, text: &str) -> String {
        self.run(&Self::example(page, text))
    }

    #[track_caller]
    fn example(page: &str, text: &str) -> String {
        example(&format!("docs/{page}.md"), text).replace("--repository offsite", "--repository local")
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        let places = format!("export XDG_CONFIG_HOME=\"$PWD\" QUOIN_GATEWAY={}", self.dev.nbd_address());
        shell(&self.dev.beside(""), &format!("{places}\n{ANSWERS}\n{script}"), PATIENCE).ok().stdout
    }

    #[track_caller]
    fn write(&self, volume: &str, byte: u8) {
        self.dev.try_nbd(volume).unwrap().write_fua(0, &[byte; 4096]).unwrap();
    }

    #[track_caller]
    fn read(&self, volume: &str) -> u8 {
        self.dev.try_nbd(volume).unwrap().read(0, 4096).unwrap()[0]
    }
}

#[test]
fn the_examples_in_the_help_work_and_a_wait_ends_when_its_time_is_up() {
    let reader = Reader::of(Dev::start(&["--size", "1MiB", "--nodes", "4"]));
    for example in help_examples("cluster").split("\n\n") {
        reader.run(example);
    }
    reader.run(&help_example("machines", "dev kill"));
    reader.run(&help_example("machines", "dev start"));

    // Without a gateway, neither of these can finish.
    reader.run("quoin status --wait; quoin volume create clone --from wal --copies 1");
    reader.dev.signal("gateway-1", Signal::STOP);
    for line in ["volume set-copies vol1 4 --wait=1ms", "volume flatten clone --wait=1ms"] {
        let error = reader.dev.quoin(&Vec::from_iter(line.split(' '))).code(4).stderr;
        assert!(error.contains("continues"), "{error}");
    }
    reader.dev.signal("gateway-1", Signal::CONT);
}

#[test]
fn the_pages_on_daily_work_and_snapshots_can_be_followed() {
    let reader = Reader::start();
    assert!(reader.follow("cluster/running", "quoin status").contains("vol1"));
    assert!(reader.follow("cluster/managers", "manager list").contains(&reader.dev.managers()));
    reader.follow("setup/security", "join.token");
    assert!(reader.follow("setup/security", "quoin login").contains("logged in as admin/alice"));
    reader.follow("cluster/placement", "node label");
    assert_eq!(reader.dev.json(&["volume", "show", "fast"])["on"]["ssd"], "true");

    reader.run("quoin volume create db --size 16MiB");
    reader.follow("volumes/volumes", "volume limit");
    reader.write("db", 1);
    reader.run("quoin snapshot create db monday; quoin snapshot create db tuesday");
    reader.write("db", 2);
    assert!(reader.run("quoin snapshot export db@monday --to db.qcow2 2>&1").contains("will be a raw image"));
    reader.follow("failures/slow-volumes", "support-bundle");
    reader.follow("volumes/snapshots", "volume flatten");
    assert!(reader.follow("volumes/snapshots", "--keep-snapshots").contains("db~"));
    assert_eq!([reader.read("test"), reader.read("test2")], [1, 2]);

    reader.run("quoin volume create db --size 16MiB");
    reader.write("db", 3);
    assert!(
        reader.follow("volumes/snapshots", "snapshot create db monday").contains("rolled back db to monday")
    );
    assert_eq!([reader.read("db"), reader.read("trial")], [3, 3]);
    reader.follow("volumes/snapshots", "policy set");
    assert_eq!(reader.dev.json(&["policy", "show", "hourly"])["volumes"][0]["name"], "db");
}

#[test]
fn the_pages_on_backups_can_be_followed() {
    let reader = Reader::start();
    reader.run("quoin volume create db --size 16MiB; cp quoin-dev/config/mover-1.toml mover.toml");
    reader.write("db", 1);
    assert!(reader.follow("backups/backups", "backup create db monday").contains("has passed its drill"));
    reader.run("quoin snapshot create db tuesday");
    reader.write("db", 2);
    reader.follow("backups/backups", "db@tuesday");
    reader.follow("backups/testing-backups", "backup check");
    // The server would never end.
    reader.run(&Reader::example("backups/restore", "backup export").replace("quoin backup serve", "#"));
    assert_eq!(fs::read(reader.dev.beside("db.raw")).unwrap()[0], 2);

    reader.follow("backups/restore", "--in-place");
    reader.follow("backups/backups", "backup delete db@monday");
    assert_eq!([reader.read("copy"), reader.read("db2"), reader.read("db")], [1, 2, 1]);

    // The second example changes the policy of the first, and must not make it keep or check less.
    reader.follow("backups/backups", "policy set");
    let before = reader.dev.json(&["policy", "show", "nightly"]);
    reader
        .run(&Reader::example("backups/testing-backups", "--drill-every").replace("quoin backup drill", "#"));
    let after = reader.dev.json(&["policy", "show", "nightly"]);
    assert_eq!(after["drill_every_seconds"], 7 * 24 * 3600);
    assert_eq!([&after["keep"], &after["check"]], [&before["keep"], &before["check"]]);
}

#[test]
fn volumes_are_managed_on_a_machine_that_has_only_the_file_of_a_role() {
    let dev = Dev::start_open(&["--size", "64MiB"]);
    let dir = dev.beside("machine");
    fs::create_dir_all(dir.join("etc/quoin")).unwrap();
    fs::write(dir.join("etc/quoin/storage-node-sdb.toml"), format!("managers = '{}'", dev.managers()))
        .unwrap();
    let script = example("docs/volumes/volumes.md", "volume create db");
    shell(&dir, &format!("{ANSWERS}\n{script}"), PATIENCE).ok();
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
    let step = |text| example("docs/cluster/managers.md", text);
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
    let page = |text| example("docs/clients/tls.md", text);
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
