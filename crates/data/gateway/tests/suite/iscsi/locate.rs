//! The steps that decide whether a login is served, waits or is redirected.

use super::logins::applicant;
use super::rig::{Pipe, initiator};
use crate::control::{Gateway, PORTAL, VOLUME};
use quoin_api::v1;
use quoin_gateway::access::Rules;
use quoin_gateway::control::AttachFor;
use quoin_gateway::iscsi::Target;
use quoin_gateway::iscsi::locate::{Context, Event, Locator, Outcome, Step};
use quoin_gateway::iscsi::login::Denial;
use quoin_types::{Epoch, InstanceId, Moment};

const OTHER_PORTAL: &str = "192.0.2.2:3260";

fn attach(take_over: Option<Epoch>) -> Step {
    Step::Attach(AttachFor::Login { volume: VOLUME, name: "volume".into(), take_over })
}

struct Login {
    gateway: Gateway,
    target: Option<Target<Pipe>>,
    locator: Locator,
    has_hung_up: bool,
}

impl Login {
    fn to(local_address: &str) -> Self {
        let locator = Locator::new(applicant("a", 0), local_address.parse().ok());
        Self { gateway: Gateway::new(), target: None, locator, has_hung_up: false }
    }

    fn attach(&mut self) {
        self.gateway.attach(InstanceId::default());
        self.target = self.gateway.control.new_target(&self.gateway.core, VOLUME);
    }

    fn advance(&mut self, event: Event) -> Step {
        let rules = Rules::parse("[[allow]]\nvolumes = ['volume']\nnetworks = ['192.0.2.0/24']").unwrap();
        let context = Context {
            control: &mut self.gateway.control,
            core: &self.gateway.core,
            rules: &rules,
            target: self.target.as_mut(),
            has_nbd_clients: false,
            has_hung_up: self.has_hung_up,
            now: Moment::ZERO,
        };
        self.locator.advance(event, context)
    }

    /// Runs until the managers say that another gateway has the volume for this initiator alone.
    fn find_owner(&mut self) -> Step {
        assert!(matches!(self.advance(Event::Start), Step::LookUp(volume) if volume.id == VOLUME.0));
        assert_eq!(self.advance(Event::LookedUp(Ok("volume".into()))), attach(None));
        self.advance(Event::Attached(Ok(Some(v1::Redirect {
            gateway: "there".into(),
            iscsi_addresses: vec![PORTAL.into(), OTHER_PORTAL.into()],
            epoch: 4,
            usage: Some(v1::IscsiUsage {
                clients: 1,
                sole_initiator: initiator("a"),
                logins: 1,
                ..Default::default()
            }),
            silent_ms: 0,
        }))))
    }
}

#[test]
fn the_rules_see_the_name_that_the_managers_know() {
    let mut login = Login::to(PORTAL);
    login.advance(Event::Start);
    let denial = Denial::NotAnonymously("secret".into());
    assert_eq!(login.advance(Event::LookedUp(Ok("secret".into()))), Step::Done(Outcome::Deny(denial)));
}

#[test]
fn an_initiator_is_redirected_unless_the_owner_refuses_connections() {
    let after_probe = |refused| {
        let mut login = Login::to(PORTAL);
        assert_eq!(login.find_owner(), Step::Probe(OTHER_PORTAL.parse().unwrap()));
        login.advance(Event::Probed { refused })
    };
    assert_eq!(after_probe(false), Step::Done(Outcome::Redirect(OTHER_PORTAL.into())));
    assert_eq!(after_probe(true), attach(Some(Epoch(4))));
}

#[test]
fn nothing_is_probed_from_behind_a_nat() {
    assert_eq!(Login::to("10.0.0.1:3260").find_owner(), Step::Done(Outcome::Redirect(OTHER_PORTAL.into())));
}

#[test]
fn a_login_to_an_idle_volume_is_announced_and_waits_for_the_storage_nodes() {
    let mut login = Login::to(PORTAL);
    login.attach();
    let announce = Step::Announce(v1::AnnounceLoginRequest { volume: VOLUME.0, epoch: 5 });
    assert_eq!(login.advance(Event::Start), announce);
    assert!(matches!(login.advance(Event::Announced { refused: true }), Step::Pause(_)));
    assert_eq!(login.advance(Event::Start), announce);
    assert_eq!(login.advance(Event::Announced { refused: false }), attach(None));
    assert!(matches!(login.advance(Event::Attached(Ok(None))), Step::Pause(_)));
    assert!(matches!(login.locator.timed_out(), Outcome::Unavailable(why) if why.contains("storage nodes")));
    assert_eq!(login.advance(Event::Start), attach(None), "the waiting login counts as a client");
}

#[test]
fn a_login_whose_initiator_has_left_takes_no_volume() {
    let mut login = Login { has_hung_up: true, ..Login::to(PORTAL) };
    assert!(matches!(login.advance(Event::Start), Step::Done(Outcome::Unavailable(_))));
}
