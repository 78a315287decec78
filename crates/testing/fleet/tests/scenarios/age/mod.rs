//! A cluster grows old: hourly snapshots, nightly backups, a standby, passing claims and Kubernetes nodes, and each month
//! a new disk, wrong clocks and a reboot of every machine. Once the policies keep all that they will, nothing may grow any more.
//!
//! When an hour's work is done, the rest of it is skipped as if all machines were suspended together. The wall clocks
//! and the monotonic ones jump, so schedules, retention and expiry see all the time. Cluster time leaves the jump out,
//! so nobody seems silent and no deadline passes. The leader forgets those that have gone after ten minutes of that time,
//! so each month ends with eleven that are not skipped. Only temporary clones and the setbacks of copies are kept for
//! longer, and neither occurs here.

mod claims;
mod clocks;
mod figures;
mod machines;

use crate::lineage::{named, with_monday};
use crate::movers::Site;
use crate::policies::{MONDAY_MS, hourly, set};
use crate::restores::{backup, call, pinning, to_new};
use crate::*;
use figures::Figures;
use quoin_cluster::{SnapshotState, Volume};
use quoin_cluster_manager::member::Method;
use quoin_types::{SnapshotId, hex};

const HOUR: Duration = Duration::from_secs(3600);
const DAY_SECONDS: u64 = 86_400;

/// The volumes that always have clients, each with the index of its gateway. `volume-3` has none.
const IN_USE: [(&str, usize); 4] = [("volume-1", 0), ("volume-2", 1), ("db", 2), ("db-log", 0)];

/// For how long the cluster runs.
struct Span {
    months: usize,
    days_per_month: u64,
    /// After this month, the policies and the lists of the latest things are full.
    full_after: usize,
    hours_between_claims: u64,
    snapshots: v1::Keep,
    backups: v1::Keep,
    keep_deleted_days: u64,
}

impl Span {
    fn year() -> Self {
        let backups = v1::Keep { daily: 7, weekly: 4, monthly: 6, ..Default::default() };
        Self {
            months: 12,
            days_per_month: 31,
            full_after: 7,
            hours_between_claims: 62,
            snapshots: v1::Keep { hourly: 24, ..backups },
            backups,
            keep_deleted_days: 7,
        }
    }

    /// Its months have two days.
    fn brief() -> Self {
        let backups = v1::Keep { daily: 3, ..Default::default() };
        Self {
            months: 6,
            days_per_month: 2,
            full_after: 4,
            hours_between_claims: 8,
            snapshots: v1::Keep { hourly: 6, ..backups },
            backups,
            keep_deleted_days: 1,
        }
    }
}

struct Cluster {
    site: Site,
    /// The hour that is running, from 0.
    hour: u64,
    claims: claims::Claims,
    /// The names of all that has gone since the last reboot.
    gone: Vec<String>,
    done: Done,
}

/// The work that was seen to be done.
#[derive(Default, Debug)]
struct Done {
    snapshots: BTreeSet<SnapshotId>,
    /// The volumes and times of the policies' backups.
    backups: BTreeSet<(u64, u64)>,
    /// The times of those that the standby has reached.
    rounds: BTreeSet<u64>,
    claims: u64,
    disks: usize,
    leaders: BTreeSet<u64>,
}

impl Cluster {
    fn new(span: &Span) -> Self {
        let layout = Layout {
            nodes: 4,
            volumes: 3,
            attached: 0,
            segments: 1,
            copy_bytes: 1 << 30,
            copy_time: SECOND,
            checks_watches: false,
            ..USUAL
        };
        let mut fleet = identities::secure(with_monday(layout), 1);
        fleet.gateways.iter_mut().for_each(|gateway| gateway.is_prompt = true);
        create(&mut fleet, "db-log", 3, None).unwrap();
        fleet.managers.network.wall_clocks = (1..=3).map(|machine| (machine, MONDAY_MS)).collect();
        let site = Site::beside(fleet, 1, 1, HOUR);
        let (claims, gone, done) = Default::default();
        let mut cluster = Self { site, hour: 0, claims, gone, done };
        cluster.replace_mover();
        (0..3).for_each(|index| cluster.start_clients(index));
        cluster.set_policies(span);
        let job = cluster.site.back_up("db", "first");
        cluster.site.finish(&[0], job);
        let site = &mut cluster.site;
        let restore = v1::RestoreVolumeRequest { backup: backup(site, "first"), ..to_new(site, "standby") };
        pinning(site, v1::CreateStandbyRequest { restore: Some(restore) }).unwrap();
        cluster
    }

    fn set_policies(&mut self, span: &Span) {
        let policy = |name: &str, prefix: &str| v1::Policy {
            name: name.to_owned(),
            prefix: Some(prefix.to_owned()),
            keep: Some(span.snapshots),
            ..hourly(0)
        };
        let nightly = v1::Policy {
            every_seconds: DAY_SECONDS,
            at_seconds: Some(2 * 3600),
            keep: Some(span.backups),
            repository: Some("main".to_owned()),
            check: Some(v1::Sampling { every_seconds: 7 * DAY_SECONDS, per_million: 10_000 }),
            keep_deleted_seconds: Some(span.keep_deleted_days * DAY_SECONDS),
            ..policy("nightly", "")
        };
        for policy in
            [policy("hourly", "volume-"), v1::Policy { group: true, ..policy("group", "db") }, nightly]
        {
            set(&mut self.site.fleet, policy);
        }
    }

    /// Makes a request that must succeed, while the mover reports.
    #[track_caller]
    fn call<M: Method>(&mut self, request: M) -> M::Reply {
        call(&mut self.site, request).unwrap()
    }

    /// Lets the mover work until a condition holds.
    #[track_caller]
    fn until(&mut self, is_so: impl Fn(&Fleet) -> bool) {
        self.site.until(&[0], false, |site| is_so(&site.fleet));
    }

    /// Lets time pass without skipping any.
    fn run(&mut self, time: Duration) {
        let end = self.site.fleet.managers.now() + time;
        while self.site.fleet.managers.now() < end {
            self.site.report(0);
            self.site.work(0, usize::MAX, false);
            self.site.fleet.run(SECOND);
        }
    }

    /// A name that is never used again.
    fn unique(&mut self, prefix: &str) -> String {
        format!("{prefix}-{}", hex::encode(&self.site.random.bytes_16()))
    }

    fn unix_ms(&self) -> u64 {
        MONDAY_MS + self.site.fleet.managers.now().as_nanos() / 1_000_000
    }

    /// Skips to the next hour, and waits until its work is done.
    fn next_hour(&mut self) {
        self.until(is_idle);
        self.hour += 1;
        let begins = MONDAY_MS + self.hour * 3_600_000;
        let rest = Duration::from_millis(begins - self.unix_ms());
        self.site.fleet.managers.suspend(rest);
        let taken = |fleet: &Fleet| IN_USE.map(|(name, _)| snapshot_since(fleet, name, begins));
        self.until(|fleet| taken(fleet).iter().all(Option::is_some) && is_idle(fleet));

        let (state, done) = (self.site.fleet.state(), &mut self.done);
        done.snapshots.extend(taken(&self.site.fleet).into_iter().flatten());
        let records = state.backups().records_from(Default::default());
        let backed_up =
            records.filter_map(|one| Some((one.volume_id.0, one.runs.get("nightly")?.backed_up_unix_ms)));
        done.backups.extend(backed_up.filter(|(_, unix_ms)| *unix_ms > 0));
        done.rounds
            .extend(state.standbys().filter_map(|(_, one)| Some(one.reached.as_ref()?.created_unix_ms)));
        done.leaders.insert(self.site.fleet.managers.leader().term());
    }

    /// Returns the figures from before the reboot, which would hide what only grows in memory.
    fn month(&mut self, span: &Span) -> Figures {
        self.replace_disk();
        self.set_clocks_back();
        for _ in 0..span.days_per_month * 24 {
            self.next_hour();
            if self.hour.is_multiple_of(span.hours_between_claims) {
                self.pass_claims();
            }
        }
        self.run(11 * MINUTE);
        assert_eq!(self.site.fleet.status(false).problems, [""; 0]);
        let figures = Figures::of(self);
        self.replace_mover();
        (1..=3).for_each(|machine| self.reboot(machine));
        self.gone.clear();
        self.run(MINUTE);
        figures.with_new_leader(self)
    }

    fn assert_work_was_done(&self, span: &Span) {
        let (days, done) = (span.months as u64 * span.days_per_month, &self.done);
        let backups_of = |name| {
            let id = named(&self.site.fleet, name).id.0;
            done.backups.range((id, 0)..(id + 1, 0)).count() as u64
        };
        println!(
            "{days} days: {} hourly snapshots, {} backups, {} rounds of the standby, {} claims, {} terms",
            done.snapshots.len(),
            done.backups.len(),
            done.rounds.len(),
            done.claims,
            done.leaders.len()
        );
        assert_eq!(done.snapshots.len() as u64, days * 24 * IN_USE.len() as u64);
        assert!(IN_USE.iter().all(|(name, _)| backups_of(name) >= days));
        assert!(
            done.backups.len() as u64 > days * IN_USE.len() as u64 + done.claims / 4,
            "claims are backed up"
        );
        assert!(done.rounds.len() as u64 >= days - 1);
        assert_eq!(done.claims, 3 * days * 24 / span.hours_between_claims);
        assert!(done.leaders.len() >= span.months);
    }
}

fn is_idle(fleet: &Fleet) -> bool {
    let state = fleet.state();
    // One whose last attachment has ended uncleanly is tended for as long as the next one lasts.
    let is_only_in_use = |volume: &Volume| {
        volume.serving().is_some() && !volume.is_awaited() && !volume.is_changing() && !volume.is_filling()
    };
    state.tended_volumes().all(is_only_in_use) && state.backups().pending().len() == 0
}

fn snapshot_since(fleet: &Fleet, volume: &str, unix_ms: u64) -> Option<SnapshotId> {
    let state = fleet.state();
    let mut snapshots = state.volume_called(volume).unwrap().snapshots.iter();
    let newest = snapshots.rfind(|one| ["hourly", "group"].contains(&one.policy.as_str()))?;
    (newest.state == SnapshotState::Ready && newest.created_unix_ms >= unix_ms).then_some(newest.id)
}

/// The group `seeds` asks for the whole year.
#[test]
fn nothing_keeps_growing() {
    let span = if std::env::var_os("QUOIN_WHOLE_YEAR").is_some() { Span::year() } else { Span::brief() };
    let mut cluster = Cluster::new(&span);
    cluster.set_a_clock_ahead();
    let mut months = Vec::new();
    for _ in 0..span.months {
        months.push(cluster.month(&span));
        figures::print(&months);
    }
    cluster.assert_work_was_done(&span);
    assert_eq!(figures::complaints(&months, span.full_after), [""; 0]);
    assert!(!cluster.has_snapshots_from_the_future());
    cluster.set_a_clock_ahead();
}
