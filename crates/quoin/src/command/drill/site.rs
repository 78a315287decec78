//! Connects a drill's decisions to the real cluster.

use super::Context;
use super::faults::Attempt;
use super::load::{self, Checked, blocking, trouble};
use super::report::Table;
use super::volumes::{self, failed};
use crate::client::Cluster;
use crate::command::volume::{lookup, why_slow};
use crate::failure::Failure;
use quoin_api::v1;
use quoin_drill::{Caused, Fault, Figures, News, Request, Sight, Site, Trouble, Verdict};
use quoin_load_shell::{Export, read};
use quoin_rpc::{Managers, ask};
use quoin_types::Moment;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(250);
/// A manager that is frozen or cut off must not keep the drill from seeing the fault.
const LOOK_MAX: Duration = Duration::from_secs(3);

pub(super) struct RealSite<'a> {
    cx: &'a Context<'a>,
    volume: String,
    pub(super) checked: Checked,
    attempt: Option<Attempt>,
    table: Table,
}

impl<'a> RealSite<'a> {
    /// Starts the load on a new volume.
    pub(super) async fn start(cx: &'a Context<'a>, volume: &v1::Volume) -> Result<Self, Trouble> {
        let export = Export::new(cx.gateway, &volume.name, load::PATIENCE).map_err(trouble)?;
        let mut checked =
            Checked::new(export, cx.id, volume.durability() == v1::Durability::WriteThrough, cx.iops);
        checked.start(volume.size_bytes).await?;
        let table = Table::new(cx.client.output, &cx.status);
        Ok(Self { cx, volume: volume.name.clone(), checked, attempt: None, table })
    }

    /// Ends the attempt to cause a fault. Returns what a person has to do about it.
    fn end_attempt(&mut self) -> Option<String> {
        self.table.clear_progress();
        match self.attempt.take()? {
            Attempt::Asked { undo } => Some(undo),
            Attempt::Ended(_) | Attempt::Running(_) => None,
        }
    }
}

/// Also asks the next manager if one is slow. Waiting for a silent one would outlast [`LOOK_MAX`], and the next look
/// would begin with that one again.
async fn look(managers: &Managers, name: &str) -> Result<Sight, String> {
    let asked = async {
        let status = ask!(managers, get_status, v1::GetStatusRequest { brief: true }).await?;
        let request = v1::GetVolumeRequest { name: name.to_owned(), volume: None };
        let volume = ask!(managers, get_volume, request).await?;
        Ok::<Sight, tonic::Status>(Sight { status, volume })
    };
    let answer = tokio::time::timeout(LOOK_MAX, asked).await;
    answer.map_err(|_| "no cluster manager answers")?.map_err(|status| Failure::from(status).message)
}

impl Site for RealSite<'_> {
    fn name(&self) -> &str {
        &self.volume
    }

    fn now(&self) -> Moment {
        quoin_os::clock::now()
    }

    async fn pause(&mut self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn tell(&mut self, news: News<'_>) {
        match news {
            News::Progress(text) => self.table.progress(text),
            News::FaultOver => self.end_attempt().iter().for_each(|undo| eprintln!("Now {undo}.")),
            News::Ended(step) => self.table.add(step),
        }
    }

    async fn look(&mut self) -> Result<Sight, String> {
        look(&self.cx.client.managers(), &self.volume).await
    }

    async fn request(&mut self, request: Request) -> Result<(), String> {
        let client = self.cx.client;
        let answer = match request {
            Request::Maintenance(request) => {
                client.ask(Cluster::announce_maintenance, request).await.map(drop)
            }
            Request::Move(request) => client.ask(Cluster::move_replica, request).await.map(drop),
            Request::SetCopies(request) => client.ask(Cluster::set_replicas, request).await.map(drop),
        };
        answer.map_err(|status| Failure::from(status).message)
    }

    async fn why_slow(&mut self, period: Duration) -> Option<String> {
        let volume = lookup::get(self.cx.client, &self.volume).await.ok()?;
        let report = why_slow::report(self.cx.client, &volume, period + Duration::from_secs(1)).await;
        Some(report.ok()?.text)
    }

    async fn cause(&mut self, fault: &Fault) {
        self.table.clear_progress();
        if let Some(source) = &self.cx.args.faults {
            self.attempt = Some(source.cause(fault).await);
        }
    }

    fn caused(&mut self) -> Caused {
        self.attempt.as_mut().map_or(Caused::Unsupported, Attempt::state)
    }

    fn call_off(&mut self) {
        if let Some(undo) = self.end_attempt() {
            eprintln!("Stop: do not cause that fault. If you already have, {undo}.");
        }
    }

    fn begin_step(&mut self, loses_power: bool) {
        self.checked.begin_step(loses_power);
    }

    fn figures(&mut self) -> Figures {
        self.checked.figures()
    }

    fn has_failed(&mut self) -> bool {
        self.checked.failure().is_some()
    }

    async fn grow(&mut self) -> Result<(), Trouble> {
        let size_bytes = self.cx.args.size_bytes();
        let request = v1::ResizeVolumeRequest { name: self.volume.clone(), size_bytes };
        self.cx.client.ask(Cluster::resize_volume, request).await.map_err(failed)?;
        let deadline = self.now() + volumes::PATIENCE;
        while self.checked.size_bytes().await != Ok(size_bytes) {
            if self.now() >= deadline {
                return Err(Verdict::Failed.because("the gateway does not offer the new size"));
            }
            self.pause().await;
        }
        self.checked.start(size_bytes).await
    }

    async fn check_snapshot(&mut self) -> Result<(), Trouble> {
        let window = self.checked.load.open_window();
        let name = volumes::snapshot(self.cx.client, &self.volume).await;
        let expected = self.checked.load.close_window(window);
        let name = name.map_err(failed)?;
        let export = format!("{}@{name}", self.volume);
        let export = Export::new(self.cx.gateway, &export, volumes::PATIENCE).map_err(trouble)?;
        blocking(move || {
            let content = export.retry(|disk| read(disk, expected.blank())).map_err(trouble)?;
            expected.check(&content).map_err(|wrong| trouble(wrong.into()))
        })
        .await?;
        volumes::delete_snapshot(self.cx.client, &self.volume, name).await
    }

    async fn check_data(&mut self) -> Result<(), Trouble> {
        self.checked.check().await
    }

    async fn check_copies(&mut self) -> Result<(), Trouble> {
        volumes::compare_copies(self.cx.client, &self.volume).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_look_goes_past_a_silent_manager() {
        let one = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [&one, &other].map(|listener| listener.local_addr().unwrap().to_string());
        let managers = Managers::new(&addresses).unwrap();
        let both = async { tokio::try_join!(one.accept(), other.accept()) };
        tokio::select! {
            biased;
            accepted = both => assert!(accepted.is_ok()),
            answer = look(&managers, "drill") => panic!("only one was asked: {answer:?}"),
        }
    }
}
