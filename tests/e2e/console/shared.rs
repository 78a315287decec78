//! A console that several people use, each under their own name.

use crate::PATIENCE;
use crate::identity::{command, command_as};
use quoin_e2e::certificates::Authority;
use quoin_e2e::console::{Session, use_link};
use quoin_e2e::roles::free_address;
use quoin_e2e::{Background, Browser, Cluster, Roles, program, quoin, until};
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

pub(crate) fn start(roles: &Roles, listen: SocketAddr, url: &str, more: &[&Path]) -> Background {
    let mut console =
        quoin(&["console", "--manager", &roles.managers, "--listen", &listen.to_string(), "--url", url]);
    console
        .arg("--join")
        .arg(roles.token("read-only", "console"))
        .arg("--identity")
        .arg(roles.beside("console.pem"));
    let mut console = Background::start(console.args(more));
    let mut stream = until("the console to listen", PATIENCE, || {
        TcpStream::connect(listen).map_err(|error| error.to_string())
    });
    // It listens before it has joined the cluster, and refuses links from before that. Even a refusal shows that it serves.
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    let answer = stream.read(&mut [0]);
    assert!(!answer.is_err_and(|error| error.kind() == ErrorKind::WouldBlock), "the console does not answer");
    assert!(console.is_running());
    console
}

fn person(roles: &Roles, role: &str, name: &str) -> PathBuf {
    let identity = roles.beside(&format!("{name}.pem"));
    command_as(roles, &identity, &format!("login {}", roles.token(role, name).display())).ok();
    identity
}

pub(crate) fn link(roles: &Roles, identity: &Path, url: &str) -> String {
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
    until("the members to be listed", PATIENCE, || {
        let page = session.get("members").text();
        if page.contains("storage-node/") { Ok(()) } else { Err(page) }
    });
    assert!(!viewing.get("members").text().contains("storage-node/"));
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
fn in_a_browser_a_read_only_user_sees_every_screen_and_no_action() {
    let mut roles = Roles::start();
    roles.start_gateway("gateway-1");
    command(&roles, "volume create db --size 1GiB").ok();
    command(&roles, "snapshot create db monday").ok();
    let listen = free_address();
    let url = format!("http://{listen}");
    let _console = start(&roles, listen, &url, &[]);
    let browser = Browser::start();
    browser.open(&link(&roles, &person(&roles, "read-only", "viewer"), &url));
    browser.until_shown("read-only/viewer");
    let changes = "return document.querySelectorAll('main a[href^=do], main form[method=post]').length";
    for (link, text) in [
        ("Overview", "Volumes can hold"),
        ("Volumes", "never"),
        ("db", "monday"),
        ("Machines", "Other roles"),
        ("node-1", "Serial number"),
        ("Space", "If all volumes were full"),
        ("Schedules", "Nothing is scheduled"),
        ("Backups", "All backups"),
        ("Standbys", "There are no standbys"),
        ("Members", "Members"),
        ("Activity", "Nothing is being repaired"),
    ] {
        browser.click(link);
        browser.until_shown(text);
        assert_eq!(browser.script(changes), 0, "{link}");
    }
    browser.check("viewer-activity");
    browser.script("location.assign('do?action=delete&volume=db&id=1')");
    browser.until_shown("Only admins can change something");
    browser.check("viewer-refused");
    command(&roles, "identity revoke read-only/viewer").ok();
    browser.script("location.assign('volumes')");
    browser.until_shown(&format!("quoin console login --url {url}"));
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

/// Starts HAProxy, which serves the console with HTTPS at `/tools/quoin` and refuses every other path.
fn start_proxy(dir: &Path, listen: SocketAddr, console: SocketAddr, rule: &str) -> Background {
    let config = format!(
        "global
           maxconn 100
         listen console
           mode http
           timeout connect 1m
           timeout client 1m
           timeout server 1m
           bind {listen} ssl crt proxy.pem
           http-request deny unless {{ path_beg /tools/quoin }}
           {rule}
           server console {console}\n"
    );
    std::fs::write(dir.join("haproxy.cfg"), config).unwrap();
    let proxy = Background::start(program("haproxy", &["-db", "-f", "haproxy.cfg"]).current_dir(dir));
    until("the proxy to listen", PATIENCE, || TcpStream::connect(listen).map_err(|error| error.to_string()));
    proxy
}

#[test]
fn it_serves_https_through_a_proxy_that_keeps_or_removes_a_path_prefix() {
    let roles = Roles::start();
    let dir = roles.beside("proxy");
    let (certificate, key) = Authority::new(&dir).gateway();
    let both = [certificate, key].map(|file| std::fs::read_to_string(file).unwrap());
    std::fs::write(dir.join("proxy.pem"), both.concat()).unwrap();
    let listen = free_address();
    let public = free_address();
    let url = format!("https://localhost:{}/tools/quoin", public.port());
    let _console = start(&roles, listen, &url, &["--behind-proxy".as_ref()]);
    let browser = Browser::start();
    for (name, rule) in [("kept", ""), ("removed", r"http-request replace-path /tools/quoin/?(.*) /\1")] {
        let _proxy = start_proxy(&dir, public, listen, rule);
        browser.open(&link(&roles, roles.identity.as_ref().unwrap(), &url));
        browser.until_shown("Log out");
        // People leave out the last slash, on which relative links depend.
        browser.open(&url);
        browser.click("Volumes");
        browser.click("Create a volume");
        browser.fill("Name of the new volume", name);
        browser.fill("Size", "1GiB");
        browser.click("Continue");
        browser.until_shown(&format!("quoin volume create {name}"));
        browser.click("Create a volume");
        browser.until_shown("All volumes");
        command(&roles, &format!("cluster rename prefix-{name}")).ok();
        browser.until_shown(&format!("prefix-{name}"));
        let is_complete =
            "return document.styleSheets[0].cssRules.length > 0 && document.images[0].naturalWidth > 0";
        assert_eq!(browser.script(is_complete), true);
        browser.check(&format!("proxy-{name}"));
        browser.click("Log out");
        browser.until_shown(&format!("quoin console login --url {url}"));
        browser.open("about:blank");
    }
}
