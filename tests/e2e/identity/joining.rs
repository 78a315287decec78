//! Tokens, logins, and what people are told when they go wrong.

use super::*;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Dev, http, quoin, run};
use quoin_identity::Token;
use quoin_types::hex;
use std::fs;
use std::os::unix::fs::PermissionsExt;

fn log_in(roles: &Roles, token: &Path, file: &str) -> Ran {
    command_as(roles, &roles.beside(file), &format!("login {}", token.display()))
}

#[test]
fn a_person_logs_in_once_and_may_do_what_the_role_allows() {
    let roles = Roles::start();
    let (token, bob) = (roles.token("read-only", "bob"), roles.beside("home/quoin/identity.pem"));
    assert!(command(&roles, "token list").ok().stdout.contains("bob"));
    assert_eq!(command(&roles, "identity list --output json").ok().json()["usable_tokens"], 1);
    // Neither the managers nor the file have to be named.
    let at_home = |words: &[&str]| run(quoin(words).env("XDG_CONFIG_HOME", roles.beside("home")), PATIENCE);
    assert!(at_home(&["login", token.to_str().unwrap()]).ok().stdout.contains("read-only/bob"));
    assert_eq!(bob.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    at_home(&["volume", "list"]).ok();
    assert_refused(
        at_home(&["volume", "create", "db", "--size", "16MiB"]),
        "read-only/bob may not call CreateVolume, which needs the role admin or controller",
    );
    assert!(!command(&roles, "token list").ok().stdout.contains("bob"));
    assert_refused(log_in(&roles, &token, "again.pem"), "used");

    let token = roles.token("admin", "alice");
    assert_refused(log_in(&roles, &token, "ca.pem"), "not an identity file");
    log_in(&roles, &token, "alice.pem").ok();
    let alice = roles.beside("alice.pem");
    command_as(&roles, &alice, "volume create db --size 16MiB").ok();
    command_as(&roles, &alice, "identity revoke read-only/bob").ok();
    assert_refused(at_home(&["volume", "list"]), "read-only/bob was revoked");
    let listed = command(&roles, "identity list --output json").ok().json();
    let state = |name: &str| {
        let mut members = listed["members"].as_array().unwrap().iter();
        members.find(|member| member["principal"] == name).map(|member| member["state"].clone())
    };
    assert_eq!(
        (state("admin/alice"), state("read-only/bob")),
        (Some("joined".into()), Some("revoked".into()))
    );

    let logs = roles.log("manager-1");
    let has_line = |parts: [&str; 2]| logs.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(has_line(["admin/alice", "CreateVolume"]) && has_line(["read-only/bob", "refused"]), "{logs}");
    assert!(has_line(["CreateVolume", "name=db size_bytes=16777216"]), "{logs}");
    let events = command(&roles, "events --output json").ok().json();
    let created = events["events"].as_array().unwrap().iter().find(|event| event["kind"] == "volume_created");
    assert_eq!(created.unwrap()["actor"], "admin/alice");
    assert!(command(&roles, "events").ok().stdout.contains("was revoked (by admin/alice)"));
}

#[test]
fn a_script_revokes_with_a_warning_and_the_revoked_are_not_ready_until_they_join_again() {
    let mut roles = Roles::start();
    roles.start_gateway("gateway-1");
    command(&roles, "volume create db --size 16MiB").ok();
    assert!(command(&roles, "identity revoke storage-node/node-1").ok().stderr.contains("lack a copy: db"));
    let second = command(&roles, "identity revoke storage-node/node-2 --output json").ok().json();
    assert!(second["warnings"][0].as_str().unwrap().contains("these volumes stop"), "{second}");
    assert!(command(&roles, "status").stdout.contains("node-2 was revoked"));
    command(&roles, "identity revoke gateway/gateway-1").ok();
    for (role, name) in [("storage-node", "node-1"), ("storage-node", "node-2"), ("gateway", "gateway-1")] {
        let (_, admin) = roles.admins().into_iter().find(|(process, _)| process == name).unwrap();
        until(&format!("{name} to be unready"), PATIENCE, || match http::get(admin, "/readyz")? {
            (503, why) if why.contains("was revoked") => Ok(()),
            (_, answer) => Err(answer),
        });
        roles.token(role, name);
    }
    roles.until_ready();
    command(&roles, "status --wait").ok();
}

#[test]
fn a_token_that_does_not_work_says_why() {
    let mut roles = Roles::start();
    let (good, bad) = (roles.token("admin", "alice"), roles.beside("bad.token"));
    let text = fs::read_to_string(&good).unwrap();
    fs::write(&bad, &text[..text.len() - 9]).unwrap();
    assert_refused(log_in(&roles, &bad, "a.pem"), "mistyped or incomplete");
    let literal = command(&roles, &format!("login {}", text.trim())).code(2).stderr;
    assert!(literal.contains("token itself") && !literal.contains(&text[..40]), "{literal}");

    let mut foreign = Token::parse(text.as_bytes()).unwrap();
    let other = roles.new_ca("other.pem");
    foreign.0.authorities = vec![Authority::load(&other).unwrap().to_message().certificate];
    fs::write(&bad, foreign.to_text()).unwrap();
    assert_refused(log_in(&roles, &bad, "a.pem"), "another CA");
    assert_refused(command_as(&roles, &other, "status"), "another CA");

    let created = command(&roles, "token create --role admin --name carol --output json").ok().json();
    fs::write(&bad, created["token"].as_str().unwrap()).unwrap();
    command(&roles, &format!("token delete {}", created["id"].as_str().unwrap())).ok();
    assert_refused(log_in(&roles, &bad, "a.pem"), "token");

    // A role ends with the cause, and a token for any name cannot take over one that is in use.
    fs::write(&bad, command(&roles, "token create --role storage-node --uses 5").ok().stdout).unwrap();
    for (role, name, cause) in
        [("gateway", "gateway-1", "storage-node"), ("storage-node", "node-1", "--name")]
    {
        let config = format!("name = \"{name}\"\nlisten = \"{}\"\njoin = {}", free_address(), quoted(&bad));
        roles.start_process(role, &format!("false-{role}"), &config);
        roles.finish(&format!("false-{role}")).code(1);
        let log = roles.log(&format!("false-{role}"));
        assert!(log.contains("cannot join") && log.contains(cause), "{log}");
    }
    roles.start_node_with(4, &format!("join = {}", quoted(&bad)));
    roles.until_ready();
    // Its token is needed only once.
    fs::remove_file(&bad).unwrap();
    restart(&mut roles, "storage-node", "node-4");
}

#[test]
fn one_token_admits_all_roles_of_a_machine() {
    let mut roles = Roles::start();
    let (token, create) = (roles.beside("join.token"), "token create --role storage-node,gateway --uses 2");
    fs::write(&token, command(&roles, create).ok().stdout).unwrap();
    assert_refused(log_in(&roles, &token, "a.pem"), "for the role storage-node or gateway");
    let join = format!("join = {}", quoted(&token));
    roles.start_node_with(4, &join);
    let config = format!("name = \"gateway-4\"\nlisten = \"{}\"\n{join}", free_address());
    roles.start_process("gateway", "gateway-4", &config);
    roles.until_ready();
    let listed = command(&roles, "identity list").ok().stdout;
    assert!(listed.contains("storage-node/node-4") && listed.contains("gateway/gateway-4"), "{listed}");
    assert!(command(&roles, "token list").ok().stdout.contains("there are no tokens"));
    assert!(
        command(&roles, "token create --role admin,gateway --name a").code(2).stderr.contains("single role")
    );
}

#[test]
fn no_secret_is_in_a_log_or_a_metric_or_the_managers_state() {
    let mut roles = Roles::setup().managers(3).start();
    roles.start_gateway("gateway-1");
    let text = fs::read_to_string(roles.token("admin", "alice")).unwrap();
    command(&roles, &format!("token delete {}", text.trim())).code(3);
    for manager in MANAGERS {
        roles.set(manager, "log", "\"debug\"");
        restart(&mut roles, "cluster-manager", manager);
    }
    log_in(&roles, &roles.beside("alice.token"), "alice.pem").ok();

    let mut secrets = Vec::new();
    for name in ["alice", "gateway-1", "node-1"] {
        let text = fs::read_to_string(roles.beside(&format!("{name}.token"))).unwrap();
        let secret = Token::parse(text.as_bytes()).unwrap().0.secret;
        let listed = format!("{:?}", &secret[..8]).replace(['[', ']'], "");
        secrets.extend([text[..40].into(), hex::encode(&secret).into_bytes(), listed.into_bytes(), secret]);
    }
    for file in ["ca.pem", "alice.pem", "data/node-1/identity.pem"] {
        let text = fs::read_to_string(roles.beside(file)).unwrap();
        secrets.push(text.lines().skip_while(|line| !line.contains("PRIVATE KEY")).nth(2).unwrap().into());
    }
    for (name, admin) in roles.admins() {
        let mut shown = (roles.log(&name) + &http::get(admin, "/metrics").unwrap().1).into_bytes();
        shown.extend(fs::read(format!("/proc/{}/cmdline", roles.pid(&name))).unwrap());
        if name == "manager-1" {
            let files = fs::read_dir(roles.beside("data/manager-1")).unwrap();
            files.for_each(|file| shown.extend(fs::read(file.unwrap().path()).unwrap_or_default()));
        }
        let shown = String::from_utf8_lossy(&shown);
        assert!(secrets.iter().all(|secret| !shown.contains(&*String::from_utf8_lossy(secret))), "{name}");
    }
}

#[test]
fn a_dev_cluster_can_be_secure_and_stays_so() {
    let mut dev = Dev::start_with_defaults(&["--secure", "--managers", "1", "--size", "16MiB"]);
    dev.nbd().write_fua(0, &[7; 4096]).unwrap();
    dev.interrupt().ok();
    dev.start_again(&[]);
    assert!(dev.nbd().read(0, 4096).unwrap() == [7; 4096]);
    assert_refused(
        run(&mut quoin(&["status", "--manager", &dev.managers()]), PATIENCE),
        "requires a certificate",
    );
    std::os::unix::fs::symlink(dev.dir(), dev.beside("quoin-dev")).unwrap();
    let found = run(quoin(&["status", "--output", "json"]).current_dir(dev.beside("")), PATIENCE);
    assert_eq!(found.ok().json()["security"], "secure");
}

#[test]
fn a_manager_without_its_ca_file_says_how_to_create_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut manager = quoin(&["cluster-manager", "--id=1", "--data-dir=data", "--ca=ca.pem"]);
    let ran = run(manager.arg(format!("--peers=1={}", free_address())).current_dir(dir.path()), PATIENCE);
    assert!(ran.code(2).stderr.contains("quoin identity init --to ca.pem"));
}
