use super::{NbdClient, NbdRights, NbdRules, Origin};

const PASSWD: &str = "root:x:0:0::/:/bin/sh\nqemu:x:107:36::/:/sbin/nologin\n";
const FILE: &str = r#"[[allow]]
volumes = ["db-*"]
certificates = ["db-*"]
networks = ["10.0.0.0/8"]
[[allow]]
volumes = ["*"]
psk_identities = ["backup"]
read_only = true
snapshots = true
[[allow]]
volumes = ["vm-*"]
unix_users = ["qemu", 1000]
[[allow]]
volumes = ["vm-1", "images"]
unix_socket = true
read_only = true
[[allow]]
volumes = ["scratch-*"]
unix_socket = true
write_back = true
"#;
const READ: NbdRights = NbdRights { writes: false, snapshots: false, write_back: false };
const WRITE: NbdRights = NbdRights { writes: true, ..READ };
const BACKUP: NbdRights = NbdRights { snapshots: true, ..READ };
const ALL: NbdRights = NbdRights { snapshots: true, ..WRITE };
const CACHE: NbdRights = NbdRights { write_back: true, ..WRITE };

fn unix(user: Option<u32>) -> NbdClient {
    NbdClient { origin: Origin::Unix(user), certificate_names: Vec::new(), psk_identity: None }
}

fn tcp(address: &str, names: &[&str], key: Option<&str>) -> NbdClient {
    NbdClient {
        origin: Origin::Network(address.parse().unwrap()),
        certificate_names: names.iter().map(|name| (*name).to_owned()).collect(),
        psk_identity: key.map(str::to_owned),
    }
}

#[test]
fn the_first_rule_that_fits_a_client_counts() {
    let rules = NbdRules::parse(FILE, PASSWD).unwrap();
    for (client, volume, expected) in [
        (tcp("10.0.0.1", &["other", "db-1"], None), "db-7", Some(WRITE)),
        (tcp("::ffff:10.0.0.1", &["db-1"], None), "db-7", Some(WRITE)),
        (tcp("11.0.0.1", &["db-1"], None), "db-7", None),
        (tcp("10.0.0.1", &["db-1"], None), "vm-1", None),
        (tcp("10.0.0.1", &[], None), "db-7", None),
        (tcp("10.0.0.1", &[], Some("db-1")), "db-7", None),
        (tcp("10.0.0.1", &["backup"], None), "db-7", None),
        (tcp("11.0.0.1", &[], Some("backup")), "db-7", Some(BACKUP)),
        (tcp("127.0.0.1", &[], None), "images", None),
        (NbdClient { certificate_names: vec!["db-1".to_owned()], ..unix(Some(0)) }, "db-7", None),
        (unix(Some(107)), "vm-1", Some(WRITE)),
        (unix(Some(1000)), "vm-2", Some(WRITE)),
        (unix(Some(36)), "vm-1", Some(READ)),
        (unix(Some(0)), "vm-2", None),
        (unix(None), "vm-2", None),
        (unix(None), "images", Some(READ)),
        (unix(None), "scratch-1", Some(CACHE)),
    ] {
        assert_eq!(rules.grant(&client, volume), expected, "{client:?} {volume}");
    }
}

#[test]
fn empty_files_and_conditions_allow_nothing() {
    let conditions = [
        "certificates = []",
        "psk_identities = []",
        "networks = []",
        "unix_users = []",
        "unix_socket = false",
    ];
    let texts = conditions.map(|condition| format!("[[allow]]\nvolumes = ['*']\n{condition}"));
    for text in texts.iter().map(String::as_str).chain([""]) {
        let rules = NbdRules::parse(text, PASSWD).unwrap();
        for client in [unix(Some(0)), tcp("127.0.0.1", &["a"], Some("a"))] {
            assert_eq!(rules.grant(&client, "vol1"), None, "{text}");
        }
    }
}

#[test]
fn rights_cover_what_needs_no_more() {
    let covered = |rights: NbdRights| [READ, WRITE, BACKUP, ALL].map(|needed| rights.cover(needed));
    assert_eq!(covered(READ), [true, false, false, false]);
    assert_eq!(covered(WRITE), [true, true, false, false]);
    assert_eq!(covered(BACKUP), [true, false, true, false]);
    assert_eq!(covered(ALL), [true; 4]);
    assert!(CACHE.cover(WRITE) && CACHE.cover(CACHE) && !ALL.cover(CACHE));
}

#[test]
fn a_mistake_has_its_line() {
    for (line, written, expected) in [
        (3, "certificates = ['*.example.net']", "line 3: this is not a client's name"),
        (3, "unix_socket = true", "line 2: no client can meet"),
        (4, "psk_identities = ['a']", "line 2: no client can meet"),
        (4, "networks = ['10.0.0.1/8']", "line 4: this could mean"),
        (6, "volumes = ['db@monday']", "line 6: this is not a volume's name"),
        (7, "", "line 6: the rule does not say who"),
        (7, "users = ['backup']", "line 7: unknown key"),
        (12, "unix_users = ['qem']", "line 12: /etc/passwd has no such user"),
        (12, "unix_users = [-1]", "line 12: wrong value"),
    ] {
        let mut lines: Vec<&str> = FILE.lines().collect();
        lines[line - 1] = written;
        let said = NbdRules::parse(&lines.join("\n"), PASSWD).unwrap_err().to_string();
        assert!(said.starts_with(expected), "{said}");
    }
}

#[test]
fn the_example_admits_only_the_unix_socket() {
    let rules = NbdRules::parse(include_str!("../../../../../../deploy/config/nbd-access.toml"), "").unwrap();
    assert_eq!(rules.grant(&unix(Some(1000)), "team/db"), Some(ALL));
    assert_eq!(rules.grant(&tcp("127.0.0.1", &[], None), "team/db"), None);
}
