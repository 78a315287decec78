//! Who gets a session, and at which gateway.

use super::rig::{NAME, Rig, initiator};
use quoin_gateway::access::Rules;
use quoin_gateway::iscsi::Verdict::{Redirect, TakeOver, Wait};
use quoin_gateway::iscsi::login::{Applicant, Denial};
use quoin_gateway::iscsi::{Owner, Redirects, Verdict, nearest};
use quoin_iscsi::{Authentication, Caller, Isid};
use quoin_types::{Epoch, IscsiUsage, Moment, VolumeId};
use std::time::Duration;

pub(super) fn applicant(host: &str, tsih: u16) -> Applicant {
    let caller = Caller {
        initiator: initiator(host),
        isid: Isid([0; 6]),
        tsih,
        target: Some(NAME.into()),
        user: None,
    };
    Applicant { caller, address: [192, 0, 2, 9].into() }
}

#[test]
fn a_denial_says_what_is_missing() {
    let rules = "discovery = 'off'\n[[allow]]\nvolumes = ['one']\ninitiators = ['iqn.2026-12.test:a']";
    let (rules, mut known) = (Rules::parse(rules).unwrap(), applicant("a", 0));
    assert_eq!(applicant("b", 0).authentication(&rules), Err(Denial::UnknownInitiator));
    assert_eq!(known.authentication(&rules), Ok(Authentication::None));
    assert!(known.grant(&rules, "one").is_ok());
    assert_eq!(known.grant(&rules, "two"), Err(Denial::NotAnonymously("two".into())));
    known.caller.target = None;
    assert_eq!(known.authentication(&rules), Err(Denial::NoDiscovery));
}

#[test]
fn no_connection_joins_a_session() {
    let (rig, _) = Rig::with(["a"]);
    let status = |(host, tsih)| {
        let checked = applicant(host, tsih).check_new(|port, tsih| rig.target.has_session(port, tsih));
        checked.map_or_else(|denial| denial.refusal() as u32, |()| 0)
    };
    assert_eq!([("a", 0), ("a", 1), ("a", 2), ("b", 1)].map(status), [0, 0x0206, 0x020a, 0x020a]);
}

fn owner(user: &str, logins: u64) -> Owner {
    let usage = IscsiUsage { clients: 1, sole_initiator: Some(user.into()), logins, ..Default::default() };
    Owner { epoch: Epoch(3), usage: Some(usage), silent: Duration::from_millis(300), seems_gone: false }
}

/// The verdicts on the logins of initiator "me", each at a time in milliseconds.
fn verdicts<const N: usize>(logins: [(u64, &Owner); N]) -> [Verdict; N] {
    let mut redirects = Redirects::default();
    logins.map(|(at_ms, owner)| {
        redirects.decide("me", VolumeId(7), owner, Moment::ZERO + Duration::from_millis(at_ms))
    })
}

#[test]
fn an_initiator_that_cannot_reach_the_owner_gets_the_volume_if_it_is_alone() {
    let mine = &owner("me", 1);
    assert_eq!(verdicts([(0, mine), (999, mine), (1000, mine)]), [Redirect, Wait, TakeOver]);
    assert_eq!(verdicts([(0, mine), (15_500, mine)]), [Redirect, TakeOver], "Linux tries for 15 s");
    assert_eq!(verdicts([(0, mine), (60_000, mine)]), [Redirect, Redirect]);
    let theirs = &owner("another", 1);
    assert_eq!(verdicts([(0, theirs), (100, theirs), (5000, theirs)]), [Redirect, Wait, Redirect]);
}

#[test]
fn an_owner_loses_a_shared_volume_only_if_it_has_lost_all_initiators() {
    let shared = |silent: &[&str]| {
        let (is_cut_off, silent) = (silent.len() == 2, silent.iter().map(|name| name.to_string()).collect());
        let usage = IscsiUsage { clients: 2, sole_initiator: None, logins: 2, silent, is_cut_off };
        Owner { usage: Some(usage), ..owner("", 0) }
    };
    assert_eq!(verdicts([(0, &shared(&["me", "another"]))]), [TakeOver]);
    let only_mine = &shared(&["me"]);
    assert_eq!(verdicts([0, 15_500, 31_000].map(|at_ms| (at_ms, only_mine))), [Redirect; 3]);
}

#[test]
fn an_initiator_that_keeps_coming_back_is_reported() {
    let (mut redirects, theirs) = (Redirects::default(), owner("another", 1));
    let reported = [0, 16, 32].map(|seconds| {
        let now = Moment::ZERO + Duration::from_secs(seconds);
        redirects.decide("me", VolumeId(7), &theirs, now);
        redirects.failed(now).iter().map(|failed| failed.initiator.clone()).collect::<String>()
    });
    assert_eq!(reported, ["", "me", "me"]);
    assert!(redirects.failed(Moment::ZERO + Duration::from_secs(92)).is_empty());
}

#[test]
fn a_planned_move_is_abandoned_only_after_two_redirects() {
    let successor = &Owner { usage: None, ..owner("", 0) };
    assert_eq!(
        verdicts([0, 2000, 2999, 3000].map(|at_ms| (at_ms, successor))),
        [Redirect, Redirect, Wait, TakeOver]
    );
}

#[test]
fn a_second_session_follows_the_first() {
    let (before, after) = (&owner("me", 1), &owner("me", 2));
    assert_eq!(verdicts([(0, before), (5, before), (2000, after)]), [Redirect, Wait, Redirect]);
}

#[test]
fn nobody_is_sent_to_an_owner_that_seems_gone_until_it_reports_again() {
    let [mine, theirs] = &["me", "another"].map(|user| Owner { seems_gone: true, ..owner(user, 1) });
    assert_eq!(verdicts([(0, theirs), (300, theirs), (301, theirs)]), [Wait, Wait, Redirect]);
    assert_eq!(verdicts([(0, mine), (500, mine), (2000, mine)]), [TakeOver, Wait, Redirect], "no ping-pong");
}

#[test]
fn a_redirect_stays_in_the_network_of_the_initiator() {
    let addresses =
        ["[2001:db8::1]:3260", "192.0.2.1:3260", "198.51.100.1:3260", "host:3260"].map(String::from);
    for (from, index) in [("2001:db8::9", 0), ("192.0.2.9", 1), ("198.51.100.9", 2)] {
        assert_eq!(nearest(&addresses, from.parse().unwrap()), Some(&addresses[index]));
    }
    assert_eq!(nearest(&addresses[1..], "::1".parse().unwrap()), Some(&addresses[3]));
}
