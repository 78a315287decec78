//! Waiting for the cluster, and showing progress meanwhile.

use crate::common_args::Output;
use crate::failure::Failure;
use crate::units::duration::Period;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use quoin_rpc::Refusal;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// The pause between two checks grows from the first to the second, so that long waits cost the managers little.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Commands that finish sooner show no progress.
const SHOW_PROGRESS_AFTER: Duration = Duration::from_secs(2);
/// For how long a request is repeated that waits for a pin or a key. A mover says after a minute why it fails.
const PENDING_MAX: Duration = Duration::from_secs(90);
/// The same if a snapshot is in its way. `quoin snapshot create` waits as long.
const SNAPSHOT_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(super) struct NoWaitArgs {
    /// Return as soon as the change has started
    #[arg(long)]
    pub(super) no_wait: bool,
    /// How long to wait for the change, which continues after a timeout [default: no limit]
    #[arg(long, value_name = "DURATION", conflicts_with = "no_wait")]
    wait: Option<Option<Period>>,
}

impl NoWaitArgs {
    /// The end of a wait that begins now.
    pub(super) fn deadline(&self) -> Deadline {
        Deadline::after(self.wait.flatten())
    }
}

/// How long `--wait` waits, with or without a time.
pub(super) fn time_limit(time: Option<Period>) -> Duration {
    time.map_or(Duration::MAX, |period| period.0)
}

/// When a command stops waiting, if ever. One that waits for several things gives them all the same.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline(Option<Instant>);

impl Deadline {
    pub(super) fn after(time: Option<Period>) -> Self {
        Self(time.map(|period| Instant::now() + period.0))
    }

    /// The result of `waiting`, unless the time is up first. That drops it, so it should only watch.
    pub(super) async fn run<T>(self, waiting: impl Future<Output = T>) -> Option<T> {
        match self.0 {
            Some(end) => tokio::time::timeout_at(end, waiting).await.ok(),
            None => Some(waiting.await),
        }
    }

    /// The same, with an error if the time is up.
    pub(super) async fn limit<T>(
        self,
        waiting: impl Future<Output = Result<T, Failure>>,
        late: impl FnOnce() -> Failure,
    ) -> Result<T, Failure> {
        self.run(waiting).await.ok_or_else(late)?
    }
}

/// Repeats `check` until it returns a value or fails. Timeouts are left to `check`, which can say what is still missing.
pub(super) async fn wait_until<T>(
    mut check: impl AsyncFnMut() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let start = Instant::now();
    loop {
        if let Some(value) = check().await? {
            return Ok(value);
        }
        tokio::time::sleep((start.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Repeats a request while the managers wait for a mover to pin a backup, or for a gateway to fetch a key. They
/// continue where it has ended. It also outwaits a snapshot, which a policy may begin at any moment.
pub(super) async fn while_pending<T>(request: impl AsyncFn() -> Result<T, Status>) -> Result<T, Status> {
    let start = Instant::now();
    let is_pending =
        |status: &Status| matches!(Refusal::from(status).code.as_str(), "pin_pending" | "key_pending");
    loop {
        match request().await {
            Err(status) if is_pending(&status) && start.elapsed() < PENDING_MAX => {}
            Err(status)
                if Refusal::from(&status).code == "snapshot_in_progress"
                    && start.elapsed() < SNAPSHOT_MAX =>
            {
                tokio::time::sleep(PAUSE_MIN).await;
            }
            answer => return answer,
        }
    }
}

/// A progress line on stderr. It appears only on a terminal and after a while, and is erased when it is dropped.
pub(super) struct Progress {
    template: &'static str,
    is_wanted: bool,
    start: Instant,
    bar: Option<ProgressBar>,
}

impl Progress {
    /// The template is in the syntax of [`indicatif`].
    pub(super) fn new(output: Output, template: &'static str) -> Self {
        let is_wanted = std::io::stderr().is_terminal() && output == Output::Table;
        Self { template, is_wanted, start: Instant::now(), bar: None }
    }

    /// For a wait of unknown length.
    pub(super) fn spinner(output: Output) -> Self {
        Self::new(output, "{spinner} {msg} ({elapsed})")
    }

    /// The line, if it is visible by now.
    pub(super) fn bar(&mut self) -> Option<&ProgressBar> {
        if self.bar.is_none() && self.is_wanted && self.start.elapsed() >= SHOW_PROGRESS_AFTER {
            let style =
                ProgressStyle::with_template(self.template).expect("the template is a valid constant");
            self.bar = Some(ProgressBar::no_length().with_style(style).with_elapsed(self.start.elapsed()));
        }
        self.bar.as_ref()
    }

    /// Shows a message while `work` runs, which may spend a long time in a single call.
    pub(super) async fn during<T>(mut self, message: String, work: impl Future<Output = T>) -> T {
        tokio::pin!(work);
        loop {
            match tokio::time::timeout(PAUSE_MIN, &mut work).await {
                Ok(value) => return value,
                Err(_) => self.say(message.clone()),
            }
        }
    }

    pub(super) fn say(&mut self, message: String) {
        self.show(0, 0, message);
    }

    pub(super) fn show(&mut self, done: u64, total: u64, message: String) {
        if let Some(bar) = self.bar() {
            bar.set_length(total);
            bar.set_position(done);
            bar.set_message(message);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.iter().for_each(ProgressBar::finish_and_clear);
    }
}
