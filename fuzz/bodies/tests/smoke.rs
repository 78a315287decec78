//! Runs every fuzz target on its corpus and on random inputs from a seed.
//!
//! `QUOIN_FUZZ_SEED=17` uses another seed, `QUOIN_FUZZ_INPUTS=100000` runs more inputs per target, and
//! `QUOIN_FUZZ_INPUT=superblock:00ff…` runs a single input, in the form that a failure prints.

use quoin_fuzz_bodies::{TARGETS, run};
use quoin_types::random::Random;
use std::fmt::Write;
use std::fs;
use std::panic::catch_unwind;
use std::path::Path;

fn random_bytes(random: &mut Random, length: usize) -> Vec<u8> {
    (0..length).map(|_| random.next() as u8).collect()
}

/// A random input: half of the time random bytes, otherwise one of the corpus with some bytes changed, added or removed.
fn random_input(random: &mut Random, corpus: &[Vec<u8>]) -> Vec<u8> {
    if corpus.is_empty() || random.below(2) == 0 {
        let length = 1 << random.below(9);
        return random_bytes(random, length);
    }
    let mut input = corpus[random.index(corpus.len())].clone();
    for _ in 0..=random.below(6) {
        let at = random.index(input.len() + 1);
        match random.below(4) {
            0 => input.truncate(at),
            1 => input.splice(at..at, [random.next() as u8]).for_each(drop),
            _ if at < input.len() => input[at] = random.next() as u8,
            _ => input.push(random.next() as u8),
        }
    }
    input
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a String takes all");
        text
    })
}

fn corpus(target: &str) -> Vec<Vec<u8>> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../corpus").join(target);
    let entries = fs::read_dir(&dir).unwrap_or_else(|error| panic!("no corpus of {target}: {error}"));
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read(path).unwrap()).collect()
}

fn smoke(target: &str, inputs: u64) {
    if let Ok(one) = std::env::var("QUOIN_FUZZ_INPUT") {
        if let Some(text) = one.strip_prefix(&format!("{target}:")) {
            let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("hexadecimal digits");
            run(target, &(0..text.len()).step_by(2).map(byte).collect::<Vec<u8>>());
        }
        return;
    }
    let seed = number("QUOIN_FUZZ_SEED", 1);
    let mut random = Random::new(seed);
    let kept = corpus(target);
    let random_inputs = (0..number("QUOIN_FUZZ_INPUTS", inputs)).map(|_| random_input(&mut random, &kept));
    for input in kept.iter().cloned().chain(random_inputs) {
        if catch_unwind(|| run(target, &input)).is_err() {
            panic!("{target} fails; repeat it with QUOIN_FUZZ_INPUT={target}:{}", hex(&input));
        }
    }
}

#[test]
fn superblock() {
    smoke("superblock", 1500);
}

#[test]
fn checkpoint() {
    smoke("checkpoint", 1500);
}

#[test]
fn journal() {
    smoke("journal", 2000);
}

#[test]
fn map() {
    smoke("map", 2000);
}

#[test]
fn disk_open() {
    smoke("disk_open", 2000);
}

#[test]
fn wire_frames() {
    smoke("wire_frames", 20_000);
}

#[test]
fn nbd_handshake() {
    smoke("nbd_handshake", 20_000);
}

#[test]
fn nbd_transmission() {
    smoke("nbd_transmission", 20_000);
}

#[test]
fn iscsi_login() {
    smoke("iscsi_login", 20_000);
}

#[test]
fn iscsi_session() {
    smoke("iscsi_session", 20_000);
}

#[test]
fn scsi_commands() {
    smoke("scsi_commands", 20_000);
}

#[test]
fn backup_forged() {
    smoke("backup_forged", 1500);
}

#[test]
fn backup_damage() {
    smoke("backup_damage", 1000);
}

#[test]
fn credentials() {
    smoke("credentials", 1000);
}

#[test]
fn tls_handshake() {
    smoke("tls_handshake", 2000);
}

#[test]
fn summary() {
    smoke("summary", 600);
}

#[test]
fn node_state() {
    smoke("node_state", 2000);
}

#[test]
fn nbd_client() {
    smoke("nbd_client", 20_000);
}

#[test]
fn inventories() {
    smoke("inventories", 3000);
}

#[test]
fn manager_state() {
    smoke("manager_state", 3000);
}

#[test]
fn manager_command() {
    smoke("manager_command", 5000);
}

#[test]
fn texts() {
    smoke("texts", 5000);
}

#[test]
fn encodings() {
    smoke("encodings", 300);
}

#[test]
fn fstab() {
    smoke("fstab", 5000);
}

#[test]
fn mountinfo() {
    smoke("mountinfo", 5000);
}

#[test]
fn raft_messages() {
    smoke("raft_messages", 150);
}

#[test]
fn adoption() {
    smoke("adoption", 3000);
}

#[test]
fn disk_export() {
    smoke("disk_export", 1000);
}

#[test]
fn each_target_has_a_program() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz_targets");
    for (target, _) in TARGETS {
        let text = fs::read_to_string(dir.join(format!("{target}.rs"))).unwrap();
        assert!(text.contains(&format!("run(\"{target}\"")), "{target}");
    }
}
