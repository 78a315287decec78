//! One drill: its steps, their times, and its temporary volume.
//!
//! If this process is killed, the volume loses its client, and the managers delete it (rule D1).

use super::check::Check;
use super::sample;
use crate::client::{Client, Cluster};
use crate::command::attach::{error, temporary};
use crate::command::backup::restore::CREATED_WITHIN;
use crate::command::volume::create::until_ready;
use crate::command::volume::lookup;
use crate::command::wait::{Progress, while_pending};
use crate::failure::{Failure, Kind};
use crate::units::duration::human;
use crate::units::size::Size;
use quoin_api::v1;
use quoin_attach::Probe;
use quoin_backup::{Backup, Description, Series};
use quoin_cluster::rules::DRILL_TROUBLE_BYTES_MAX;
use quoin_restore::listing::reference;
use quoin_types::hex;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How much of a volume's name goes into that of the temporary one.
const NAME_CHARS_MAX: usize = 64;

/// How drills are made.
pub(super) struct Drill<'a> {
    pub(super) client: &'a Client,
    pub(super) gateway: &'a str,
    pub(super) gateway_name: Option<String>,
    /// How many extents of a million are read.
    pub(super) sample: u32,
    pub(super) no_pin: bool,
    pub(super) command: Option<&'a str>,
    pub(super) check_timeout: Duration,
    pub(super) stop: CancellationToken,
}

/// The backup of a drill.
pub(super) struct Chosen {
    pub(super) series: Series,
    pub(super) backup: Backup,
    pub(super) is_newest: bool,
}

/// What has become of a drill. A step that has not succeeded has no time.
#[derive(Default)]
pub(super) struct Ended {
    series: v1::SeriesRef,
    name: String,
    data_bytes: u64,
    verified_bytes: u64,
    restore: Option<Duration>,
    verify: Option<Duration>,
    run: Option<Duration>,
    total: Duration,
    failure: Option<Failure>,
}

impl Drill<'_> {
    /// Makes a drill, records it and cleans up. It fails only if it was interrupted or could not be recorded.
    pub(super) async fn make(
        &self,
        series: v1::SeriesRef,
        chosen: Result<Chosen, Failure>,
    ) -> Result<Ended, Failure> {
        let (start, temporary) = (Instant::now(), temporary_name(&series.volume));
        let name = chosen.as_ref().map_or(Description::LATEST, |chosen| &chosen.backup.about.name).to_owned();
        let mut ended = Ended { series, name, ..Ended::default() };
        ended.failure = match &chosen {
            Ok(chosen) => self.steps(chosen, &temporary, &mut ended).await.err(),
            Err(failure) => Some(failure.clone()),
        };
        ended.total = start.elapsed();
        let recorded = match self.stop.is_cancelled() {
            true => Err(interrupted()),
            false => self.record(&ended, chosen.as_ref().ok()).await,
        };
        if let Err(Failure { message, .. }) = self.delete(&temporary).await {
            eprintln!("warning: cannot delete volume {temporary}: {message}; the managers will do that");
        }
        recorded.map(|()| ended)
    }

    pub(super) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        self.stop.run_until_cancelled(work).await.unwrap_or_else(|| Err(interrupted()))
    }

    async fn steps(&self, chosen: &Chosen, temporary: &str, ended: &mut Ended) -> Result<(), Failure> {
        ended.data_bytes = chosen.backup.data_bytes;
        if chosen.backup.is_damaged {
            return Err(Failure::new(Kind::Damaged, "a check has found damage in it")
                .hint("make a new backup, which uploads the lost data again"));
        }
        let (start, spinner) = (Instant::now(), Progress::spinner(self.client.output));
        let restore = self.unless_stopped(self.restore(chosen, &ended.series, temporary));
        // The connection stays open to the end, so that the managers do not take the volume for abandoned.
        let (volume, mut probe) = spinner.during(format!("restoring {}", ended.title()), restore).await?;
        ended.restore = Some(start.elapsed());

        let start = Instant::now();
        let verify = sample::verify(self.client, &volume, &mut probe, self.sample, &mut ended.verified_bytes);
        if let Err(failure) = self.unless_stopped(verify).await {
            return Err(self.with_cause(failure, temporary).await);
        }
        ended.verify = Some(start.elapsed());

        let Some(command) = self.command else { return Ok(()) };
        let (start, gateway) = (Instant::now(), self.gateway);
        let variables = [("VOLUME", ended.series.volume.as_str()), ("BACKUP", ended.name.as_str())];
        let check = Check { command, timeout: self.check_timeout, gateway, temporary, variables: &variables };
        if let Err(failure) = check.run_until(&self.stop).await {
            return Err(self.with_cause(failure, temporary).await);
        }
        ended.run = Some(start.elapsed());
        Ok(())
    }

    async fn restore(
        &self,
        chosen: &Chosen,
        series: &v1::SeriesRef,
        temporary: &str,
    ) -> Result<(v1::Volume, Probe), Failure> {
        // It only stores what the user's check writes, so one copy on any node will do.
        let wanted = v1::CreateVolumeRequest {
            name: temporary.to_owned(),
            replicas: 1,
            placement: Some(v1::Placement::default()),
            limits: Some(v1::IoLimits::default()),
            labels: temporary::labels(self.gateway_name.clone()),
            ..Default::default()
        };
        let backup = reference(&series.repository, chosen.series, &chosen.backup);
        let risks = Some(v1::RestoreRisks { no_pin: self.no_pin, incomplete: false });
        let request = v1::RestoreVolumeRequest {
            volume: Some(wanted),
            backup: Some(backup),
            risks,
            ..Default::default()
        };
        while_pending(async || self.client.ask(Cluster::restore_volume, request.clone()).await).await?;
        let volume = until_ready(self.client, temporary, Instant::now(), CREATED_WITHIN).await?;
        let probe = Probe::open(self.gateway, temporary).await.map_err(|refusal| match &refusal {
            quoin_attach::Error::Open { .. } => Failure::failed(refusal.to_string())
                .hint("the gateway must belong to this cluster, and have the key of an encrypted volume"),
            _ => error::failure(&refusal),
        })?;
        Ok((volume, probe))
    }

    /// A client only learns that a read fails or waits. The managers know why.
    async fn with_cause(&self, mut failure: Failure, temporary: &str) -> Failure {
        let volume = self.unless_stopped(lookup::get(self.client, temporary)).await;
        if let Some(volume) = volume.ok().filter(|volume| !volume.source_trouble.is_empty()) {
            failure.message = format!("{}: {}", failure.message, volume.source_trouble);
        }
        failure
    }

    async fn record(&self, ended: &Ended, chosen: Option<&Chosen>) -> Result<(), Failure> {
        let is_damage = ended.failure.as_ref().is_some_and(|failure| failure.kind == Kind::Damaged);
        let request = v1::RecordDrillRequest {
            series: Some(ended.series.clone()),
            backup: ended.name.clone(),
            is_newest: chosen.is_none_or(|chosen| chosen.is_newest),
            took_ms: ms(ended.total),
            trouble: ended.failure.as_ref().map(|failure| short_line(&failure.message)).unwrap_or_default(),
            found_damage: is_damage && chosen.is_some_and(|chosen| !chosen.backup.is_damaged),
        };
        self.client.ask(Cluster::record_drill, request).await.map(drop).map_err(|status| {
            let (mut failure, title) = (Failure::from(status), ended.title());
            let result = ended.failure.as_ref().map_or("it has passed", |failure| &failure.message);
            failure.message = format!("cannot record the drill of {title} ({result}): {}", failure.message);
            failure
        })
    }

    /// Deleting the volume also removes its pin.
    async fn delete(&self, name: &str) -> Result<(), Failure> {
        let request = v1::GetVolumeRequest { name: name.to_owned(), volume: None };
        match self.client.ask(Cluster::get_volume, request).await {
            Err(status) if status.code() == tonic::Code::NotFound => Ok(()),
            found => temporary::delete(self.client, found?.reference()).await.map(drop),
        }
    }
}

fn interrupted() -> Failure {
    Failure::failed("the drill was interrupted").hint("it is not recorded, so run it again")
}

/// A name that needs no quoting in a URI or a shell.
fn temporary_name(volume: &str) -> String {
    let plain = volume.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    format!("drill-{plain:.NAME_CHARS_MAX$}-{}", hex::encode(&quoin_backup_shell::random::<4>()))
}

fn short_line(text: &str) -> String {
    let mut line = text.replace(char::is_control, " ");
    line.truncate(line.floor_char_boundary(DRILL_TROUBLE_BYTES_MAX));
    line
}

fn ms(time: Duration) -> u64 {
    time.as_millis() as u64
}

impl Ended {
    fn title(&self) -> String {
        format!("{}@{}", self.series.volume, self.name)
    }

    pub(super) fn failure(&self) -> Option<Failure> {
        let failure = self.failure.clone()?;
        Some(Failure { message: format!("the drill of {}: {}", self.title(), failure.message), ..failure })
    }

    pub(super) fn text(&self) -> String {
        let (title, total) = (self.title(), human(self.total));
        let head = match &self.failure {
            None => format!("{title} has passed its drill in {total}\n"),
            Some(failure) => format!("{title} has failed its drill after {total}: {}\n", failure.message),
        };
        let sample = format!("verified {} of {} of data", Size(self.verified_bytes), Size(self.data_bytes));
        let steps = [("restored", self.restore), (&sample, self.verify), ("ran your check", self.run)];
        let line = |(step, time): (&str, Option<Duration>)| Some(format!("  {step} in {}\n", human(time?)));
        std::iter::once(head).chain(steps.into_iter().filter_map(line)).collect()
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "volume": self.series.volume,
            "name": self.name,
            "repository": self.series.repository,
            "passed": self.failure.is_none(),
            "error": self.failure.as_ref().map(|failure| &failure.message),
            "data_bytes": self.data_bytes,
            "verified_bytes": self.verified_bytes,
            "restore_ms": self.restore.map(ms),
            "verify_ms": self.verify.map(ms),
            "run_ms": self.run.map(ms),
            "total_ms": ms(self.total),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_cluster::rules::check_volume_name;

    #[test]
    fn any_name_and_any_reason_suit_the_managers() {
        for volume in ["db", "team/db:1", "$(reboot) 'é'", &"v".repeat(128)] {
            let name = temporary_name(volume);
            assert!(name.chars().all(|c| c == '-' || c.is_ascii_alphanumeric()), "{name}");
            assert_eq!(check_volume_name(&name), Ok(()));
        }
        let line = short_line(&format!("a\n{}", "€".repeat(DRILL_TROUBLE_BYTES_MAX)));
        assert!(line.starts_with("a €") && line.len() <= DRILL_TROUBLE_BYTES_MAX);
    }
}
