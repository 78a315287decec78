//! A console that several people use, each under their own name.

use crate::PATIENCE;
use crate::identity::{command, command_as};
use quoin_e2e::certificates::Authority;
use quoin_e2e::console::{Session, use_link};
use quoin_e2e::roles::free_address;
use quoin_e2e::{Background, Browser, Cluster, Roles, quoin, until};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

fn start(roles: &Roles, listen: SocketAddr, url: &str, more: &[&Path]) -> Background {
    let mut console =
        quoin(&["console", "--manager", &roles.managers, "--listen", &listen.to_string(), "--url", url]);
    console
        .arg("--join")
        .arg(roles.token("read-only", "console"))
        .arg("--identity")
        .arg(roles.beside("console.pem"));
    let mut console = Background::start(console.args(more));
    until("the console to listen", PATIENCE, || {
        TcpStream::connect(listen).map_err(|error| error.to_string())
    });
    assert!(console.is_running());
    console
}

fn person(roles: &Roles, role: &str, name: &str) -> PathBuf {
    let identity = roles.beside(&format!("{name}.pem"));
    command_as(roles, &identity, &format!("login {}", roles.token(role, name).display())).ok();
    identity
}

fn link(roles: &Roles, identity: &Path, url: &str) -> String {
    command_as(roles, identity, &format!("console login --url {url} --output json")).ok().json()["link"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[test]
fn people_act_under_their_own_names_and_only_as_far_as_their_role_allows() {
    let roles = Roles::start();
    let listen = free_address();
    let url = format!("http://{listen}");
    let _console = start(&roles, listen, &url, &[]);
    let (admin, viewer) = (person(&roles, "admin", "operator"), person(&roles, "read-only", "viewer"));
    let create = |name: &str| format!("action=create&name={name}&size=1GiB&copies=3");

    let first = link(&roles, &admin, &url);
    let session = Session::begin(&first);
    assert_eq!(use_link(&first).code, 403);
    assert_eq!(
        use_link(&link(&roles, &admin, "https://other.example").replace("https://other.example", &url)).code,
        403
    );
    let answer = session.post("do", &create("db"));
    assert_eq!(answer.code, 303, "{}", answer.text());
    until("the change to be logged with its caller", PATIENCE, || {
        let log = roles.log("manager-1");
        if log.lines().any(|line| line.contains("CreateVolume") && line.contains("admin/operator")) {
            Ok(())
        } else {
            Err(log)
        }
    });

    let viewing = Session::begin(&link(&roles, &viewer, &url));
    until("the volume to be listed", PATIENCE, || {
        Some(viewing.get("volumes").text()).filter(|page| page.contains(">db<")).ok_or_else(String::new)
    });
    assert!(!viewing.get("volumes").text().contains("do?") && session.get("volumes").text().contains("do?"));
    assert_eq!(viewing.get("do?action=create").code, 403);
    assert_eq!(viewing.post("do", &create("other")).code, 403);
    assert_eq!(viewing.post("support-bundle", "").code, 403);
    assert_ne!(
        command_as(&roles, &viewer, &format!("support-bundle --to {}", roles.beside("a.tar.gz").display()))
            .code,
        Some(0)
    );
    command_as(&roles, &viewer, "top --once").ok();

    let form = format!("{}&token={}", create("other"), session.token());
    command(&roles, "identity revoke admin/operator").ok();
    until("the session to end", PATIENCE, || {
        Some(()).filter(|()| session.get("").code == 403).ok_or_else(String::new)
    });
    assert_eq!(session.post_from(&url, "do", &form).code, 403);
    assert_ne!(command(&roles, "volume show other").code, Some(0));
}

#[test]
fn it_serves_https_to_a_browser() {
    let roles = Roles::start();
    let (listen, dir) = (free_address(), roles.beside("certificates"));
    std::fs::create_dir(&dir).unwrap();
    let (certificate, key) = Authority::new(&dir).gateway();
    let url = format!("https://localhost:{}", listen.port());
    let plain = command(&roles, &format!("console --url {url} --listen {listen}")).code(2).stderr;
    assert!(plain.contains("--behind-proxy"), "{plain}");
    let _console = start(
        &roles,
        listen,
        &url,
        &["--tls-certificate".as_ref(), &certificate, "--tls-key".as_ref(), &key],
    );
    let browser = Browser::start();
    browser.open(&url);
    browser.until_shown(&format!("quoin console login --url {url}"));
    browser.check("shared-login");
    // The owner of the CA has no identity besides it.
    browser.open(&link(&roles, roles.identity.as_ref().unwrap(), &url));
    browser.click("Create a volume");
    browser.fill("Name of the new volume", "db");
    browser.fill("Size", "1GiB");
    browser.click("Continue");
    browser.until_shown("quoin volume create db");
    browser.click("Create a volume");
    browser.until_shown(super::SAFE);
    browser.check_log();
}
