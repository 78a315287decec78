//! What an operator sees of persistent reservations, and can do about them.

use super::{ALLOW_ALL, INITIATOR, assert_has, cluster, create, gateway, show};
use quoin_e2e::Cluster;
use quoin_e2e::iscsi::raw::{Connection, flag};
use serde_json::json;

const OTHER: &str = "iqn.2026-01.org.example:host-2";
const REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const WRITE_EXCLUSIVE: u8 = 1;
const GOOD: u8 = 0;
const RESERVATION_CONFLICT: u8 = 0x18;

fn status(session: &mut Connection) -> u8 {
    session.receive().expect("a response").header[3]
}

/// Sends PERSISTENT RESERVE OUT.
fn reserve_out(session: &mut Connection, action: u8, key: u64, new_key: u64) -> u8 {
    let parameters = [key, new_key, 0].map(u64::to_be_bytes).concat();
    session.command(&[0x5f, action, WRITE_EXCLUSIVE, 0, 0, 0, 0, 0, 24, 0], flag::WRITE, 24, &parameters);
    status(session)
}

fn write(session: &mut Connection) -> u8 {
    session.send_write(0, 1, &[7; 512]);
    status(session)
}

#[test]
fn the_reservation_of_a_host_that_is_gone_stays_until_an_operator_clears_it() {
    let mut roles = cluster(ALLOW_ALL);
    let portal = gateway(&mut roles, "gateway-a", "");
    let disk = create(&roles, portal, "v", "8MiB");
    let mut holder = Connection::session(&disk, INITIATOR);
    assert_eq!(reserve_out(&mut holder, REGISTER, 0, 0xabc), GOOD);
    assert_eq!(reserve_out(&mut holder, RESERVE, 0xabc, 0), GOOD);
    roles.kill("gateway-a");
    roles.start_again("gateway", "gateway-a");

    let mut other = Connection::session(&disk, OTHER);
    assert_eq!(write(&mut other), RESERVATION_CONFLICT);
    assert_has(&roles.quoin(&["volume", "show", "v"]).ok().stdout, &["write exclusive", INITIATOR, "0xabc"]);
    roles.quoin(&["volume", "clear-reservations", "v", "--force"]).ok();
    assert!(other.receive().is_none(), "the session ends");
    assert_eq!(show(&roles, "v")["iscsi"]["registrations"], json!([]));

    let mut other = Connection::session(&disk, OTHER);
    assert_eq!(write(&mut other), GOOD);
    assert_eq!(reserve_out(&mut other, REGISTER, 0, 0xdef), GOOD);
    assert_eq!(show(&roles, "v")["iscsi"]["registrations"][0]["key"], "0xdef");
}
