//! Takes a drill's steps, one after the other.

use crate::disks::Disks;
use crate::gate::{Maintenance, check_no_maintenance};
use crate::plan::{Target, Task};
use crate::watch::{Watch, failed_copy};
use crate::{Caused, Fault, Kind, News, Outcome, Request, Settings, Sight, Site, Step, Trouble, Verdict};
use quoin_api::v1;
use quoin_types::Moment;
use quoin_types::units::duration::human;
use std::time::Duration;

/// How long the cluster may take to become healthy.
pub(crate) const RECOVERY_MAX: Duration = Duration::from_secs(600);
/// The same once the load has failed. The wait then only serves to compare the copies.
const AFTER_FAILURE_MAX: Duration = Duration::from_secs(20);
/// How long a program and a person may take to cause a fault.
const PROGRAM_MAX: Duration = Duration::from_secs(90);
const PERSON_MAX: Duration = Duration::from_secs(300);
/// How long the first effect of a fault may take to show.
const NOTICE_MAX: Duration = Duration::from_secs(10);
/// How long a request may still take once the cluster is healthy.
const ANSWER_MAX: Duration = Duration::from_secs(60);
/// For how long requests still count for a step after its work is done.
const AFTERMATH: Duration = Duration::from_millis(500);
/// How many disks get a step of their own in a round, and for how long the load runs on each.
const VISITS_MAX: usize = 64;
const VISIT_TIME: Duration = Duration::from_secs(2);

/// Why a step ends early.
pub(crate) enum Halt {
    Skip(String),
    Stop(Trouble),
}

impl From<Trouble> for Halt {
    fn from(trouble: Trouble) -> Self {
        Self::Stop(trouble)
    }
}

/// One drill. Call [`Drill::run`], which may be cancelled at any point, and then [`Drill::finish`].
pub struct Drill<S> {
    pub(crate) site: S,
    pub(crate) settings: Settings,
    pub(crate) maintenance: Option<Maintenance>,
    disks: Disks,
    /// The present step, and its fault from when that may begin.
    step: Step,
    watch: Option<Watch>,
    failed_copy: Option<Trouble>,
    outcome: Outcome,
    has_ended: bool,
}

impl<S: Site> Drill<S> {
    /// A drill that has not begun.
    pub fn new(site: S, settings: Settings) -> Self {
        Self {
            site,
            settings,
            maintenance: None,
            disks: Disks::default(),
            step: Step::default(),
            watch: None,
            failed_copy: None,
            outcome: Outcome::default(),
            has_ended: false,
        }
    }

    /// Takes all steps, or stops at the first that goes wrong.
    pub async fn run(&mut self) {
        let trouble = self.take_rounds().await.err();
        self.outcome.troubles.extend(trouble);
        if self.outcome.verdict() < Verdict::Failed {
            let trouble = self.until_reported().await.err();
            self.outcome.troubles.extend(trouble);
        }
        self.has_ended = true;
    }

    /// Ends what the drill has begun, and gives the verdict.
    pub async fn finish(mut self) -> (Outcome, S) {
        self.site.call_off();
        // Q1: while the managers may not know of a fault, only the maintenance keeps others from causing a second one.
        if self.watch.as_ref().is_none_or(Watch::has_begun) {
            self.end_maintenance().await;
        }
        let Self { mut outcome, settings, .. } = self;
        outcome.troubles.extend(self.step.troubles.into_iter().chain(self.failed_copy));
        outcome.troubles.extend(self.disks.troubles());
        outcome.disks = self.disks.coverage();
        let lacks_faults = !settings.kinds.is_empty() && !outcome.steps.iter().any(|step| step.is_noticed);
        if !self.has_ended {
            outcome.troubles.push(Verdict::Inconclusive.because("the drill was interrupted"));
        } else if lacks_faults && outcome.verdict() == Verdict::Passed {
            outcome.troubles.push(Verdict::Inconclusive.because("every fault was skipped"));
        }
        (outcome, self.site)
    }

    async fn take_rounds(&mut self) -> Result<(), Trouble> {
        let end = self.site.now() + self.settings.repeat_for;
        for round in 0.. {
            let sight = self.until_healthy().await?;
            let mut has_worked = false;
            let mut planned = self.settings.round(round, &sight).into_iter();
            let mut visits = 0..VISITS_MAX;
            while let Some(task) =
                planned.next().or_else(|| visits.next().and_then(|_| self.disks.take_turn()).map(Task::Visit))
            {
                let step = self.take(&task).await;
                self.site.tell(News::Ended(&step));
                has_worked |= step.skipped.is_none();
                // Even a fault that was not noticed ends the drill: it may have hit somebody else.
                let must_stop = step.troubles.iter().any(|trouble| trouble.verdict != Verdict::TooSlow);
                self.outcome.steps.push(step);
                if must_stop || self.disks.have_errors() || (round > 0 && self.site.now() >= end) {
                    return Ok(());
                }
            }
            if !has_worked || self.site.now() >= end {
                break;
            }
        }
        Ok(())
    }

    async fn take(&mut self, task: &Task) -> Step {
        self.step.title = task.title();
        self.site.begin_step(false);
        let start = self.site.now();
        match self.work(task).await {
            Err(Halt::Skip(why)) => self.step.skipped = Some(why),
            Err(Halt::Stop(trouble)) => {
                self.step.troubles.push(trouble);
                self.judge(start, false).await;
            }
            Ok(()) => self.judge(start, true).await,
        }
        // Growth closes named connections (U5).
        if matches!(task, Task::Grow | Task::Break(_, Target::Gateway)) {
            self.step.figures.disconnects = 0;
        }
        self.step.troubles.extend(self.failed_copy.take());
        self.watch = None;
        self.end_maintenance().await;
        std::mem::take(&mut self.step)
    }

    async fn work(&mut self, task: &Task) -> Result<(), Halt> {
        let start = self.site.now();
        match task {
            Task::Load => self.watch_until(start + self.settings.step_time).await,
            Task::Snapshot => self.site.check_snapshot().await?,
            Task::Grow => self.site.grow().await?,
            Task::Move | Task::Rebuild => {
                self.replace_copy().await?;
                self.step.healthy_after = Some(self.site.now().since(start));
            }
            Task::Visit(node) => {
                let sight = self.until_healthy().await?;
                if sight.copy_on(node).is_none() {
                    self.move_to(node, &sight).await?;
                }
                self.step.healthy_after = Some(self.site.now().since(start));
                self.watch_until(self.site.now() + self.settings.step_time.min(VISIT_TIME)).await;
            }
            Task::Break(kind, target) => self.break_one(*kind, target).await?,
        }
        self.watch_until(self.site.now() + AFTERMATH).await;
        self.until_healthy().await?;
        self.until_answered().await?;
        Ok(())
    }

    /// Waits for the requests that have begun by now. One that hangs contradicts no other, so no check would find it.
    async fn until_answered(&mut self) -> Result<(), Trouble> {
        let start = self.site.now();
        while self.site.figures().waiting > self.site.now().since(start) && !self.site.has_failed() {
            if self.site.now().since(start) >= ANSWER_MAX {
                let text =
                    format!("a request has no answer {} after the cluster was healthy", human(ANSWER_MAX));
                return Err(Verdict::Failed.because(text));
            }
            self.wait("waiting for the last answers").await;
        }
        Ok(())
    }

    /// Q6: waits until the storage nodes have told the managers what the last check has found.
    async fn until_reported(&mut self) -> Result<(), Trouble> {
        // A report that arrives before this may have been on its way already.
        let start = self.site.now() + AFTERMATH;
        loop {
            self.wait("the storage nodes' last reports").await;
            let waited = self.site.now().since(start);
            let is_awaited = |node: &v1::Node| {
                node.health() == v1::NodeHealth::Online
                    && (node.reported_used_bytes().is_none()
                        || Duration::from_millis(node.last_heartbeat_age_ms) >= waited)
            };
            if self.look().await.is_ok_and(|sight| !sight.status.nodes.iter().any(is_awaited)) {
                return Ok(());
            }
            if waited >= ANSWER_MAX {
                return Err(
                    Verdict::Inconclusive.because("not all storage nodes have reported after the last step")
                );
            }
        }
    }

    async fn replace_copy(&mut self) -> Result<(), Halt> {
        let sight = self.until_healthy().await?;
        if let Some(spare) = sight.spare_node() {
            return self.move_to(&spare.name, &sight).await.map(drop);
        }
        let copies = sight.volume.replicas;
        if copies < 3 {
            return Err(Halt::Skip("there is neither a spare storage node nor a spare copy".to_owned()));
        }
        check_no_maintenance(&sight).map_err(Halt::Skip)?;
        for replicas in [copies - 1, copies] {
            let request = v1::SetReplicasRequest { volume: sight.volume.name.clone(), replicas };
            self.site
                .request(Request::SetCopies(request))
                .await
                .map_err(|why| Verdict::Failed.because(why))?;
            self.until_healthy().await?;
        }
        Ok(())
    }

    pub(crate) async fn move_to(&mut self, node: &str, sight: &Sight) -> Result<Sight, Halt> {
        let skip = |why: &str| Halt::Skip(format!("{node} cannot take a copy: {why}"));
        let request = sight.move_to(node).ok_or_else(|| skip("it is gone"))?;
        self.site.request(Request::Move(request)).await.map_err(|why| skip(&why))?;
        let sight = self.until_healthy().await?;
        if sight.copy_on(node).is_none() {
            return Err(Verdict::Failed
                .because(format!("the move of a copy to {node} was abandoned"))
                .into());
        }
        Ok(sight)
    }

    async fn break_one(&mut self, kind: Kind, target: &Target) -> Result<(), Halt> {
        let (fault, before) = self.clear(kind, target).await?;
        if self.site.has_failed() || self.failed_copy.is_some() || self.disks.have_errors() {
            return Err(Verdict::Inconclusive.because("something had gone wrong before the fault").into());
        }
        self.site.begin_step(kind == Kind::Reboot);
        self.watch = Some(Watch::new(fault.clone(), &before));
        match self.cause(&fault).await {
            Err(Halt::Stop(trouble)) => {
                // It may have begun all the same, so the rest of the step still applies.
                self.site.call_off();
                self.step.troubles.push(trouble);
            }
            other => other?,
        }
        self.step.fault = Some(fault.clone());
        let begun = self.site.now();
        let end = begun + fault.length;
        self.watch_until(end).await;
        while !self.has_begun() && self.site.now() < begun + NOTICE_MAX {
            self.watch_until(self.site.now() + AFTERMATH).await;
        }
        self.site.tell(News::FaultOver);
        self.until_healthy().await?;
        self.step.healthy_after = self.has_begun().then(|| self.site.now().since(end));
        Ok(())
    }

    /// Returns when the fault has begun.
    async fn cause(&mut self, fault: &Fault) -> Result<(), Halt> {
        let deadline = self.site.now() + self.cause_max();
        self.site.cause(fault).await;
        let why = loop {
            match self.site.caused() {
                Caused::Pending => {}
                Caused::Begun => return Ok(()),
                Caused::Unsupported => return Err(Halt::Skip("--faults cannot cause it".to_owned())),
                Caused::Failed(why) => break why,
            }
            // A person takes so long that the managers' permission may get out of date.
            if let Ok(sight) = self.look().await
                && self.settings.is_by_hand
            {
                if self.has_begun() {
                    return Ok(());
                }
                if let Some(why) = self.new_danger(fault, &sight) {
                    break format!("the fault was called off, because {why}");
                }
            }
            if self.site.now() >= deadline {
                break format!("the fault was not caused within {}", human(self.cause_max()));
            }
            self.wait("waiting for the fault").await;
        };
        Err(Verdict::Inconclusive.because(why).into())
    }

    pub(crate) fn cause_max(&self) -> Duration {
        if self.settings.is_by_hand { PERSON_MAX } else { PROGRAM_MAX }
    }

    fn has_begun(&self) -> bool {
        self.watch.as_ref().is_some_and(Watch::has_begun)
    }

    /// Checks the step's requests, its fault and the data.
    async fn judge(&mut self, start: Moment, has_all_copies: bool) {
        let figures = self.site.figures();
        self.step.figures = figures;
        let lack = self
            .watch
            .as_ref()
            .and_then(Watch::lack)
            .map(|lack| format!("the fault was not noticed: {lack}"));
        let lack = lack.or_else(|| (figures.requests == 0).then(|| "no request was answered".to_owned()));
        self.step.is_noticed = self.watch.is_some() && lack.is_none();
        self.step.troubles.extend(lack.map(|lack| Verdict::Inconclusive.because(lack)));
        if let Some(limit) = self.settings.pause_max.filter(|limit| figures.longest > *limit) {
            let why = self.site.why_slow(self.site.now().since(start)).await.unwrap_or_default();
            let text = format!("a request took {:.1?}, but --max-pause is {limit:?}\n{why}", figures.longest);
            self.step.troubles.push(Verdict::TooSlow.because(text.trim_end()));
        }
        self.say("checking the data");
        let known = self.step.troubles.len();
        // The copies come first: a client's read would repair a damaged one.
        if has_all_copies {
            let before = self.look().await;
            let compared = self.site.check_copies().await;
            if let (Ok(()), Ok(before), Ok(after)) = (&compared, before, self.look().await) {
                self.disks.compared(&before, &after);
            }
            self.step.troubles.extend(compared.err());
        }
        self.step.troubles.extend(self.site.check_data().await.err());
        self.step.is_verified = has_all_copies && self.step.troubles.len() == known;
    }

    pub(crate) async fn look(&mut self) -> Result<Sight, String> {
        let sight = self.site.look().await?;
        self.disks.see(&sight);
        if let Some(watch) = &mut self.watch {
            watch.see(&sight);
        }
        if self.failed_copy.is_none() {
            self.failed_copy = failed_copy(&sight, self.watch.as_ref().map(|watch| &watch.fault));
        }
        Ok(sight)
    }

    pub(crate) async fn until_healthy(&mut self) -> Result<Sight, Trouble> {
        let start = self.site.now();
        loop {
            let why = match self.look().await.and_then(|sight| self.unrest(&sight).map_or(Ok(sight), Err)) {
                Ok(sight) => return Ok(sight),
                Err(why) => why,
            };
            // Only an operator can make such a cluster healthy.
            if self.disks.is_one_failing() {
                return Err(Verdict::Inconclusive.because("stopped early, because a disk keeps failing"));
            }
            let limit = if self.site.has_failed() { AFTER_FAILURE_MAX } else { RECOVERY_MAX };
            if self.site.now().since(start) >= limit {
                return Err(Verdict::Failed
                    .because(format!("the cluster is not healthy after {}: {why}", human(limit))));
            }
            self.wait(&why).await;
        }
    }

    fn unrest(&self, sight: &Sight) -> Option<String> {
        sight.unrest().or_else(|| self.watch.as_ref()?.absence(sight))
    }

    async fn watch_until(&mut self, end: Moment) {
        while self.site.now() < end {
            self.wait("under load").await;
            // The managers may well be silent during a fault.
            let _ = self.look().await;
        }
    }

    pub(crate) async fn wait(&mut self, why: &str) {
        self.say(why);
        self.site.pause().await;
    }

    fn say(&mut self, what: &str) {
        let title = if self.step.title.is_empty() { "waiting" } else { self.step.title.as_str() };
        self.site.tell(News::Progress(&format!("{title}: {what}")));
    }
}
