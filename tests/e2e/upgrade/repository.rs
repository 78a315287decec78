//! The last release and this version at two sites that share a repository.

use super::{json_of, restart};
use crate::PATIENCE;
use quoin_backup_shell::Settings;
use quoin_e2e::roles::{Version, free_address};
use quoin_e2e::{Cluster, Nbd, Roles, files, run, until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const EXTENT: usize = 64 << 10;

/// A repository, its key file, and its settings in `mover.toml`.
struct Shared(TempDir);

impl Shared {
    fn create() -> Self {
        let shared = Self(tempfile::tempdir().unwrap());
        let (root, key) = (shared.path("backups"), shared.path("key"));
        fs::create_dir(&root).unwrap();
        let table = format!(
            "[repositories.main]\nurl = 'file://{}'\nkey_file = '{}'\n",
            root.display(),
            key.display()
        );
        fs::write(shared.path("mover.toml"), table).unwrap();
        shared.generate("key");
        shared.backup(Version::Current, "init");
        shared
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn generate(&self, file: &str) {
        run(Version::Current.quoin(&["key", "generate", "--to"]).arg(self.path(file)), PATIENCE).ok();
    }

    /// Runs `quoin backup …` without a cluster, and returns its output.
    fn backup(&self, version: Version, words: &str) -> String {
        let mut command = version.quoin(&["backup"]);
        command.args(words.split(' ')).args(["--config", "mover.toml"]).current_dir(self.0.path());
        run(&mut command, PATIENCE).ok().stdout
    }

    fn change_key(&self) {
        self.generate("new");
        let added: Value = self.backup(Version::Current, "key add new --output json").parse().unwrap();
        fs::rename(self.path("new"), self.path("key")).unwrap();
        self.backup(Version::Current, &format!("key remove {}", added["current"].as_str().unwrap()));
    }

    /// Whether a volume's first backup names a series that it continues. No command shows that.
    fn has_ancestor(&self, volume: &str) -> bool {
        let settings = Settings::load(&self.path("mover.toml")).unwrap().remove("main").unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let repository = runtime.block_on(settings.open(PATIENCE)).unwrap();
        let (_, listing) = runtime.block_on(repository.listings(None, Some(volume))).unwrap().remove(0);
        listing.backups[0].about.volume.settings.keys().any(|key| key.starts_with("continues."))
    }

    /// Starts a cluster with a mover, and also returns its gateway's address.
    fn start_site(&self, version: Version) -> (Roles, SocketAddr) {
        let mut roles = Roles::setup().version(version).start();
        let table = fs::read_to_string(self.path("mover.toml")).unwrap();
        let config = format!("name = 'mover-1'\nlisten = '{}'\n{table}", free_address());
        roles.start_process("mover", "mover-1", &config);
        let gateway = roles.start_gateway("gateway-1");
        until_open(&roles);
        (roles, gateway)
    }
}

fn until_open(roles: &Roles) {
    until("the mover to open the repository", PATIENCE, || {
        let ran = roles.quoin(&["backup", "list"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.stderr) }
    });
}

fn ask(roles: &Roles, version: Version, words: &str) -> Value {
    json_of(roles, version, &words.split(' ').collect::<Vec<_>>())
}

fn objects(path: &Path) -> BTreeSet<PathBuf> {
    match path.is_dir() {
        true => files::entries(path).flat_map(|entry| objects(&entry)).collect(),
        false => [path.to_owned()].into(),
    }
}

/// A volume of 1 MiB whose first extents are filled with these bytes.
fn image(fills: &[u8]) -> Vec<u8> {
    let mut image: Vec<u8> = fills.iter().flat_map(|fill| vec![*fill; EXTENT]).collect();
    image.resize(1 << 20, 0);
    image
}

#[test]
fn a_demotion_is_undone_after_a_later_backup_even_with_old_managers_or_an_old_mover() {
    for (managers, mover) in [(Version::Released, Version::Current), (Version::Current, Version::Released)] {
        let shared = Shared::create();
        let (mut roles, _) = shared.start_site(managers);
        restart(&mut roles, "mover", "mover-1", mover);
        until_open(&roles);
        let ask = |words| ask(&roles, Version::Current, words);
        ask("volume create db --size 1MiB");
        ask("volume demote db");
        assert_eq!(ask("volume demote db --undo")["role"], "primary");
        let listed = ask("backup list");
        assert_eq!([&listed["backups"][0]["final"], &listed["backups"][1]["final"]], [true, false]);
    }
}

#[test]
fn the_last_release_reads_what_this_version_has_backed_up_and_collects_none_of_it() {
    let (old, new) = (Version::Released, Version::Current);
    let shared = Shared::create();
    let (roles, gateway) = shared.start_site(new);
    ask(&roles, new, "volume create original --size 1MiB");
    Nbd::open(gateway, "original").unwrap().write_fua(0, &image(&[1, 2])).unwrap();
    ask(&roles, new, "backup create original monday");
    ask(&roles, new, "backup restore original@monday --to db --wait");
    Nbd::open(gateway, "db").unwrap().write_fua(0, &image(&[3, 2])).unwrap();
    ask(&roles, new, "backup create db tuesday");
    drop(roles);
    shared.change_key();
    assert!(shared.has_ancestor("db"));
    let written = objects(&shared.path("backups"));

    let (mut roles, gateway) = shared.start_site(old);
    let listed = ask(&roles, old, "backup list");
    assert_eq!([&listed["backups"][0]["name"], &listed["backups"][1]["name"]], ["tuesday", "monday"]);
    ask(&roles, old, "backup restore db@latest --to copy --wait");
    let mut client = Nbd::open(gateway, "copy").unwrap();
    assert!(client.read(0, 1 << 20).unwrap() == image(&[3, 2]));

    // A site only collects in its own series, so this version's mover must write there too.
    restart(&mut roles, "mover", "mover-1", new);
    until_open(&roles);
    ask(&roles, old, "backup create copy first");
    let doomed: Vec<PathBuf> =
        objects(&shared.path("backups/manifests")).difference(&written).cloned().collect();
    client.write_fua(0, &image(&[4, 2])).unwrap();
    ask(&roles, old, "backup create copy second");
    restart(&mut roles, "mover", "mover-1", old);
    until_open(&roles);
    ask(&roles, old, "backup delete copy@first");
    until("the collection to end", PATIENCE, || {
        let has_begun = !doomed[0].exists();
        let all = ask(&roles, old, "backup jobs --all");
        let are_done = all["jobs"].as_array().unwrap().iter().all(|job| job["state"] == "done");
        if has_begun && are_done { Ok(()) } else { Err(all.to_string()) }
    });

    assert_eq!(written.iter().find(|object| !object.exists()), None);
    for (backup, fills) in [("db@tuesday", [3, 2]), ("copy@second", [4, 2])] {
        shared.backup(old, &format!("export {backup} --to image --force"));
        assert!(fs::read(shared.path("image")).unwrap() == image(&fills), "{backup}");
    }
}
