//! What a console on loopback refuses.

use super::quoin;
use crate::PATIENCE;
use crate::backups::policies::damage_and_check;
use crate::backups::write;
use quoin_e2e::console::{Session, address_in, use_link};
use quoin_e2e::{Cluster, Dev, http, until};

const CREATE: &str = "action=create&name=new&size=1GiB&copies=3";

#[test]
fn only_its_own_pages_in_a_browser_that_has_logged_in_can_use_it() {
    let dev = Dev::start(&[]);
    let link = dev.console_link();
    let address = address_in(&link);
    let code = format!("link={}", link.rsplit('#').next().unwrap());
    assert_eq!(
        http::send(address, "POST /login", &[("Origin", "http://other.example")], &code).unwrap().code,
        403
    );
    let answer = use_link(&link);
    let cookie = &answer.headers["set-cookie"];
    assert!(cookie.contains("HttpOnly; SameSite=Strict") && !cookie.contains("Path=/;"), "{cookie}");
    assert!(answer.headers["content-security-policy"].starts_with("default-src 'none'"));
    assert_eq!(use_link(&link).code, 403);

    let next = until("the next link", PATIENCE, || {
        Some(dev.console_link()).filter(|next| *next != link).ok_or_else(String::new)
    });
    let session = Session::begin(&next);
    let (own, home) = (format!("http://{address}"), format!("GET {}", session.home));
    let form = format!("{CREATE}&token={}", session.token());
    assert_eq!(http::send(address, &home, &[], "").unwrap().code, 403);
    assert_eq!(
        http::send(address, &home, &[("Cookie", &session.cookie), ("Host", "other.example")], "")
            .unwrap()
            .code,
        421
    );
    for origin in ["", "null", "http://other.example", "http://127.0.0.1:1"] {
        assert_eq!(session.post_from(origin, "do", &form).code, 403, "{origin}");
    }
    assert_eq!(session.post_from(&own, "do", CREATE).code, 403);
    assert_eq!(session.get(&format!("do?{form}&filled=yes")).code, 200);
    assert_eq!(session.post_from(&own, "do", &format!("{form}&more={}", "a".repeat(17_000))).code, 413);
    assert_eq!(session.get(&format!("volumes?q={}", "a".repeat(17_000))).code, 414);
    assert_ne!(dev.quoin(&["volume", "show", "new"]).code, Some(0));
    assert_eq!(session.post_from(&own, "do", &form).code, 303);

    // The page was opened before the name went to another volume.
    let id = dev.json(&["volume", "show", "new"])["id"].clone();
    quoin(&dev, "volume delete new --now --yes");
    until("the name to be free", PATIENCE, || {
        let ran = dev.quoin(&["volume", "create", "new", "--size", "2GiB"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.stderr) }
    });
    let refused = session.post("do", &format!("action=delete&id={id}&volume=new&typed=new"));
    assert!(
        refused.code == 422 && refused.text().contains("belongs to another volume now"),
        "{}",
        refused.text()
    );
    assert_ne!(dev.quoin(&["volume", "delete", "new", "--id", &id.to_string(), "--yes"]).code, Some(0));
    assert_eq!(dev.json(&["volume", "show", "new"])["size_bytes"], 2_u64 << 30);
    for screen in [format!("volume?id={id}"), "node?id=x".to_owned(), "other".to_owned()] {
        until("the page to be gone", PATIENCE, || {
            Some(()).filter(|()| session.get(&screen).code == 404).ok_or_else(|| screen.clone())
        });
    }

    assert_eq!(session.post("logout", "").code, 303);
    assert_eq!(session.get("").code, 403);
    let open = dev.quoin(&["console", "--listen", "0.0.0.0:0"]).code(2).stderr;
    assert!(open.contains("only on loopback"), "{open}");
}

#[track_caller]
fn until_shown(session: &Session, screen: &str, words: &str) -> String {
    until(words, PATIENCE, || {
        let page = session.get(screen).text();
        if page.contains(words) { Ok(page) } else { Err(page) }
    })
}

/// The parameters of the first link to an action.
#[track_caller]
fn link_to(session: &Session, screen: &str, action: &str) -> String {
    let start = format!("action={action}&");
    let page = until_shown(session, screen, &start);
    page[page.find(&start).unwrap()..].split('"').next().unwrap().replace("&#38;", "&")
}

#[test]
fn a_rollback_warns_as_its_command_does_and_a_snapshot_that_was_taken_again_is_left_alone() {
    let dev = Dev::start(&["--size", "1MiB"]);
    let session = Session::begin(&dev.console_link());
    quoin(&dev, "volume create log --size 1MiB");
    quoin(&dev, "snapshot create vol1 log nightly");
    let [roll_back, delete] =
        ["roll-back", "delete-snapshot"].map(|one| link_to(&session, "volume?id=1", one));
    let review = session.get(&format!("do?{roll_back}")).text();
    assert!(
        review.contains("write its old caches back") && review.contains("may not fit together"),
        "{review}"
    );

    quoin(&dev, "snapshot delete vol1 nightly");
    quoin(&dev, "snapshot create vol1 nightly");
    for form in [format!("{roll_back}&typed=vol1"), format!("{delete}&typed=nightly")] {
        let refused = session.post("do", &form).text();
        assert!(refused.contains("belongs to another snapshot now"), "{refused}");
    }
    assert!(dev.quoin(&["snapshot", "list", "vol1"]).ok().stdout.contains("nightly"));
}

#[test]
fn a_volume_shows_its_own_backups_and_events_and_not_those_of_its_name() {
    let dev = Dev::start(&["--size", "1MiB"]);
    let session = Session::begin(&dev.console_link());
    quoin(&dev, "backup create vol1 monday");
    quoin(&dev, "volume rename vol1 old");
    quoin(&dev, "volume create vol1 --size 1MiB");
    until_shown(&session, "volume?id=1", "action=restore&");
    until_shown(&session, "volume?id=2", "This volume has no backups.");
    let page = until_shown(&session, "volume?id=2", "Volume vol1 was created");
    assert_eq!(page.matches("Volume vol1 was created").count(), 1, "{page}");
}

#[test]
fn the_restore_of_a_damaged_backup_comes_with_a_warning() {
    let dev = Dev::start(&["--size", "1MiB"]);
    write(&mut dev.nbd(), &mut vec![0; 1 << 20], 0..16, 1);
    quoin(&dev, "backup create vol1 monday");
    damage_and_check(&dev, "vol1");
    let session = Session::begin(&dev.console_link());
    let restore = link_to(&session, "backups?q=monday", "restore");
    until_shown(&session, &format!("do?{restore}&name=again&filled=1"), "found damage in this backup");
}

#[test]
fn thin_volumes_that_exceed_the_disks_leave_the_space_free() {
    let dev = Dev::start(&["--size", "1MiB"]);
    let capacity = dev.status()["nodes"][0]["capacity_bytes"].as_u64().unwrap();
    quoin(&dev, &format!("volume create thin --size {}GiB", 2 * capacity.div_ceil(1 << 30)));
    let session = Session::begin(&dev.console_link());
    for (screen, text) in [("", "Volumes can hold"), ("space", "more than the disks have for them")] {
        let page = until_shown(&session, screen, text);
        assert!(page.contains("iB free<"), "{page}");
    }
    let status = dev.status();
    assert!(status["space"]["free_bytes"].as_u64().unwrap() > capacity / 2, "{status}");
    assert!(status["cluster_name"].as_str().unwrap().starts_with("quoin-"), "{status}");
    let metrics = http::send(dev.admin("cluster-manager-1"), "GET /metrics", &[], "").unwrap().text();
    for name in ["quoin_manager_space_bytes{state=\"free\"} ", "quoin_manager_provisioned_bytes "] {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
        assert!(value > Some(capacity), "{name}in {metrics}");
    }
}
