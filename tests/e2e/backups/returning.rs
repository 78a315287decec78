//! Claims that get their data back by themselves. The crate `restore` tests each choice.

use super::kubernetes::{SIZE, claim_request, provision, publish, until_idle};
use super::policies::{objects, run};
use super::restore::{assert_has, lose_cluster};
use super::write;
use crate::PATIENCE;
use crate::csi_controller::refused;
use quoin_csi::v1::*;
use quoin_e2e::csi::{Controller, content_source};
use quoin_e2e::processes::Signal;
use quoin_e2e::tripwire::Tripwire;
use quoin_e2e::{Cluster, Dev, keys, until};
use serde_json::Value;
use std::{fs, thread};
use tonic::{Code, Result};

const CLASS: [(&str, &str); 2] = [("restoreFrom", "local"), ("site", "production")];
const RESTORED_FROM: &str = "quoin.io/restored-from";

pub(crate) fn returning(name: &str, claim: &str) -> CreateVolumeRequest {
    claim_request(name, claim, &CLASS)
}

/// Repeats the call as the provisioner does.
pub(crate) fn until_provisioned(plugin: &Controller, request: &CreateVolumeRequest) -> Volume {
    until("the claim's volume", PATIENCE, || {
        provision(plugin, request.clone()).map_err(|status| status.to_string())
    })
}

/// Like a pod, checks that the volume has all that its claim had, and then writes more.
fn use_claim(dev: &Dev, plugin: &Controller, name: &str, id: &str, content: &mut [u8], version: u64) {
    let mut nbd = publish(dev, plugin, id, name);
    assert_has(&mut nbd, content);
    write(&mut nbd, content, version..version + 4, version);
    nbd.flush().unwrap();
    drop(nbd);
    plugin.unpublish(id, "gateway-1").unwrap();
}

fn until_full(dev: &Dev, volume: &str) {
    until("the restore to end", PATIENCE, || match &dev.try_json(&["volume", "show", volume])?["source"] {
        Value::Null => Ok(()),
        source => Err(source.to_string()),
    });
}

fn back_up(dev: &Dev, volume: &str, name: &str) {
    until_full(dev, volume);
    run(dev, &format!("backup create {volume} {name}"));
}

fn origin(dev: &Dev, volume: &str) -> String {
    run(dev, &format!("volume show {volume}"))["labels"]["csi.quoin.io/origin"].as_str().unwrap().to_owned()
}

fn volume_names(dev: &Dev) -> Vec<String> {
    let listed = run(dev, "volume list --all");
    listed["volumes"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap().to_owned()).collect()
}

/// Makes a call to one controller after another, and kills each a step later, until one answers. Whenever the cluster
/// has changed, the call takes other steps, so the count begins again.
fn despite_kills<T>(dev: &Dev, tripwire: &Tripwire, call: impl Fn(&Controller) -> Result<T>) -> T {
    let (mut step, mut kills, mut seen) = (0, 0, None);
    loop {
        let plugin = Controller::start_through(dev, &tripwire.address().to_string(), &[]);
        let snapshots = run(dev, "snapshot list --all")["snapshots"].as_array().unwrap().len();
        let now = Some((volume_names(dev), snapshots));
        step = if now == seen { step + 1 } else { 1 };
        seen = now;
        tripwire.arm(plugin.pid(), step);
        let answer = call(&plugin);
        if !tripwire.has_tripped() {
            assert!(kills > 2, "the controller has not gone through the tripwire");
            return answer.unwrap();
        }
        kills += 1;
    }
}

#[test]
fn a_claim_returns_whole_wherever_the_controller_is_killed() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    let (plugin, mut content) = (Controller::start(&dev, &[]), vec![0; SIZE as usize]);
    let id = until_provisioned(&plugin, &returning("pvc-1", "shop/db")).volume_id;
    use_claim(&dev, &plugin, "pvc-1", &id, &mut content, 1);
    back_up(&dev, "pvc-1", "monday");
    drop(plugin);
    lose_cluster(&mut dev);
    dev.restart_with("cluster-manager-1", "keep_in_bin", Some("\"1s\""));
    // The mover has opened its repository.
    until("a listing", PATIENCE, || {
        dev.quoin(&["backup", "list"]).code.filter(|code| *code == 0).ok_or(String::new())
    });

    let tripwire = Tripwire::before(dev.managers().parse().unwrap());
    let create =
        |name| despite_kills(&dev, &tripwire, |plugin| provision(plugin, returning(name, "shop/db")));
    let id = create("pvc-2").volume_id;
    use_claim(&dev, &Controller::start(&dev, &[]), "pvc-2", &id, &mut content, 2);
    until_full(&dev, "pvc-2");

    // No backup has the last writes.
    despite_kills(&dev, &tripwire, |plugin| plugin.delete(&id));
    let id = create("pvc-3").volume_id;
    use_claim(&dev, &Controller::start(&dev, &[]), "pvc-3", &id, &mut content, 3);
    until("the deleted volume to go", PATIENCE, || match volume_names(&dev) {
        names if names.len() == 2 => Ok(()),
        names => Err(format!("{names:?}")),
    });
}

#[test]
fn a_claim_lives_on_through_lost_clusters_and_its_own_deletion() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    let mut content = vec![0; SIZE as usize];
    let generation = |dev: &Dev, number: u64, content: &mut [u8]| {
        let (plugin, name) = (Controller::start(dev, &[]), format!("pvc-{number}"));
        let volume = until_provisioned(&plugin, &returning(&name, "shop/db"));
        assert_eq!(provision(&plugin, returning(&name, "shop/db")).unwrap(), volume, "a retry");
        assert_eq!((&volume.content_source, volume.capacity_bytes), (&None, content.len() as i64));
        use_claim(dev, &plugin, &name, &volume.volume_id, content, number);
        (plugin, volume.volume_id)
    };
    let (plugin, id) = generation(&dev, 1, &mut content);
    assert_eq!(origin(&dev, "pvc-1"), "nothing/local");
    content.resize(plugin.expand(&id, 2 * SIZE).unwrap() as usize, 0);
    back_up(&dev, "pvc-1", "first");
    refused(
        provision(&plugin, returning("pvc-twin", "shop/db")),
        Code::FailedPrecondition,
        "csi manifest pvc-1",
    );
    drop(plugin);

    // The second is lost before its first backup.
    lose_cluster(&mut dev);
    generation(&dev, 2, &mut content.clone());
    let left = dev.quoin(&["backup", "restore", "--all", "--namespace", "shop"]).ok().stdout;
    assert!(left.contains("left as it is"), "{left}");
    lose_cluster(&mut dev);
    let (plugin, id) = generation(&dev, 3, &mut content);
    back_up(&dev, "pvc-3", "third");
    use_claim(&dev, &plugin, "pvc-3", &id, &mut content, 30);

    // It returns from its deletion without the repository, once its quota has room for both volumes.
    plugin.delete(&id).unwrap();
    run(&dev, &format!("quota set pvc- {}", 3 * SIZE));
    refused(provision(&plugin, returning("pvc-4", "shop/db")), Code::FailedPrecondition, "pvc-3~");
    run(&dev, "quota set pvc- 1GiB");
    drop(plugin);
    dev.signal("mover-1", Signal::STOP);
    let (plugin, id) = generation(&dev, 4, &mut content);
    dev.signal("mover-1", Signal::CONT);
    assert!(origin(&dev, "pvc-4").starts_with("deleted/"));
    back_up(&dev, "pvc-4", "fourth");

    // Neither a claim with a source of its own nor any other gets that data.
    let staging = claim_request("pvc-staging", "shop/db", &[CLASS[0], ("site", "staging")]);
    let empty = [staging, returning("pvc-test", "test/db")].map(|request| {
        let id = until_provisioned(&plugin, &request).volume_id;
        assert_has(&mut publish(&dev, &plugin, &id, &request.name), &vec![0; SIZE as usize]);
        id
    });
    assert_ne!(empty[0], id);
    let own = CreateVolumeRequest {
        volume_content_source: content_source(&empty[0]),
        ..returning("pvc-own", "shop/db")
    };
    assert_eq!(provision(&plugin, own).unwrap().capacity_bytes, SIZE);
    drop(plugin);

    lose_cluster(&mut dev);
    generation(&dev, 5, &mut content);
    assert!(origin(&dev, "pvc-5").starts_with("backup/local/fourth/"));
}

#[test]
fn a_claim_keeps_its_last_writes_through_changes_of_class_and_short_lives() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    let (plugin, mut content) = (Controller::start(&dev, &[]), vec![0; SIZE as usize]);
    let live = |name: &str, class: &[(&str, &str)], content: &mut [u8], version: u64| {
        let id = until_provisioned(&plugin, &claim_request(name, "shop/db", class)).volume_id;
        use_claim(&dev, &plugin, name, &id, content, version);
        until_full(&dev, name);
        plugin.delete(&id).unwrap();
    };
    live("pvc-1", &CLASS, &mut content.clone(), 1);
    // It starts afresh in another class, which has neither a last snapshot nor a backup.
    live("pvc-2", &[], &mut content, 2);
    live("pvc-3", &CLASS, &mut content, 3);
    let given_up = volume_names(&dev).into_iter().find(|name| name.starts_with("pvc-1~")).unwrap();
    run(&dev, &format!("volume set {given_up} --remove-label csi.quoin.io/returns"));

    // No life lasts for the hour that a first backup waits.
    run(&dev, "policy set nightly --every 1d --keep 9 --prefix pvc- --repository local");
    live("pvc-4", &CLASS, &mut content, 4);
    until("the last backups", PATIENCE, || match dev.try_json(&["backup", "list"])?["backups"].take() {
        backups if backups.as_array().unwrap().len() == 2 => Ok(()),
        backups => Err(backups.to_string()),
    });
    run(&dev, "backup restore pvc-3@latest --to copy --wait");
    run(&dev, "backup create copy");
    drop(plugin);
    lose_cluster(&mut dev);
    let plugin = Controller::start(&dev, &[]);
    let id = until_provisioned(&plugin, &returning("pvc-5", "shop/db")).volume_id;
    use_claim(&dev, &plugin, "pvc-5", &id, &mut content, 5);
}

#[test]
fn a_claim_with_a_backup_never_gets_an_empty_volume_whatever_its_repository_does() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    let (plugin, mut content) = (Controller::start(&dev, &[]), vec![0; SIZE as usize]);
    let id = until_provisioned(&plugin, &returning("pvc-1", "shop/db")).volume_id;
    use_claim(&dev, &plugin, "pvc-1", &id, &mut content, 1);
    back_up(&dev, "pvc-1", "monday");
    let packs_of_monday = objects(&dev, "data");
    use_claim(&dev, &plugin, "pvc-1", &id, &mut content.clone(), 2);
    back_up(&dev, "pvc-1", "tuesday");
    until_idle(&dev);
    drop(plugin);
    lose_cluster(&mut dev);

    let plugin = Controller::start(&dev, &[]);
    let waits_as = |class: &[(&str, &str)], words: &str| {
        until(words, PATIENCE, || {
            let status = provision(&plugin, claim_request("pvc-2", "shop/db", class)).unwrap_err();
            assert_eq!(volume_names(&dev), ["vol1"]);
            assert!(
                [Code::FailedPrecondition, Code::Unavailable, Code::Aborted].contains(&status.code()),
                "{status}"
            );
            status.message().contains(words).then_some(()).ok_or(status.to_string())
        });
    };
    let waits = |words| waits_as(&CLASS, words);
    waits_as(&[("restoreFrom", "typo"), CLASS[1]], "`restoreFrom`");

    let (repository, away) = (dev.dir().join("backups"), dev.beside("away"));
    fs::rename(&repository, &away).unwrap();
    waits("cannot be listed");
    // As if its disk were not mounted.
    fs::create_dir(&repository).unwrap();
    waits("cannot be listed");
    fs::remove_dir(&repository).unwrap();
    fs::rename(&away, &repository).unwrap();

    dev.signal("mover-1", Signal::STOP);
    waits("waits for its data");
    dev.signal("mover-1", Signal::CONT);

    let lists = [objects(&dev, "heads"), objects(&dev, "manifests")].concat();
    let saved = Vec::from_iter(lists.iter().map(|path| fs::read(path).unwrap()));
    objects(&dev, "heads").into_iter().try_for_each(fs::remove_file).unwrap();
    waits("may have more backups");
    objects(&dev, "manifests").iter().for_each(|path| fs::write(path, "rubbish").unwrap());
    waits("its claim is unknown");
    lists.iter().zip(saved).for_each(|(path, bytes)| fs::write(path, bytes).unwrap());

    let (packs, hidden) = (repository.join("data"), dev.beside("data"));
    fs::rename(&packs, &hidden).unwrap();
    waits("all backups of pvc-1 are damaged");
    fs::rename(&hidden, &packs).unwrap();

    objects(&dev, "data")
        .iter()
        .filter(|pack| !packs_of_monday.contains(pack))
        .try_for_each(fs::remove_file)
        .unwrap();
    let encrypting = [CLASS[0], CLASS[1], ("encrypt", "tenant")];
    waits_as(&encrypting, "key `tenant`");
    keys::provide(&dev.dir().join("keys"), &["tenant"]);
    let id = until_provisioned(&plugin, &claim_request("pvc-2", "shop/db", &encrypting)).volume_id;
    assert_has(&mut publish(&dev, &plugin, &id, "pvc-2"), &content);
    let origin = origin(&dev, "pvc-2");
    assert!(origin.starts_with("backup/local/monday/") && origin.ends_with("/tuesday"), "{origin}");
}

#[test]
fn the_claims_of_a_group_return_to_one_instant_whether_together_or_later() {
    const CLAIMS: [&str; 3] = ["data", "log", "late"];
    let mut dev = Dev::start(&["--size", "1MiB"]);
    let (plugin, mut content) = (Controller::start(&dev, &[]), vec![0; SIZE as usize]);
    let request =
        |prefix: &str, claim: &str| returning(&format!("{prefix}-{claim}"), &format!("shop/{claim}"));
    let ids = CLAIMS.map(|claim| until_provisioned(&plugin, &request("old", claim)).volume_id);
    let back_up_all = |policy_backups: usize, content: &mut Vec<u8>| {
        let before = content.clone();
        for (claim, id) in CLAIMS.iter().zip(&ids) {
            content.clone_from(&before);
            use_claim(&dev, &plugin, &format!("old-{claim}"), id, content, policy_backups as u64);
        }
        // A new member makes the whole group due.
        run(&dev, &format!("volume create old-{policy_backups} --size 1MiB"));
        run(&dev, "policy set rare --every 366d --keep 9 --prefix old- --group --repository local");
        until("the group's backups", PATIENCE, || {
            let listed = dev.try_json(&["backup", "list", "old-late"])?["backups"].as_array().unwrap().len();
            (listed == policy_backups).then_some(()).ok_or(listed.to_string())
        });
        until_idle(&dev);
    };
    back_up_all(1, &mut content);
    let first_packs = objects(&dev, "data");
    back_up_all(2, &mut content.clone());
    run(&dev, "policy delete rare");
    drop(plugin);
    lose_cluster(&mut dev);

    // Only the last to come lacks the second instant, and has it again by then.
    let is_lost =
        |pack: &std::path::PathBuf| !first_packs.contains(pack) && pack.parent().unwrap().ends_with(&ids[2]);
    let lost = Vec::from_iter(
        objects(&dev, "data").into_iter().filter(is_lost).map(|pack| (fs::read(&pack).unwrap(), pack)),
    );
    lost.iter().for_each(|(_, pack)| fs::remove_file(pack).unwrap());
    let plugin = Controller::start(&dev, &[]);
    let come_back = |claim: &str| {
        let id = until_provisioned(&plugin, &request("new", claim)).volume_id;
        assert_has(&mut publish(&dev, &plugin, &id, &format!("new-{claim}")), &content);
    };
    thread::scope(|scope| CLAIMS[..2].iter().for_each(|claim| drop(scope.spawn(|| come_back(claim)))));
    lost.iter().for_each(|(bytes, pack)| fs::write(pack, bytes).unwrap());

    // Another controller chooses for it at the same time as the first, so it misses the others. Its answer is lost.
    let hidden = ["new-data", "new-log"].map(|volume| {
        let label = run(&dev, &format!("volume show {volume}"))["labels"][RESTORED_FROM].take();
        run(&dev, &format!("volume set {volume} --remove-label {RESTORED_FROM}"));
        format!("volume set {volume} --label {RESTORED_FROM}={}", label.as_str().unwrap())
    });
    let instant = |volume| origin(&dev, volume).split('/').nth(3).unwrap().to_owned();
    until_provisioned(&plugin, &request("new", CLAIMS[2]));
    assert_ne!(instant("new-late"), instant("new-data"));
    hidden.iter().for_each(|command| drop(run(&dev, command)));
    come_back(CLAIMS[2]);
}
