//! `--check-config` agrees with the start. What depends on a unit's user is tested in containers, in `/tests`.

use crate::command_line::{quoin, stderr};
use std::fs;
use std::path::Path;
use std::process::Output;

const MEMBER: &str = "--name=a --managers=127.0.0.1:1 --admin-listen=127.0.0.1:0";
const NODE: &str = "storage-node --listen=127.0.0.1:0 --data-dir=d";
const GATEWAY: &str = "gateway --listen=tcp://127.0.0.1:0 --data-dir=d";
const MOVER: &str = "mover --listen=127.0.0.1:0 --identity=d/identity.pem --config=mover.toml";
const CONSOLE: &str = "console --url=http://127.0.0.1:7480 --listen=127.0.0.1:0 --manager=127.0.0.1:1 --identity=d/identity.pem";

fn run(dir: &Path, line: &str) -> Output {
    quoin(dir).args(line.split(' ')).output().unwrap()
}

#[track_caller]
fn check(dir: &Path, line: &str, code: i32, words: &str) {
    let output = run(dir, &format!("{line} --check-config"));
    let said = stderr(&output);
    assert!(output.status.code() == Some(code) && said.contains(words), "{line}: {}: {said}", output.status);
}

#[track_caller]
fn both_refuse(dir: &Path, line: &str, words: &str) {
    let had_directory = dir.join("d").exists();
    check(dir, line, 2, words);
    assert_eq!(dir.join("d").exists(), had_directory, "{line}");
    let started = run(dir, line);
    assert!(!started.status.success() && stderr(&started).contains(words), "{line}: {}", stderr(&started));
}

fn with_repository() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display().to_string();
    let settings =
        format!("[repositories.main]\nurl = 'file://{path}/backups'\nkey_file = '{path}/main.key'");
    fs::write(dir.path().join("mover.toml"), settings).unwrap();
    dir
}

#[test]
fn a_bad_token_or_identity_is_found_for_every_member() {
    let roles = [NODE, GATEWAY, MOVER].map(|role| format!("{role} {MEMBER}"));
    for role in roles.iter().map(String::as_str).chain([CONSOLE]) {
        let dir = with_repository();
        let dir = dir.path();
        let line = format!("{role} --join=join.token");
        both_refuse(dir, &line, "join.token");
        check(dir, &format!("{line} --settings-only"), 0, "");
        fs::write(dir.join("join.token"), "cut off").unwrap();
        both_refuse(dir, &line, "copy the whole token");
        fs::remove_file(dir.join("d/identity.pem")).unwrap();
        fs::create_dir(dir.join("d/identity.pem")).unwrap();
        both_refuse(dir, &line, "identity.pem");
    }
}

#[test]
fn a_gateway_from_before_the_ca_may_get_its_token_later() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("d")).unwrap();
    fs::write(dir.path().join("d/gateway.lock"), "").unwrap();
    check(dir.path(), &format!("{GATEWAY} {MEMBER} --join=join.token"), 0, "warning: it cannot join yet");
}

#[test]
fn unusable_files_and_directories_are_found() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    fs::write(dir.join("file"), "").unwrap();
    both_refuse(dir, "cluster-manager --id=1 --peers=1=127.0.0.1:1 --data-dir=file/d", "file/d");
    let gateway = format!("gateway {MEMBER} --data-dir=d --listen=unix://{}/file", dir.display());
    both_refuse(dir, &gateway, "is not a socket");
    both_refuse(dir, &format!("{GATEWAY} {MEMBER} --nbd-access-file=d"), "NBD access file");
    both_refuse(dir, "cluster-manager --id=1 --peers=1=127.0.0.1:1 --data-dir=d --ca=file", "option `ca`");
    fs::write(dir.join("d/superblock"), [7; 4096]).unwrap();
    both_refuse(dir, &format!("{NODE} {MEMBER}"), "the disk in d");
}

#[test]
fn a_repository_needs_its_key_but_its_directory_may_come_later() {
    let dir = with_repository();
    let line = format!("{MOVER} {MEMBER}");
    check(dir.path(), &line, 2, "main.key");
    assert!(run(dir.path(), "key generate --to main.key").status.success());
    check(dir.path(), &line, 0, "warning: repository main");
}

#[test]
fn the_console_takes_a_file_which_flags_override() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    fs::write(dir.join("console.toml"), include_str!("../../../../deploy/config/console.toml")).unwrap();
    let line = "console --config=console.toml";
    check(dir, &format!("{line} --settings-only"), 0, "");
    both_refuse(dir, &format!("{line} --tls-certificate=mine.crt --tls-key=mine.key"), "mine.");
    fs::write(dir.join("console.toml"), "url = 'https://quoin.example.net'").unwrap();
    both_refuse(dir, line, "nothing serves the HTTPS");
    both_refuse(dir, CONSOLE, "an identity of its own");
}

#[test]
fn a_data_directory_that_a_reboot_empties_is_a_warning() {
    let dir = tempfile::tempdir_in("/dev/shm").unwrap();
    let manager = "cluster-manager --id=1 --peers=1=127.0.0.1:1 --data-dir=d".to_owned();
    for line in [format!("{NODE} {MEMBER}"), format!("{GATEWAY} {MEMBER}"), manager] {
        check(
            dir.path(),
            &line,
            0,
            "warning: option `data_dir`: the data in d may be lost, because it is in /dev/shm",
        );
    }
}
