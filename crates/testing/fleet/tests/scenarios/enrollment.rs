//! Machines that join as a whole: their tokens, their rights, and their removal.

use crate::identities::{OWNER, known, revoke, warnings, with_authorities};
use crate::*;
use quoin_cluster_manager::member::Caller;
use quoin_fleet::Life;
use quoin_types::identity::{Certified, PUBLIC_KEY_BYTES};
use sha2::{Digest, Sha256};

/// An answer, or the code of the refusal.
type Coded<T> = Result<T, &'static str>;

pub(crate) fn terms(name: &str, uses: u32, managers: u32) -> v1::CreateTokenRequest {
    v1::CreateTokenRequest {
        hash: Vec::new(),
        roles: vec!["gateway".to_owned(), "storage-node".to_owned()],
        name: name.to_owned(),
        uses,
        lifetime_ms: 3_600_000,
        for_machines: true,
        managers,
    }
}

pub(crate) fn token(fleet: &mut Fleet, secret: u8, terms: v1::CreateTokenRequest) -> v1::JoinToken {
    let request = v1::CreateTokenRequest { hash: Sha256::digest([secret; 32]).to_vec(), ..terms };
    fleet.call_as(&known(OWNER), request).unwrap().token.unwrap()
}

pub(crate) fn asking(secret: u8, name: &str, key: u8) -> v1::JoinRequest {
    v1::JoinRequest {
        secret: vec![secret; 32],
        role: "gateway".to_owned(),
        name: name.to_owned(),
        public_key: vec![key; PUBLIC_KEY_BYTES],
        as_machine: true,
        manager_address: format!("{name}:7400"),
        ..Default::default()
    }
}

pub(crate) fn join(fleet: &mut Fleet, request: v1::JoinRequest) -> Coded<Caller> {
    let v1::Issued { principal, serial, public_key, .. } =
        fleet.call(request).map_err(|refused| refused.code)?;
    Ok(Caller::Known(Certified { principal: principal.parse().unwrap(), serial, public_key }))
}

fn fetch(fleet: &mut Fleet, caller: &Caller, machine: &str) -> Coded<()> {
    let request = v1::FetchAuthoritiesRequest { machine: machine.to_owned() };
    fleet.call_as(caller, request).map(drop).map_err(|refused| refused.code)
}

pub(crate) fn admit(fleet: &mut Fleet, caller: &Caller, machine: &str, principal: &str) -> Coded<()> {
    let request = v1::AdmitRoleRequest {
        machine: machine.to_owned(),
        principal: principal.to_owned(),
        public_key: vec![99; PUBLIC_KEY_BYTES],
    };
    fleet.call_as(caller, request).map(drop).map_err(|refused| refused.code)
}

fn manager(fleet: &Fleet, machine: &str) -> u64 {
    fleet.state().security().machines()[machine].manager
}

#[test]
fn a_token_gives_the_key_to_as_many_machines_as_it_has_managers_and_only_while_it_lasts() {
    let mut fleet = with_authorities(1);
    let listed = token(&mut fleet, 1, terms("", 4, 2));
    let modest =
        join(&mut fleet, v1::JoinRequest { manager_address: String::new(), ..asking(1, "modest", 10) })
            .unwrap();
    let first = join(&mut fleet, asking(1, "a", 11)).unwrap();
    assert_eq!(join(&mut fleet, asking(1, "a", 11)).as_ref(), Ok(&first), "asking again uses nothing");
    join(&mut fleet, asking(1, "modest", 10)).unwrap();
    join(&mut fleet, asking(1, "b", 12)).unwrap();
    let late = join(&mut fleet, asking(1, "c", 13)).unwrap();
    assert_eq!(join(&mut fleet, asking(1, "d", 14)), Err("token_used"));
    assert_eq!(["modest", "a", "b", "c"].map(|name| manager(&fleet, name)), [0, 4, 5, 0]);

    assert_eq!(fetch(&mut fleet, &first, "a"), Ok(()));
    assert_eq!(fetch(&mut fleet, &modest, "modest"), Err("token_not_for_managers"));
    assert_eq!(fetch(&mut fleet, &late, "c"), Err("token_not_for_managers"));
    assert_eq!(fetch(&mut fleet, &late, "a"), Err("not_own"));
    assert_eq!(fetch(&mut fleet, &known("admin/alice"), "a"), Err("not_own"));
    assert_eq!(fetch(&mut fleet, &Caller::Anonymous, "a"), Err("no_identity"));
    let machine = fleet.state().security().machines()["a"].clone();
    assert!(!fleet.state().may_fetch_authorities(&machine, listed.expires_unix_ms));
    fleet.call_as(&known(OWNER), v1::DeleteTokenRequest { id: listed.id }).unwrap();
    assert_eq!(fetch(&mut fleet, &first, "a"), Err("token_not_for_managers"));
}

#[test]
fn only_a_token_with_its_name_serves_a_reinstalled_machine() {
    let mut fleet = with_authorities(1);
    let manager_address = fleet.state().managers().values().next().unwrap().address.clone();
    let at_first = |request| v1::JoinRequest { manager_address: manager_address.clone(), ..request };
    token(&mut fleet, 1, terms("", 9, 9));
    let former = join(&mut fleet, at_first(asking(1, "a", 10))).unwrap();
    assert_eq!(join(&mut fleet, asking(1, "a", 11)), Err("name_taken"));
    assert_eq!(join(&mut fleet, asking(1, "machine-1", 11)), Err("name_taken"), "a storage node is there");
    assert_eq!(join(&mut fleet, at_first(asking(1, "b", 11))), Err("manager_address_taken"));
    token(&mut fleet, 2, terms("a", 1, 0));
    assert_eq!(join(&mut fleet, asking(2, "b", 11)), Err("token_for_other"));
    assert_eq!(join(&mut fleet, asking(2, "a", 11)), Err("machine_was_manager"));

    token(&mut fleet, 3, terms("a", 2, 1));
    for key in [11, 12] {
        let reinstalled = join(&mut fleet, at_first(asking(3, "a", key))).unwrap();
        assert_eq!(fetch(&mut fleet, &reinstalled, "a"), Ok(()));
        assert_eq!(manager(&fleet, "a"), 1);
    }
    assert_eq!(fetch(&mut fleet, &former, "a"), Err("revoked"));
    assert_eq!(join(&mut fleet, asking(3, "a", 13)), Err("token_used"));
}

#[test]
fn an_ordinary_token_makes_no_machine_and_a_machines_token_nothing_else() {
    let mut fleet = with_authorities(1);
    let alone = |request| v1::JoinRequest { as_machine: false, ..request };
    token(&mut fleet, 1, terms("", 2, 1));
    token(&mut fleet, 2, v1::CreateTokenRequest { for_machines: false, ..terms("a", 1, 0) });
    assert_eq!(join(&mut fleet, alone(asking(1, "a", 10))), Err("token_for_other"));
    assert_eq!(join(&mut fleet, asking(2, "a", 10)), Err("token_for_other"));
    join(&mut fleet, asking(1, "a", 10)).unwrap();
    let gateway = join(&mut fleet, alone(asking(2, "a", 11))).unwrap();
    assert_eq!(fetch(&mut fleet, &gateway, "a"), Err("not_own"));
}

#[test]
pub(crate) fn a_machine_admits_and_removes_only_its_own_roles() {
    let mut fleet = with_authorities(1);
    token(&mut fleet, 1, terms("", 3, 0));
    let own = join(&mut fleet, asking(1, "node", 10)).unwrap();
    let other = join(&mut fleet, asking(1, "node-x", 11)).unwrap();
    admit(&mut fleet, &other, "node-x", "storage-node/node-x-sdb").unwrap();
    for (principal, expected) in [
        ("storage-node/node-sdb", Ok(())),
        ("storage-node/node-1", Err("name_taken")),
        ("storage-node/node-x-sdb", Err("name_taken")),
        ("storage-node/elsewhere-sdb", Err("not_own")),
        ("mover/node", Err("not_own")),
        ("admin/node", Err("not_own")),
    ] {
        assert_eq!(admit(&mut fleet, &own, "node", principal), expected, "{principal}");
    }
    let remove = v1::RemoveMachineRequest { name: "node".to_owned() };
    assert_eq!(fleet.call_as(&other, remove.clone()).unwrap_err().code, "not_own");
    fleet.run(MINUTE);
    fleet.call_as(&own, remove).unwrap();
    for principal in ["gateway/node", "storage-node/node-sdb"] {
        assert!(fleet.state().security().is_revoked(&principal.parse().unwrap()), "{principal}");
    }
    assert_eq!(fleet.state().nodes().len(), 3);
    assert_eq!(join(&mut fleet, asking(1, "node", 12)), Err("name_revoked"));
}

#[test]
fn no_key_is_handed_out_while_the_ca_is_being_replaced() {
    let mut fleet = with_authorities(2);
    token(&mut fleet, 1, terms("", 1, 1));
    let early = join(&mut fleet, asking(1, "a", 10)).unwrap();
    for step in ["trust", "switch", "retire"] {
        assert_eq!(fetch(&mut fleet, &early, "a"), Err("ca_changing"), "before the step to {step}");
        let request = v1::RotateAuthorityRequest { force: true, ..Default::default() };
        fleet.call_as(&known(OWNER), request).unwrap();
    }
    assert_eq!(fetch(&mut fleet, &early, "a"), Err("not_own"), "it has not renewed its certificate");
    let machine = fleet.state().security().machines()["a"].clone();
    assert!(!fleet.state().may_fetch_authorities(&machine, 0), "and its token has ended with the old CA");
    token(&mut fleet, 2, terms("b", 1, 1));
    let late = join(&mut fleet, asking(2, "b", 11)).unwrap();
    assert_eq!(fetch(&mut fleet, &late, "b"), Ok(()));
}

/// The command of 0.5.0 names no CA, and whoever has stolen the present one can hand the managers another.
#[test]
fn the_managers_do_not_choose_between_two_new_cas() {
    let mut fleet = with_authorities(3);
    let unnamed = v1::RotateAuthorityRequest::default();
    assert_eq!(fleet.call_as(&known(OWNER), unnamed.clone()).unwrap_err().code, "other_ca");
    let named = v1::RotateAuthorityRequest { to: vec![2; 16], ..unnamed };
    assert_eq!(fleet.call_as(&known(OWNER), named).unwrap().trust.unwrap().newest(), [2; 16]);
}

#[test]
fn a_new_ca_does_not_wait_for_the_gateway_that_a_witness_never_runs() {
    let mut fleet = with_authorities(2);
    token(&mut fleet, 1, terms("", 2, 2));
    join(&mut fleet, asking(1, "server", 10)).unwrap();
    join(&mut fleet, v1::JoinRequest { as_witness: true, ..asking(1, "witness", 11) }).unwrap();
    let mut step = || fleet.call_as(&known(OWNER), v1::RotateAuthorityRequest::default()).unwrap();
    step();
    assert_eq!(step().awaited, ["gateway/server"]);
}

#[test]
fn a_machine_cannot_take_back_a_name_that_an_admin_has_given_to_another() {
    let mut fleet = with_authorities(1);
    token(&mut fleet, 1, terms("", 1, 0));
    let former = join(&mut fleet, asking(1, "db", 10)).unwrap();
    admit(&mut fleet, &former, "db", "storage-node/db-2-sdb").unwrap();
    token(&mut fleet, 2, v1::CreateTokenRequest { for_machines: false, ..terms("db-2-sdb", 1, 0) });
    let role = "storage-node".to_owned();
    join(&mut fleet, v1::JoinRequest { role, as_machine: false, ..asking(2, "db-2-sdb", 11) }).unwrap();
    assert_eq!(admit(&mut fleet, &former, "db", "storage-node/db-2-sdb"), Err("name_taken"));
}

#[test]
fn the_advice_for_a_revoked_gateway_fits_its_machine() {
    let mut fleet = with_authorities(1);
    token(&mut fleet, 1, terms("gateway-1", 1, 1));
    join(&mut fleet, asking(1, "gateway-1", 10)).unwrap();
    assert!(warnings(&mut fleet, "gateway/gateway-1").contains("only replacing the CA shuts it out"));
    revoke(&mut fleet, "gateway/gateway-1");
    fleet.gateways[0].life = Life::Dead;
    fleet.run(10 * SECOND);
    assert_says(&fleet, "--machine --name gateway-1 --role gateway,storage-node --managers 1`");
}
