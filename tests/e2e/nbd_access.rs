//! Which NBD clients may use which volumes and snapshots.

use crate::PATIENCE;
use quoin_e2e::certificates::{Authority, share_key};
use quoin_e2e::nbd::NbdError;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Nbd, Ran, Roles, program, run, until};
use serde_json::Value;
use std::io::Write;
use std::net::SocketAddr;

const EPERM: u32 = 1;
const ERR_UNKNOWN: u32 = (1 << 31) + 6;
const LOOPBACK: &str = "networks = ['127.0.0.0/8']";

/// Replaces the rules with one for the volumes `vol*`.
fn allow(roles: &Roles, conditions: &str) {
    let mut file = tempfile::NamedTempFile::new_in(roles.beside("")).unwrap();
    write!(file, "[[allow]]\nvolumes = ['vol*']\n{conditions}").unwrap();
    file.persist(roles.beside("access.toml")).unwrap();
}

/// A cluster with the volumes `vol1` and `other`, and the setting for its gateways.
fn start() -> (Roles, String) {
    let roles = Roles::start();
    for volume in ["vol1", "other"] {
        roles.quoin(&["volume", "create", volume, "--size", "64MiB"]).ok();
    }
    allow(&roles, LOOPBACK);
    let setting = format!("nbd_access_file = '{}'", roles.beside("access.toml").display());
    (roles, setting)
}

fn show(roles: &Roles, volume: &str) -> Value {
    roles.json(&["volume", "show", volume])
}

fn nbdinfo(uri: &str) -> Ran {
    run(&mut program("nbdinfo", &["--json", uri]), PATIENCE)
}

/// `GO` and `INFO` must answer as they do for a volume that the rules allow, but that does not exist.
#[track_caller]
fn assert_hidden(gateway: SocketAddr, export: &str) {
    let answers = |export: &str| {
        [Nbd::open(gateway, export).map(drop), Nbd::size_of(gateway, export).map(drop)].map(|answer| {
            match answer {
                Err(NbdError::Refused(ERR_UNKNOWN, words)) => words.replace(export, "NAME"),
                other => panic!("{export}: {other:?}"),
            }
        })
    };
    assert_eq!(answers(export), answers("vol-missing"));
}

#[track_caller]
fn until_disconnected(session: &mut Nbd) {
    until("the session to end", PATIENCE, || match session.read(0, 512) {
        Err(NbdError::Io(_)) => Ok(()),
        other => Err(format!("{:?}", other.map(drop))),
    });
}

#[test]
fn a_client_gets_only_what_its_rule_allows_and_only_while_it_does() {
    let (mut roles, setting) = start();
    let gateway = roles.start_gateway_with("gateway-a", &setting);
    let metric =
        |name: &str| roles.metric("gateway-a", &format!("quoin_gateway_nbd_access_{name}_total")).unwrap();
    let mut writer = Nbd::open(gateway, "vol1").unwrap();
    writer.write_fua(0, &[7; 512]).unwrap();
    assert_hidden(gateway, "other");
    assert_hidden(gateway, "other+ro");
    assert_eq!(show(&roles, "other")["attachment"], Value::Null, "a refused client has attached the volume");
    assert_eq!(metric("refusals"), 4.0);
    assert!(roles.log("gateway-a").contains("an NBD client is refused"));
    let listed = run(&mut program("nbdinfo", &["--list", "--json", &format!("nbd://{gateway}")]), PATIENCE);
    let listed = listed.ok().json();
    assert_eq!(listed["exports"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["exports"][0]["export-name"], "vol1");

    let [by_ids, other_by_ids] = ["vol1", "other"].map(|volume| {
        roles.quoin(&["snapshot", "create", volume, "monday"]).ok();
        let shown = show(&roles, volume);
        format!("@{}.{}", shown["id"], shown["snapshots"][0]["id"])
    });
    let names_snapshot = || nbdinfo(&format!("nbd://{gateway}/vol1")).ok().stdout.contains("monday");
    assert_hidden(gateway, "vol1@monday");
    assert_hidden(gateway, &by_ids);
    assert!(!names_snapshot());
    allow(&roles, &format!("{LOOPBACK}\nsnapshots = true"));
    assert!(names_snapshot());
    Nbd::open(gateway, "vol1@monday").unwrap();
    let mut snapshot = Nbd::open(gateway, &by_ids).unwrap();
    assert_eq!(snapshot.read(0, 512).unwrap(), [7; 512]);
    assert_hidden(gateway, "other@monday");
    assert_hidden(gateway, &other_by_ids);

    // No new client comes, so the gateway must notice this change by itself.
    allow(&roles, LOOPBACK);
    until_disconnected(&mut snapshot);
    writer.write_fua(0, &[8; 512]).unwrap();

    allow(&roles, &format!("{LOOPBACK}\nwrite_back = true"));
    let mut cached = Nbd::open(gateway, "vol1").unwrap();
    let mut only_reads = Nbd::open(gateway, "vol1+ro").unwrap();
    allow(&roles, LOOPBACK);
    until_disconnected(&mut cached);
    only_reads.read(0, 512).unwrap();
    writer.flush().unwrap();

    allow(&roles, &format!("{LOOPBACK}\nread_only = true"));
    let mut reader = Nbd::open(gateway, "vol1").unwrap();
    assert!(matches!(reader.write(0, &[9; 512]), Err(NbdError::Answer(EPERM))));
    until_disconnected(&mut writer);
    allow(&roles, "a broken file leaves the old rules");
    Nbd::size_of(gateway, "vol1").unwrap();
    assert!(metric("reloads_failed") >= 1.0);
    assert_eq!(reader.read(0, 512).unwrap(), [8; 512]);

    allow(&roles, "networks = ['192.0.2.0/24']");
    assert_hidden(gateway, "vol1");
    until_disconnected(&mut reader);
}

#[test]
fn clients_are_told_apart_by_user_key_and_certificate() {
    let (mut roles, setting) = start();
    let (keys, socket, keyed) = (roles.beside("keys.psk"), roles.beside("nbd.sock"), free_address());
    let authority = Authority::new(&roles.beside("ca"));
    let (certificate, key) = authority.gateway();
    let [alice, bob] = ["alice", "bob"].map(|client| {
        share_key(&keys, client);
        authority.client(client, true)
    });
    roles.start_gateway_at(
        "gateway-a",
        &format!("['tcp://{keyed}', 'unix://{}']", socket.display()),
        &format!("{setting}\ntls = 'available'\ntls_psk_file = '{}'", keys.display()),
    );
    let certified = roles.start_gateway_with(
        "gateway-b",
        &format!(
            "{setting}\ntls = 'available'\ntls_certificate = '{}'\ntls_key = '{}'\ntls_client_ca = '{}'",
            certificate.display(),
            key.display(),
            authority.ca().display()
        ),
    );
    // Each gateway has its own volume, so that neither waits for the other.
    roles.quoin(&["volume", "create", "vol2", "--size", "64MiB"]).ok();
    let clients = [
        ("unix", format!("nbd+unix:///vol1?socket={}", socket.display())),
        ("plain", format!("nbd://{keyed}/vol1")),
        ("alice's key", format!("nbds://alice@{keyed}/vol1?tls-psk-file={}", keys.display())),
        ("bob's key", format!("nbds://bob@{keyed}/vol1?tls-psk-file={}", keys.display())),
        ("alice's certificate", format!("nbds://{certified}/vol2?tls-certificates={}", alice.display())),
        ("bob's certificate", format!("nbds://{certified}/vol2?tls-certificates={}", bob.display())),
    ];
    let user = rustix::process::geteuid().as_raw();
    for (conditions, expected) in [
        ("unix_socket = true".to_owned(), vec!["unix"]),
        (format!("unix_users = [{user}]"), vec!["unix"]),
        (format!("unix_users = [{}]", user + 1), vec![]),
        ("psk_identities = ['alice']".to_owned(), vec!["alice's key"]),
        ("certificates = ['bob']".to_owned(), vec!["bob's certificate"]),
    ] {
        allow(&roles, &conditions);
        let served = clients.iter().filter(|(_, uri)| nbdinfo(uri).code == Some(0));
        assert_eq!(served.map(|(name, _)| *name).collect::<Vec<_>>(), expected, "{conditions}");
    }
}
