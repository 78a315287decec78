use super::*;
use quoin_iscsi::Secret;

const FILE: &str = r#"write_back = ["db-tmp"]
[[user]]
name = "alice"
secret = "hush-hush-one"
target_user = "quoin"
target_secret = "hush-hush-two"
[[user]]
name = "bob"
secret = "hush-hush-three"
[[allow]]
volumes = ["db-*"]
initiators = ["IQN.2001-04.org.example:db*"]
networks = ["10.0.0.0/8"]
users = ["alice"]
[[allow]]
volumes = ["db-1", "images"]
networks = ["10.1.0.0/16", "fd00::7"]
read_only = true
"#;
const DB: &str = "iqn.2001-04.org.example:db1";
const WEB: &str = "iqn.2001-04.org.example:web";

fn who<'a>(name: &'a str, address: &str, user: Option<&'a str>) -> Initiator<'a> {
    Initiator { name, address: address.parse().unwrap(), user }
}

#[test]
fn the_first_rule_whose_conditions_all_hold_counts() {
    let rules = Rules::parse(FILE).unwrap();
    let grant = |read_only, write_back| Some(Grant { read_only, write_back });
    for (initiator, volume, expected) in [
        (who(DB, "10.1.0.1", Some("alice")), "db-1", grant(false, false)),
        (who(DB, "10.1.0.1", Some("alice")), "db-tmp", grant(false, true)),
        (who(DB, "10.1.0.1", Some("alice")), "DB-1", None),
        (who(DB, "10.1.0.1", None), "db-1", grant(true, false)),
        (who(DB, "10.1.0.1", None), "db-10", None),
        (who(DB, "10.2.0.1", Some("bob")), "db-1", None),
        (who(DB, "11.0.0.0", Some("alice")), "db-1", None),
        (who(WEB, "10.2.0.1", Some("alice")), "db-1", None),
        (who(WEB, "::ffff:10.1.255.255", None), "images", grant(true, false)),
        (who(WEB, "fd00::7", None), "images", grant(true, false)),
        (who(WEB, "fd00::8", None), "images", None),
    ] {
        assert_eq!(rules.grant(initiator, volume), expected, "{initiator:?} {volume}");
        assert_eq!(rules.lists(initiator, volume), expected.is_some(), "{initiator:?} {volume}");
    }
}

#[test]
fn empty_files_and_lists_allow_nothing() {
    let empty = |key| format!("[[allow]]\nvolumes = ['*']\n{key} = []");
    for text in [String::new(), empty("users"), empty("networks"), empty("initiators")] {
        assert_eq!(Rules::parse(&text).unwrap().grant(who(DB, "127.0.0.1", None), "vol1"), None, "{text}");
    }
    assert_eq!(Rules::default().login(who(DB, "127.0.0.1", None)), None);
}

#[test]
fn chap_is_asked_of_those_whose_rules_need_it() {
    let [chap, optional, free] =
        [Authentication::Chap, Authentication::Optional, Authentication::None].map(Some);
    let all = [(DB, "10.2.0.1"), (DB, "10.1.0.1"), (WEB, "10.1.0.1"), (WEB, "10.2.0.1")]
        .map(|(name, address)| who(name, address, None));
    for (setting, expected) in [
        ("", [chap, chap, free, None]),
        ("discovery = 'chap'", [chap, chap, chap, None]),
        ("discovery = 'open'", [optional, optional, free, None]),
        ("discovery = 'off'", [None; 4]),
    ] {
        let rules = Rules::parse(&format!("{setting}\n{FILE}")).unwrap();
        assert_eq!(all.map(|initiator| rules.login(initiator)), [chap, optional, free, None]);
        assert_eq!(all.map(|initiator| rules.discovery(initiator)), expected, "{setting}");
    }
}

#[test]
fn open_discovery_shows_nothing_to_strangers() {
    let text = format!("discovery = 'open'\n{FILE}[[allow]]\nvolumes = ['*']\nusers = ['bob']");
    let (rules, named) = (Rules::parse(&text).unwrap(), who(DB, "10.2.0.1", None));
    assert!(rules.lists(named, "db-2") && rules.grant(named, "db-2").is_none());
    assert!(!rules.lists(who(WEB, "10.2.0.1", None), "db-2"));
}

#[test]
fn users_have_their_secrets_and_do_not_show_them() {
    let rules = Rules::parse(FILE).unwrap();
    let alice = rules.credentials("alice").unwrap();
    assert_eq!(alice.secret, Secret::new(b"hush-hush-one").unwrap());
    assert_eq!(alice.target.unwrap().secret, Secret::new(b"hush-hush-two").unwrap());
    assert!(rules.credentials("bob").unwrap().target.is_none() && rules.credentials("quoin").is_none());
    assert!(!format!("{rules:?}").contains("hush"));
}

#[test]
fn a_mistake_has_its_line_and_quotes_nothing() {
    for (line, written, expected) in [
        (1, "discovery = 'hush'", "line 1: wrong value, expected one of `chap`"),
        (3, "name\u{a0}= 'alice'", "line 3: it has an unusual kind of space"),
        (3, "name = ''", "line 3: this is not a user's name"),
        (4, "secret = hush-hush-one", "line 4: this is not valid TOML"),
        (4, "secret = 'hush-hush-one", "line 4: this is not valid TOML"),
        (4, "secret = 777777777777", "line 4: wrong value, expected a string"),
        (4, "hush-hush-one = 'secret'", "line 4: unknown key, expected one of `name`"),
        (4, "secret = 'hush-hush-1'", "line 4: a secret must have 12 to 16"),
        (4, "secret = 'hush-hush-hush-17'", "line 4: a secret must have 12 to 16"),
        (4, "", "line 2: this section lacks `secret`"),
        (5, "", "line 6: mutual CHAP needs"),
        (6, "target_secret = 'hush-hush-three'", "line 6: a `target_secret` must differ"),
        (8, "name = 'alice'", "line 8: another user"),
        (11, "volumes = ['a, b']", "line 11: this is not a volume's name"),
        (11, "volumes = ['*-db']", "line 11: this is not a volume's name"),
        (12, "initiators = ['10.0.0.1']", "line 12: this is not an initiator's name"),
        (13, "networks = ['10.0.0.0/33']", "line 13: this is not an IP address"),
        (13, "networks = ['10.0.0.1/8']", "line 13: this could mean"),
        (14, "users = 'a, expected hush'", "line 14: wrong value, expected a list"),
        (14, "users = ['alice:hush']", "line 14: there is no such user"),
        (17, "", "line 16: the rule does not say who"),
        (18, "readonly = true", "line 18: unknown key"),
    ] {
        let mut lines: Vec<&str> = FILE.lines().collect();
        lines[line - 1] = written;
        let said = Rules::parse(&lines.join("\n")).unwrap_err().to_string();
        assert!(said.starts_with(expected) && !said.contains("hush") && !said.contains("777"), "{said}");
    }
}

#[test]
fn the_example_works_once_it_has_secrets() {
    let example = include_str!("../../../../../deploy/config/iscsi-access.toml");
    assert!(Rules::parse(example).unwrap_err().to_string().contains("12 to 16"));
    let filled = example.replacen(r#"secret = """#, "secret = 'hush-hush-one'", 1);
    assert!(Rules::parse(&filled).unwrap().grant(who(DB, "192.0.2.1", Some("db")), "db-1").is_some());
}
