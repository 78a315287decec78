//! The decisions of `quoin drill`, against the shipped managers. A fleet has no data, so those checks always pass.

use crate::maintenance::{announce, assert_refused};
use crate::*;
use quoin_cluster::rules::{DRILL_LABEL, TEMPORARY_LABEL};
use quoin_drill::{
    Caused, Drill, Fault, Figures, Kind, Member, News, Outcome, Settings, Sight, Site, Trouble, Verdict,
};
use quoin_types::Moment;
use quoin_types::random::Random;
use std::cell::RefCell;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

const THREE: Layout =
    Layout { nodes: 3, gateways: 1, volumes: 3, attached: 2, segments: 2, copy_time: SECOND, ..USUAL };

/// A fleet whose faults begin and end by themselves.
struct World {
    fleet: Fleet,
    random: Random,
    faults: Vec<(u64, Kind, Range<Moment>)>,
    killed: BTreeSet<u64>,
    ticked_at: Moment,
}

impl World {
    fn start(layout: Layout, seed: u64) -> RefCell<Self> {
        Self::around(start(layout), seed)
    }

    fn around(fleet: Fleet, seed: u64) -> RefCell<Self> {
        let random = Random::split(seed, 0);
        RefCell::new(Self {
            fleet,
            random,
            faults: Vec::new(),
            killed: BTreeSet::new(),
            ticked_at: Moment::ZERO,
        })
    }

    /// Plans a node's fault, which takes a while to begin.
    fn hit(&mut self, node: u64, kind: Kind, length: Duration) -> Range<Moment> {
        let begin = self.fleet.managers.now() + Duration::from_millis(self.random.below(3000));
        self.faults.push((node, kind, begin..begin + length));
        begin..begin + length
    }

    fn tick(&mut self) {
        let now = self.fleet.managers.now();
        // An actor's request can take seconds under a new leader. No fault may fall between two ticks.
        let last = std::mem::replace(&mut self.ticked_at, now);
        for (.., time) in self.faults.iter_mut().filter(|(.., time)| last < time.start && time.end <= now) {
            *time = now..now + time.end.since(time.start);
        }
        let present = || self.faults.iter().filter(|(.., time)| time.contains(&now));
        let away: BTreeSet<u64> = present().map(|fault| fault.0).collect();
        let killed: BTreeSet<u64> =
            present().filter(|fault| fault.1 == Kind::Kill).map(|fault| fault.0).collect();
        for node in killed.symmetric_difference(&self.killed) {
            let process = &mut self.fleet.nodes[*node as usize - 1];
            if killed.contains(node) {
                process.kill();
            } else {
                process.start();
            }
        }
        self.killed = killed;
        for volume in self.fleet.state().volumes().values().filter(|volume| !volume.is_for_drill()) {
            for segment in &volume.segments {
                let lost = segment.voters().filter(|copy| away.contains(&copy.node.0)).count();
                assert!(2 * lost < segment.voters().count(), "Q1: {} is without {away:?}", volume.name);
            }
        }
        self.fleet.gateways[0].cut_off_from = &away - &self.killed;
        self.fleet.run(SECOND / 5);
    }

    fn has_maintenance(&self) -> bool {
        self.fleet.status(true).nodes.iter().any(|node| node.maintenance_ms > 0)
    }
}

/// Lets the other actors and the world take a turn.
async fn next_turn() {
    let mut has_waited = false;
    std::future::poll_fn(|_| {
        if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

type Actor<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// Runs the actors until they have ended, or drops them when a condition holds.
fn play(world: &RefCell<World>, mut actors: Vec<Actor<'_>>, mut is_over: impl FnMut(&World) -> bool) {
    let deadline = world.borrow().fleet.managers.now() + 60 * MINUTE;
    while !actors.is_empty() && !is_over(&world.borrow()) {
        actors.retain_mut(|actor| actor.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        world.borrow_mut().tick();
        assert!(world.borrow().fleet.managers.now() < deadline, "somebody never ends");
    }
}

struct FleetSite<'a> {
    world: &'a RefCell<World>,
    volume: String,
    /// With this, the fault program does nothing but give this answer.
    pretends: Option<Caused>,
    fault_begins: Option<Moment>,
    /// The start of a request that is never answered.
    hangs_since: Option<Moment>,
    /// A node that finds and repairs this many damaged extents whenever its copy is read.
    spoils: Option<(u64, u64)>,
}

impl Site for FleetSite<'_> {
    fn name(&self) -> &str {
        &self.volume
    }

    fn now(&self) -> Moment {
        self.world.borrow().fleet.managers.now()
    }

    async fn pause(&mut self) {
        next_turn().await;
    }

    fn tell(&mut self, _: News<'_>) {}

    async fn look(&mut self) -> Result<Sight, String> {
        let fleet = &mut self.world.borrow_mut().fleet;
        let status = fleet.call(v1::GetStatusRequest { brief: true }).map_err(|refused| refused.message)?;
        let request = v1::GetVolumeRequest { name: self.volume.clone(), volume: None };
        Ok(Sight { status, volume: fleet.call(request).map_err(|refused| refused.message)? })
    }

    async fn request(&mut self, request: quoin_drill::Request) -> Result<(), String> {
        let request = match request {
            quoin_drill::Request::Maintenance(request) => Request::AnnounceMaintenance(request),
            quoin_drill::Request::Move(request) => Request::MoveReplica(request),
            quoin_drill::Request::SetCopies(request) => Request::SetReplicas(request),
        };
        self.world.borrow_mut().fleet.ask(&request).map(drop).map_err(|refused| refused.message)
    }

    async fn why_slow(&mut self, _: Duration) -> Option<String> {
        Some("the disk is slow".to_owned())
    }

    async fn cause(&mut self, fault: &Fault) {
        let mut world = self.world.borrow_mut();
        self.fault_begins = match &fault.member {
            _ if self.pretends.is_some() => None,
            Member::Node(name) => {
                let node = name.trim_start_matches("node-").parse().unwrap();
                Some(world.hit(node, fault.kind, fault.length).start)
            }
            Member::Manager(number) => {
                world.fleet.managers.restart(*number as usize - 1);
                Some(Moment::ZERO)
            }
            Member::Gateway(_) => None,
        };
    }

    fn caused(&mut self) -> Caused {
        match self.fault_begins {
            Some(begin) if self.now() < begin => Caused::Pending,
            Some(_) => Caused::Begun,
            None => self.pretends.clone().unwrap_or(Caused::Unsupported),
        }
    }

    fn call_off(&mut self) {}

    fn begin_step(&mut self, _: bool) {}

    fn figures(&mut self) -> Figures {
        let waiting = self.hangs_since.map_or(Duration::ZERO, |start| self.now().since(start));
        Figures { requests: 1, longest: SECOND, waiting, ..Figures::default() }
    }

    fn has_failed(&mut self) -> bool {
        false
    }

    async fn grow(&mut self) -> Result<(), Trouble> {
        Ok(())
    }

    async fn check_snapshot(&mut self) -> Result<(), Trouble> {
        Ok(())
    }

    async fn check_data(&mut self) -> Result<(), Trouble> {
        Ok(())
    }

    async fn check_copies(&mut self) -> Result<(), Trouble> {
        if let Some((node, extents)) = self.spoils
            && self.look().await.unwrap().copies().any(|copy| copy.node == node)
        {
            self.world.borrow_mut().fleet.nodes[node as usize - 1].errors.damaged_extents += extents;
        }
        Ok(())
    }
}

fn site<'a>(world: &'a RefCell<World>, name: &str) -> FleetSite<'a> {
    let fleet = &mut world.borrow_mut().fleet;
    let labels = [DRILL_LABEL, TEMPORARY_LABEL].map(|key| (key.to_owned(), "true".to_owned())).into();
    let request =
        v1::CreateVolumeRequest { name: name.to_owned(), size_bytes: 16 << 30, labels, ..Default::default() };
    fleet.call(request).unwrap();
    let attach = fleet.gateways[0].attach(name);
    fleet.ask(&attach).unwrap();
    FleetSite {
        world,
        volume: name.to_owned(),
        pretends: None,
        fault_begins: None,
        hangs_since: None,
        spoils: None,
    }
}

fn with(kinds: &[Kind]) -> Settings {
    Settings {
        kinds: kinds.to_vec(),
        host: "machine-1".to_owned(),
        step_time: 5 * SECOND,
        ..Settings::default()
    }
}

fn finish(drill: Drill<FleetSite<'_>>) -> Outcome {
    match pin!(drill.finish()).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready((outcome, _)) => outcome,
        Poll::Pending => panic!("a drill ends without waiting"),
    }
}

/// Runs one drill, and interrupts it when a condition holds.
fn drill_until(site: FleetSite<'_>, settings: Settings, is_over: impl FnMut(&World) -> bool) -> Outcome {
    let world = site.world;
    let mut drill = Drill::new(site, settings);
    play(world, vec![Box::pin(drill.run())], is_over);
    finish(drill)
}

#[track_caller]
fn assert_ends(outcome: &Outcome, verdict: Verdict, words: &str) {
    assert!(outcome.verdict() == verdict && outcome.all_troubles()[0].text.contains(words), "{outcome:#?}");
}

/// Restarts every storage node as the manual says.
async fn rolling_restart(world: &RefCell<World>, nodes: u64) {
    let turns = world.borrow_mut().random.below(100);
    for _ in 0..turns {
        next_turn().await;
    }
    for node in 1..=nodes {
        while announce(&mut world.borrow_mut().fleet, node).is_err() {
            next_turn().await;
        }
        let back = world.borrow_mut().hit(node, Kind::Kill, 8 * SECOND).end;
        let is_done = |fleet: &Fleet| fleet.managers.now() > back && fleet.status(true).healthy;
        while !is_done(&world.borrow().fleet) {
            next_turn().await;
        }
        let end = v1::AnnounceMaintenanceRequest { name: format!("node-{node}"), ..Default::default() };
        world.borrow_mut().fleet.call(end).unwrap();
        next_turn().await;
    }
}

#[test]
fn two_drills_and_a_rolling_restart_take_no_majority_and_raise_no_alarm() {
    for seed in 0..6 {
        let nodes = 3 + seed % 3;
        let world = World::start(Layout { nodes, ..THREE }, seed);
        let settings = with(&[Kind::Kill, Kind::Freeze, Kind::Cut]);
        let [mut one, mut two] = ["one", "two"].map(|name| Drill::new(site(&world, name), settings.clone()));
        play(
            &world,
            vec![Box::pin(one.run()), Box::pin(two.run()), Box::pin(rolling_restart(&world, nodes))],
            |_| false,
        );
        for outcome in [one, two].map(finish) {
            let noticed = outcome.steps.iter().filter(|step| step.is_noticed).count();
            assert!(outcome.verdict() == Verdict::Passed && noticed >= 4, "seed {seed}: {outcome:#?}");
        }
    }
}

#[test]
fn two_servers_and_a_witness_pass() {
    let mut fleet = witness::two_servers();
    witness::join_third(&mut fleet, true);
    let world = World::around(fleet, 0);
    let outcome = drill_until(site(&world, "drill"), with(&[Kind::Kill, Kind::Freeze]), |_| false);
    let noticed = outcome.steps.iter().filter(|step| step.is_noticed).count();
    assert!(outcome.verdict() == Verdict::Passed && noticed == 4, "{outcome:#?}");
}

#[test]
fn of_two_drills_only_one_gets_a_machine() {
    let mut fleet = start(THREE);
    let request = v1::AnnounceMaintenanceRequest {
        name: "node-1".to_owned(),
        for_ms: 60_000,
        force: false,
        exclusive: true,
        owner: String::new(),
    };
    fleet.managers.request(Request::AnnounceMaintenance(request.clone()));
    assert_eq!(fleet.call(request.clone()).unwrap_err().code, "maintenance_taken");
    assert_eq!(fleet.call(request).unwrap_err().code, "maintenance_taken");
}

#[test]
fn the_maintenance_for_a_reboot_outlasts_a_slow_boot() {
    let world = World::start(THREE, 0);
    drill_until(site(&world, "drill"), with(&[Kind::Reboot]), |world| !world.faults.is_empty());
    world.borrow_mut().fleet.run(8 * MINUTE);
    assert!(world.borrow().has_maintenance());
}

#[test]
fn faults_that_do_not_happen_prove_nothing() {
    for (answer, words) in [
        (Caused::Begun, "node-1 was not restarted"),
        (Caused::Unsupported, "every fault was skipped"),
        (Caused::Pending, "not caused within"),
        (Caused::Failed("no route".to_owned()), "no route"),
    ] {
        let world = World::start(THREE, 0);
        let site = FleetSite { pretends: Some(answer), ..site(&world, "drill") };
        assert_ends(&drill_until(site, with(&[Kind::Kill]), |_| false), Verdict::Inconclusive, words);
        assert!(!world.borrow().has_maintenance());
    }
}

#[test]
fn a_request_that_hangs_fails_the_drill_while_others_are_answered() {
    let world = World::start(THREE, 0);
    let site = FleetSite { hangs_since: Some(Moment::ZERO), ..site(&world, "drill") };
    assert_ends(&drill_until(site, with(&[]), |_| false), Verdict::Failed, "has no answer");
}

#[test]
fn machines_that_a_volume_needs_are_skipped() {
    let world = World::start(THREE, 0);
    create(&mut world.borrow_mut().fleet, "pair", 2, None).unwrap();
    let outcome = drill_until(site(&world, "drill"), with(&[Kind::Kill]), |_| false);
    let reasons = outcome.steps.iter().filter_map(|step| step.skipped.as_ref());
    assert!(reasons.filter(|why| why.contains("pair")).count() >= 2, "{outcome:#?}");
}

#[test]
fn a_missed_limit_is_explained_and_the_steps_go_on() {
    let world = World::start(THREE, 0);
    let settings = Settings { pause_max: Some(SECOND / 2), repeat_for: 2 * MINUTE, ..with(&[]) };
    let outcome = drill_until(site(&world, "drill"), settings, |_| false);
    assert_ends(&outcome, Verdict::TooSlow, "the disk is slow");
    assert!(outcome.steps.len() > 4 && world.borrow().faults.is_empty(), "{outcome:#?}");
}

#[test]
fn a_cluster_that_does_not_recover_gets_no_second_fault() {
    lose_the_first_victim(THREE);
}

#[test]
fn a_victim_must_return_even_if_its_copies_were_rebuilt() {
    lose_the_first_victim(Layout { nodes: 6, replace_after: MINUTE, ..THREE });
}

fn lose_the_first_victim(layout: Layout) {
    let world = World::start(layout, 0);
    let mut drill = Drill::new(site(&world, "drill"), with(&[Kind::Kill]));
    let stays_down = async {
        while world.borrow().faults.is_empty() {
            next_turn().await;
        }
        world.borrow_mut().faults[0].2.end = Moment::from_nanos(u64::MAX);
    };
    play(&world, vec![Box::pin(drill.run()), Box::pin(stays_down)], |_| false);
    assert_ends(&finish(drill), Verdict::Failed, "not healthy after 10 min");
    assert_eq!(world.borrow().faults.len(), 1);
}

#[test]
fn an_interrupted_drill_ends_only_its_own_maintenance_and_only_once_the_fault_shows() {
    for (after, is_shared, stays) in [(0, false, true), (10, false, false), (10, true, true)] {
        let world = World::start(THREE, 0);
        let mut drill =
            Drill::new(site(&world, "drill"), Settings { step_time: MINUTE, ..with(&[Kind::Kill]) });
        play(&world, vec![Box::pin(drill.run())], |world| {
            let now = world.fleet.managers.now();
            world.faults.iter().any(|(.., time)| now.since(time.start) >= after * SECOND)
        });
        if is_shared {
            announce(&mut world.borrow_mut().fleet, 1).unwrap();
        }
        assert_ends(&finish(drill), Verdict::Inconclusive, "interrupted");
        assert_eq!(world.borrow().has_maintenance(), stays);
        assert_refused(&mut world.borrow_mut().fleet, 2, "node-1");
    }
}

#[test]
fn a_drill_that_is_killed_at_any_step_leaves_nothing_behind() {
    let world = World::start(THREE, 0);
    for turns in (10..200).step_by(12) {
        let name = format!("drill-{turns}");
        let mut drill = Drill::new(site(&world, &name), with(&[Kind::Kill, Kind::Cut]));
        let mut left = 0..turns;
        play(&world, vec![Box::pin(drill.run())], |_| left.next().is_none());
        let mut world = world.borrow_mut();
        (0..50).for_each(|_| world.tick());
        let fleet = &mut world.fleet;
        fleet.until(5 * MINUTE, is_healthy);
        fleet
            .call(v1::CreateSnapshotRequest { volume: name, name: "check".to_owned(), no_wait: false })
            .unwrap();
        fleet.gateways[0].is_idle = true;
        fleet.until(13 * MINUTE, |fleet| fleet.state().volumes().len() as u64 == THREE.volumes);
        fleet.gateways[0].is_idle = false;
        assert!(!world.has_maintenance());
    }
}

#[test]
fn repaired_damage_on_any_disk_fails_the_drill() {
    for (node, extents) in (1..=8).map(|node| (node, 1)).chain([(1, 500_000)]) {
        let world = World::start(Layout { nodes: 8, ..THREE }, 0);
        let site = FleetSite { spoils: Some((node, extents)), ..site(&world, "drill") };
        assert_ends(
            &drill_until(site, with(&[]), |_| false),
            Verdict::Failed,
            &format!("node-{node} has had"),
        );
    }
}

#[test]
fn every_disk_is_tested_or_named_and_earlier_damage_does_not_count() {
    let mut fleet = start(Layout { nodes: 8, ..THREE });
    fleet.nodes[0].errors.damaged_extents = 1;
    set_mode(&mut fleet, 7, v1::NodeMode::Cordoned);
    fleet.run(2 * SECOND);
    let world = World::around(fleet, 0);
    let outcome = drill_until(site(&world, "drill"), with(&[]), |_| false);
    assert_eq!(outcome.verdict(), Verdict::Passed, "{outcome:#?}");
    let expected = (1..=8).map(|node| (format!("node-{node}"), (node == 7).then_some("cordoned or drained")));
    assert_eq!(outcome.disks, expected.collect::<Vec<_>>());
}

#[test]
fn a_drill_leaves_an_operators_maintenance_even_if_it_ends_at_the_same_time() {
    let world = World::start(THREE, 0);
    let site = site(&world, "drill");
    let mut drill = Drill::new(site, Settings { step_time: MINUTE, ..with(&[Kind::Kill]) });
    play(&world, vec![Box::pin(drill.run())], |world| {
        world.faults.iter().any(|(.., time)| world.fleet.managers.now().since(time.start) >= 10 * SECOND)
    });
    let for_ms = world.borrow().fleet.single_node(NodeId(1)).maintenance_ms;
    let request = v1::AnnounceMaintenanceRequest { name: "node-1".to_owned(), for_ms, ..Default::default() };
    world.borrow_mut().fleet.call(request).unwrap();
    finish(drill);
    assert!(world.borrow().has_maintenance());
}
