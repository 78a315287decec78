//! A gateway that comes back after `quoin gateway forget`.

use super::*;
use crate::console::shared;
use quoin_e2e::Nbd;
use quoin_e2e::console::Session;
use quoin_e2e::network::Link;
use quoin_e2e::roles::free_address;
use std::fs;

const NAMED: &str = "gateway gateway-1 is running, but was revoked";

/// Returns the command that lets it back in.
#[track_caller]
fn until_named(roles: &Roles) -> String {
    until("the gateway to be named", PATIENCE, || {
        let status = until_it_succeeds(roles, "status --output json").json();
        let cause = status["causes"].as_array().unwrap().iter().find(|cause| cause["text"] == NAMED);
        cause.map(|cause| cause["command"].as_str().unwrap().to_owned()).ok_or_else(|| status.to_string())
    })
}

fn lead(roles: &Roles, manager: u32) {
    until_it_succeeds(roles, &format!("manager transfer-leader {manager}"));
}

#[test]
fn a_forgotten_gateway_is_named_with_the_command_that_lets_it_back_in() {
    let mut roles = Roles::setup().managers(3).on_network().start();
    let address = roles.start_gateway("gateway-1");
    // Without another gateway, nobody could check the volume's copies, and the cluster would not become healthy.
    roles.start_gateway("gateway-2");
    command(&roles, "volume create db --size 16MiB").ok();
    Nbd::open(address, "db").unwrap().write_fua(0, &[7; 4096]).unwrap();
    roles.kill("gateway-1");
    until_it_succeeds(&roles, "gateway forget gateway-1 --yes");
    assert!(!command(&roles, "status").stdout.contains("revoked"));

    // It has nothing but its certificate, and reaches only managers that do not lead.
    fs::remove_file(roles.beside("gateway-1.token")).unwrap();
    lead(&roles, 1);
    roles.network().set("gateway-1", "manager-1", Link::PARTITION);
    roles.start_again("gateway", "gateway-1");
    let way_back = until_named(&roles);
    lead(&roles, 2);
    assert_eq!(until_named(&roles), way_back);
    let text = command(&roles, "status --wait").ok().stdout;
    assert!(text.contains(NAMED) && text.contains(&way_back), "{text}");

    let listen = free_address();
    let url = format!("http://{listen}");
    let _console = shared::start(&roles, listen, &url, &[]);
    let session = Session::begin(&shared::link(&roles, roles.identity.as_ref().unwrap(), &url));
    until("the console to name it", PATIENCE, || {
        let page = session.get("").text();
        if page.contains("but was revoked") && page.contains(&way_back) { Ok(()) } else { Err(page) }
    });

    let token = command(&roles, way_back.strip_prefix("quoin ").unwrap()).ok().stdout;
    fs::write(roles.beside("gateway-1.token"), token).unwrap();
    let mut client = until("the gateway to serve", PATIENCE, || {
        Nbd::open(address, "db").map_err(|error| error.to_string())
    });
    assert_eq!(client.read(0, 4096).unwrap(), [7; 4096]);
    assert!(!command(&roles, "status").stdout.contains("revoked"));
}
