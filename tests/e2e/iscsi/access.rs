//! Who may use what: rules, CHAP and discovery.

use super::*;
use quoin_e2e::iscsi::raw::Connection;
use quoin_e2e::iscsi::tool;

const STRANGER: &str = "iqn.2026-01.org.example:stranger";
/// Libiscsi's words for the statuses 02/01 and 02/02.
const UNPROVEN: &str = "Authentication failure";
const FORBIDDEN: &str = "Authorization failure";

#[derive(Clone, Copy)]
struct Caller {
    name: &'static str,
    /// The CHAP user and its secret.
    user: Option<(&'static str, &'static str)>,
    /// The secret that the target must prove.
    target_secret: Option<&'static str>,
}

const NAMED: Caller = Caller { name: INITIATOR, user: None, target_secret: None };
const PROVEN: Caller = Caller { user: Some(("host-1", "replace-me-one")), ..NAMED };

impl Caller {
    fn run(self, program: &str, uri: &str) -> Ran {
        let mut command = tool(program, &["-i", self.name, uri]);
        if let Some((user, secret)) = self.user {
            command.env("LIBISCSI_CHAP_USERNAME", user).env("LIBISCSI_CHAP_PASSWORD", secret);
        }
        if let Some(secret) = self.target_secret {
            command
                .env("LIBISCSI_CHAP_TARGET_USERNAME", "quoin")
                .env("LIBISCSI_CHAP_TARGET_PASSWORD", secret);
        }
        run(&mut command, PATIENCE)
    }

    fn login(self, disk: &Disk) -> Ran {
        self.run("iscsi-inq", &disk.uri())
    }

    fn discover(self, portal: SocketAddr) -> Ran {
        self.run("iscsi-ls", &format!("iscsi://{portal}"))
    }

    #[track_caller]
    fn finds_only(self, disk: &Disk) {
        let listed = self.discover(disk.portal).ok().stdout;
        let mut targets: Vec<_> =
            listed.split_whitespace().filter_map(|word| word.strip_prefix("Target:")).collect();
        targets.dedup();
        assert_eq!(targets, [&disk.target]);
    }
}

#[track_caller]
fn refused(ran: &Ran, why: &str) {
    assert!(ran.code != Some(0) && ran.stderr.contains(why), "{why}: {ran:?}");
}

#[test]
fn only_what_a_rule_allows_is_served() {
    let mut roles = cluster("");
    let portal = gateway(&mut roles, "gateway-a", "");
    let [disk, other] = ["vol1", "other"].map(|name| create(&roles, portal, name, "64MiB"));
    nothing_is_served_without_a_rule(&mut roles, &disk);
    names_and_networks_must_fit(&roles, &disk, &other);
    a_read_only_disk_stays_as_it_is(&roles, &disk);
    chap_proves_both_sides(&roles, &disk, &other);
    assert_eq!(owner(&roles, "other"), Value::Null, "a refused login has attached the volume");
    assert!(!roles.log("gateway-a").contains("replace-me"), "a secret is in the log");
}

fn nothing_is_served_without_a_rule(roles: &mut Roles, disk: &Disk) {
    let without_file = free_address();
    roles.start_gateway_at("gateway-b", &format!("['iscsi://{without_file}']"), "");
    for portal in [disk.portal, without_file] {
        refused(&NAMED.login(&disk.at(portal)), FORBIDDEN);
        refused(&NAMED.discover(portal), FORBIDDEN);
    }
}

fn names_and_networks_must_fit(roles: &Roles, disk: &Disk, other: &Disk) {
    let allow = |conditions: &str| set_rules(roles, &format!("[[allow]]\nvolumes = ['vol*']\n{conditions}"));
    let stranger = Caller { name: STRANGER, ..NAMED };
    allow(&format!("initiators = ['{INITIATOR}']"));
    NAMED.login(disk).ok();
    NAMED.finds_only(disk);
    refused(&stranger.login(disk), FORBIDDEN);
    refused(&NAMED.login(other), FORBIDDEN);
    // The number says which volume is meant, so the name must not open it.
    let disguised = Disk { target: other.target.replace(".other", ".vol1"), ..other.clone() };
    refused(&NAMED.login(&disguised), FORBIDDEN);

    allow(&format!("initiators = ['{INITIATOR}']\nnetworks = ['192.0.2.0/24']"));
    refused(&NAMED.login(disk), FORBIDDEN);
    allow("networks = ['127.0.0.0/8']");
    stranger.login(disk).ok();
    allow("a broken file leaves the old rules");
    stranger.login(disk).ok();
}

fn a_read_only_disk_stays_as_it_is(roles: &Roles, disk: &Disk) {
    const WRITE_PROTECTED: [u8; 3] = [0x07, 0x27, 0x00];
    set_rules(
        roles,
        &format!("[[allow]]\nvolumes = ['*']\ninitiators = ['{STRANGER}']\nread_only = true\n{ALLOW_ALL}"),
    );
    qemu_io(&disk.options(INITIATOR), &["write -P 3 0 4k"]).ok();
    refused(&qemu_io(&disk.options(STRANGER), &["write -P 4 0 4k"]), "write protected");
    // QEMU does not even try.
    let mut session = Connection::session(disk, STRANGER);
    session.send_write(0, 1, &[4; 512]);
    assert_eq!(session.sense(), Some(WRITE_PROTECTED));
    run_tool("qemu-io", &["-r", "--image-opts", &disk.options(STRANGER), "-c", "read -P 3 0 4k"]).ok();
}

fn chap_proves_both_sides(roles: &Roles, disk: &Disk, other: &Disk) {
    set_rules(roles, from_manual("[[user]]"));
    for caller in [PROVEN, Caller { target_secret: Some("replace-me-two"), ..PROVEN }] {
        caller.login(disk).ok();
        caller.finds_only(disk);
    }
    for user in [None, Some(("host-1", "replace-me-two")), Some(("nobody", "replace-me-one"))] {
        refused(&Caller { user, ..NAMED }.login(disk), UNPROVEN);
        refused(&Caller { user, ..NAMED }.discover(disk.portal), UNPROVEN);
    }
    refused(&Caller { target_secret: Some("another-target"), ..PROVEN }.login(disk), "Invalid CHAP_R");
    refused(&PROVEN.login(other), FORBIDDEN);

    let steps = format!("portal={} target={}\n{}", disk.portal, disk.target, from_manual("qemu-img info"));
    assert_has(&shell(&roles.beside(""), &steps).ok().stdout, &["virtual size: 64 MiB"]);
}
