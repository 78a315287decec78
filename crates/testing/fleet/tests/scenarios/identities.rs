//! Who can get in, who has done what, and what the status says about both. The cluster has a CA but stays open, because
//! the models of nodes and gateways have no certificates.

use crate::*;
use quoin_cluster::Command;
use quoin_cluster::commands::{AddAuthority, RetireAuthorities, SwitchAuthority};
use quoin_cluster_manager::member::Caller;
use quoin_fleet::Life;
use quoin_types::identity::{Certified, PUBLIC_KEY_BYTES, Principal};

pub(crate) const OWNER: &str = "admin/ca-file";

fn authority(number: u8) -> v1::Authority {
    v1::Authority { id: vec![number; 16], certificate: vec![number] }
}

/// Three nodes, and managers that have two CAs, of which the first is in use.
fn with_authority() -> Fleet {
    with_authorities(2)
}

/// The same with any number of CAs.
pub(crate) fn with_authorities(count: u8) -> Fleet {
    secure(start(Layout { nodes: 3, gateways: 2, volumes: 2, attached: 2, ..USUAL }), count)
}

/// Restarts the managers with so many CAs.
pub(crate) fn secure(mut fleet: Fleet, count: u8) -> Fleet {
    fleet.managers.network.authorities = (1..=count).map(authority).collect();
    (0..3).for_each(|index| fleet.managers.restart(index));
    fleet.until(MINUTE, |fleet| fleet.state().security().has_authority());
    fleet.until(MINUTE, is_healthy);
    fleet
}

pub(crate) fn known(principal: &str) -> Caller {
    let public_key = vec![4; PUBLIC_KEY_BYTES];
    Caller::Known(Certified { principal: principal.parse().unwrap(), serial: 1, public_key })
}

fn look(fleet: &mut Fleet, principal: &str) -> Result<(), &'static str> {
    fleet.call_as(&known(principal), v1::GetQuotasRequest {}).map(drop).map_err(|refused| refused.code)
}

fn identities(fleet: &mut Fleet) -> v1::Identities {
    fleet.call_as(&known(OWNER), v1::ListIdentitiesRequest {}).unwrap()
}

fn members(fleet: &mut Fleet) -> Vec<String> {
    identities(fleet).members.into_iter().map(|member| member.principal).collect()
}

pub(crate) fn revoke(fleet: &mut Fleet, principal: &str) {
    fleet
        .call_as(&known(OWNER), v1::RevokeIdentityRequest { principal: principal.to_owned(), force: true })
        .unwrap();
}

pub(crate) fn warnings(fleet: &mut Fleet, principal: &str) -> String {
    let request = v1::PlanRevocationRequest { principal: principal.to_owned() };
    fleet.call_as(&known("admin/alice"), request).unwrap().warnings.join("\n")
}

fn actor_of(fleet: &Fleet, kind: &str) -> String {
    fleet.state().events().after(0).rfind(|event| event.kind == kind).expect(kind).actor.clone()
}

#[track_caller]
fn assert_never_says(fleet: &Fleet, words: &str) {
    let status = format!("{:?}", fleet.status(false));
    assert!(!status.contains(words), "{status}");
}

#[test]
fn whoever_calls_is_listed_and_can_be_revoked() {
    let mut fleet = with_authority();
    for _ in 0..2 {
        look(&mut fleet, "admin/alice").unwrap();
    }
    assert_eq!(members(&mut fleet), ["admin/alice"]);
    assert_eq!(fleet.state().events().after(0).filter(|event| event.kind == "identity_found").count(), 1);
    revoke(&mut fleet, "admin/alice");
    assert_eq!(look(&mut fleet, "admin/alice"), Err("revoked"));
    assert!(members(&mut fleet).is_empty());
}

#[test]
fn pods_that_have_ended_do_not_pile_up_behind_an_older_one_that_runs() {
    let mut fleet = with_authority();
    for number in 0..70 {
        let job = Caller::Vouched(format!("controller/job-{number}").parse().unwrap());
        let request = v1::JoinRequest { public_key: vec![4; PUBLIC_KEY_BYTES], ..Default::default() };
        fleet.call_as(&job, request).unwrap();
        look(&mut fleet, "mover/old").unwrap();
    }
    assert_eq!(members(&mut fleet).len(), 64 + 1);
}

#[test]
fn the_gateways_of_kubernetes_nodes_are_forgotten_long_after_they_have_gone() {
    let mut fleet = with_authority();
    fleet.managers.network.wall_clocks = (1..=3).map(|machine| (machine, policies::MONDAY_MS)).collect();
    let join = |fleet: &mut Fleet, name: &str, key: u8| {
        let principal: Principal = format!("gateway/{name}").parse().unwrap();
        let request = v1::JoinRequest { public_key: vec![key; PUBLIC_KEY_BYTES], ..Default::default() };
        let v1::Issued { serial, public_key, .. } =
            fleet.call_as(&Caller::Vouched(principal.clone()), request).unwrap();
        Caller::Known(Certified { principal, serial, public_key })
    };
    let pass = |fleet: &mut Fleet, name: &str| {
        let caller = join(fleet, name, 4);
        fleet.add_gateway(name);
        fleet.run(2 * SECOND);
        fleet.gateways.pop().unwrap().stop(&mut fleet.managers);
        fleet.managers.suspend(60 * MINUTE);
        caller
    };
    look(&mut fleet, "gateway/with-token").unwrap();
    join(&mut fleet, "gateway-1", 4);
    join(&mut fleet, "idle", 4);
    fleet.add_gateway("idle").set_host(quoin_cluster::Host::reported("idle", "idle"));
    let first = pass(&mut fleet, "reused");
    (0..140).for_each(|number| drop(pass(&mut fleet, &format!("worker-{number}"))));
    let listed = members(&mut fleet);
    let is_listed = |name| listed.contains(&format!("gateway/{name}"));
    assert_eq!(
        ["with-token", "gateway-1", "idle", "worker-20", "reused"].map(is_listed),
        [true, true, true, true, false]
    );

    let second = join(&mut fleet, "reused", 5);
    assert_eq!(fleet.call_as(&first, v1::GetQuotasRequest {}).unwrap_err().code, "revoked");
    fleet.call_as(&second, v1::GetQuotasRequest {}).unwrap();
}

#[test]
fn after_a_recovery_the_list_is_in_doubt_until_the_change_of_ca_is_finished() {
    let mut fleet = with_authority();
    look(&mut fleet, "gateway/gateway-1").unwrap();
    assert!(!identities(&mut fleet).may_lack_members);
    fleet.managers.recover_from_first();
    let v1::Authority { id, certificate } = authority(2);
    let steps: [Command; 2] = [
        AddAuthority { id: id.clone().into(), certificate: certificate.into() }.into(),
        SwitchAuthority { id: id.clone().into() }.into(),
    ];
    for step in steps {
        fleet.call(step).unwrap();
        assert!(identities(&mut fleet).may_lack_members);
        assert_says(&fleet, "the old one is still trusted; it waits for gateway/gateway-1");
    }
    fleet.call(Command::from(RetireAuthorities { id: id.into() })).unwrap();
    assert!(!identities(&mut fleet).may_lack_members);
    assert_never_says(&fleet, "rotate-ca");
}

#[test]
fn a_forgotten_gateway_is_revoked_unless_it_is_to_come_back() {
    let mut fleet = with_authority();
    look(&mut fleet, "gateway/gateway-1").unwrap();
    fleet.gateways[0].life = Life::Dead;
    fleet.run(10 * SECOND);
    for (keep_certificate, afterwards) in [(true, Ok(())), (false, Err("revoked"))] {
        let request = v1::ForgetGatewayRequest { name: "gateway-1".to_owned(), keep_certificate };
        assert_ne!(fleet.call(request).unwrap().revoked, keep_certificate);
        assert_eq!(look(&mut fleet, "gateway/gateway-1"), afterwards);
    }
}

#[test]
fn a_forgotten_gateway_is_named_for_as_long_as_it_tries_to_come_back() {
    const NAMED: &str = "gateway gateway-1 is running, but was revoked";
    let mut fleet = with_authority();
    let forget = |fleet: &mut Fleet| {
        fleet.run(10 * SECOND);
        fleet
            .call(v1::ForgetGatewayRequest { name: "gateway-1".to_owned(), keep_certificate: false })
            .unwrap();
    };
    let report = |fleet: &mut Fleet| {
        let refused = fleet.call_as(&known("gateway/gateway-1"), v1::GatewayHeartbeatRequest::default());
        assert_eq!(refused.unwrap_err().code, "revoked");
    };
    fleet.gateways[0].life = Life::Dead;
    forget(&mut fleet);
    fleet.until(MINUTE, is_healthy);
    // A command on its machine may use its identity, as `quoin leave` does.
    look(&mut fleet, "gateway/gateway-1").unwrap_err();
    assert_never_says(&fleet, "was revoked;");

    report(&mut fleet);
    assert_says(&fleet, NAMED);
    let cause = fleet.status(true).causes.into_iter().find(|cause| cause.text == NAMED).unwrap();
    assert_eq!(cause.command, "quoin token create --role gateway --name gateway-1");
    assert!(is_healthy(&fleet), "whoever has stolen it must not hold up maintenance");
    fleet.run(2 * MINUTE);
    assert_never_says(&fleet, NAMED);

    change_leader(&mut fleet);
    report(&mut fleet);
    assert_says(&fleet, NAMED);
    let join = v1::JoinRequest { public_key: vec![5; PUBLIC_KEY_BYTES], ..Default::default() };
    fleet.call_as(&Caller::Vouched("gateway/gateway-1".parse().unwrap()), join).unwrap();
    assert_never_says(&fleet, NAMED);
    // Neither its former certificate nor its earlier return counts against it.
    report(&mut fleet);
    assert_never_says(&fleet, NAMED);
    forget(&mut fleet);
    assert_never_says(&fleet, NAMED);
}

#[test]
fn revoked_nodes_are_warned_of_and_their_disks_are_not_given_up() {
    let mut fleet = with_authority();
    assert_eq!(warnings(&mut fleet, "read-only/bob"), "");
    assert!(warnings(&mut fleet, "admin/alice").contains("your own identity"));
    for (index, effect) in ["lack a copy", "stop, because too few copies are left"].into_iter().enumerate() {
        let name = format!("node-{}", index + 1);
        let principal = format!("storage-node/{name}");
        assert_eq!(
            warnings(&mut fleet, &principal),
            format!("without {name}, these volumes {effect}: volume-1, volume-2")
        );
        revoke(&mut fleet, &principal);
        fleet.nodes[index].kill();
        fleet.run(10 * SECOND);
        assert_says(&fleet, &format!("storage node {name} was revoked"));
        assert_eq!(fleet.status(true).nodes[index].health(), v1::NodeHealth::Refused);
    }
    fleet.run(30 * MINUTE);
    assert_says(&fleet, "`quoin token create --role storage-node --name node-2`");
    let cause = fleet.status(true).causes.remove(0);
    assert!(cause.text.ends_with("was revoked; 2 volumes cannot be used now"), "{cause:?}");
    assert!(cause.advice.starts_with("to let it back in"), "{cause:?}");
    for wrong in ["disk replace", "volume salvage", "has not reported for", "unreachable)"] {
        assert_never_says(&fleet, wrong);
    }
}

#[test]
fn a_revoked_gateway_is_named_as_such() {
    let mut fleet = with_authority();
    assert!(warnings(&mut fleet, "gateway/gateway-1").ends_with("until another gateway has them: volume-1"));
    revoke(&mut fleet, "gateway/gateway-1");
    fleet.gateways[0].life = Life::Dead;
    fleet.run(10 * SECOND);
    assert_says(&fleet, "gateway gateway-1 was revoked");
}

#[test]
fn a_refused_join_is_shown_until_it_succeeds_or_is_old() {
    let mut fleet = with_authority();
    let join = |name: &str| v1::JoinRequest {
        secret: vec![1; 32],
        role: "gateway".to_owned(),
        name: name.to_owned(),
        public_key: vec![4; PUBLIC_KEY_BYTES],
        ..Default::default()
    };
    fleet.call(join("host-7")).unwrap_err();
    fleet.call(join("`quoin volume delete db`")).unwrap_err();
    assert_says(&fleet, "gateway/host-7 could not join: the managers do not know this token");
    assert_says(&fleet, "somebody could not join");
    assert_never_says(&fleet, "volume delete");
    assert!(is_healthy(&fleet), "a stranger must not hold up maintenance");
    fleet.call_as(&Caller::Vouched("gateway/host-7".parse().unwrap()), join("host-7")).unwrap();
    assert_never_says(&fleet, "host-7 could not join");
    fleet.run(11 * MINUTE);
    assert_never_says(&fleet, "could not join");
}

#[test]
fn a_wrong_clock_is_named_whoever_leads() {
    const DAY_MS: u64 = 86_400_000;
    let mut fleet = start(USUAL);
    fleet.managers.network.wall_clocks = [(1, 401 * DAY_MS), (2, DAY_MS), (3, DAY_MS)].into();
    let check = |fleet: &mut Fleet| {
        fleet.run(5 * SECOND);
        assert_says(fleet, "the clock of manager 1 is 400 d ahead");
        assert_never_says(fleet, "the clock of manager 2");
    };
    check(&mut fleet);
    change_leader(&mut fleet);
    check(&mut fleet);
    fleet.managers.network.wall_clocks.insert(1, DAY_MS);
    fleet.run(5 * SECOND);
    assert_never_says(&fleet, "the clock of");
}

#[test]
fn events_name_who_has_asked_and_the_clusters_own_name_nobody() {
    let mut fleet = with_authority();
    let alice = known("admin/alice");
    let create = v1::CreateVolumeRequest { name: "db".to_owned(), size_bytes: 1 << 30, ..Default::default() };
    fleet.call_as(&alice, create).unwrap();
    let snapshot = v1::CreateSnapshotRequest {
        volume: "volume-1".to_owned(),
        name: "monday".to_owned(),
        ..Default::default()
    };
    fleet.call_as(&alice, snapshot).unwrap();
    fleet.call_as(&alice, v1::SetOvercommitRequest { percent: Some(900) }).unwrap();
    let follower = if fleet.managers.network.leader() == Some(3) { 2 } else { 3 };
    fleet.call_as(&alice, v1::RemoveManagerRequest { id: follower }).unwrap();
    fleet.nodes[0].kill();
    fleet.run(10 * SECOND);
    for kind in ["volume_created", "snapshot_requested", "quota_changed", "manager_gone"] {
        assert_eq!(actor_of(&fleet, kind), "admin/alice", "{kind}");
    }
    assert_eq!(actor_of(&fleet, "node_silent"), "");
}
