//! Owns the [`Mover`]: sends its heartbeats, and carries out what follows from the replies.

use crate::Config;
use crate::attempt::{self, Running};
use crate::metrics::Metrics;
use crate::pool::Pool;
use crate::restores::{self, Process, Restores, Session};
use quoin_api::v1;
use quoin_backup_shell::Settings;
use quoin_mover::{Lookout, Mover, Output, Profile, Repositories, StallLimits, failed};
use quoin_rpc::{Managers, Refusal};
use quoin_types::InstanceId;
use quoin_types::identity::{Principal, Role};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Response, Status};

/// How long the last heartbeat may take. Without it, the managers notice a little later that the mover is gone.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

pub(crate) enum Event {
    /// A repository has this id, or cannot be opened.
    Opened(String, Result<[u8; 16], String>),
    Ended(u64, Box<v1::AttemptResult>),
    Seen(Box<v1::Sighting>),
    Tried(String, v1::WriteTrial),
    /// A command has listed backups.
    Listed,
}

pub(crate) type Events = UnboundedSender<Event>;

pub(crate) struct Driver {
    mover: Mover,
    lookout: Lookout,
    host: v1::Host,
    interval: Duration,
    stall_limits: StallLimits,
    wrap_up_after: Duration,
    managers: Managers,
    repositories: Repositories,
    running: BTreeMap<u64, Running>,
    threads: TaskTracker,
    metrics: Metrics,
    events: Events,
}

impl Driver {
    pub(crate) fn new(
        config: &Config,
        listening: SocketAddr,
        managers: Managers,
        repositories: Repositories,
        metrics: Metrics,
        events: Events,
    ) -> Self {
        let profile = Profile {
            name: config.name.clone(),
            instance: InstanceId(quoin_backup_shell::random()),
            address: config.advertise.clone().unwrap_or_else(|| listening.to_string()),
            jobs_max: config.jobs_max,
            wrap_up_after: config.wrap_up_after,
        };
        config.repositories.keys().for_each(|name| metrics.set_open(name, false));
        let (mut mover, running) =
            (Mover::new(profile, config.repositories.keys().cloned()), BTreeMap::new());
        for (name, Settings { read_back, .. }) in &config.repositories {
            let every_ms = read_back.every.map_or(0, |every| every.as_millis() as u64);
            let bytes_per_second = read_back.bytes_per_second.min(config.download_rate.unwrap_or(u64::MAX));
            mover.offer_read_back(name, v1::ReadBackTerms { every_ms, bytes_per_second });
        }
        Self {
            mover,
            lookout: Lookout::new(config.poll_every),
            host: v1::Host {
                machine: quoin_os::clock::machine(config.machine.as_deref()),
                name: quoin_service::host::name(),
            },
            interval: config.heartbeat_interval,
            stall_limits: StallLimits::new(config.stall_timeout, config.jobs_max, config.upload_rate),
            wrap_up_after: config.wrap_up_after,
            managers,
            repositories,
            running,
            threads: TaskTracker::new(),
            metrics,
            events,
        }
    }

    pub(crate) async fn run(
        mut self,
        mut received: UnboundedReceiver<Event>,
        sessions: UnboundedReceiver<Session>,
        stop: &CancellationToken,
    ) -> io::Result<()> {
        let process = Process {
            repositories: self.repositories.clone(),
            managers: self.managers.clone(),
            pool: Pool::start()?,
        };
        let restores =
            restores::start(process, sessions, self.metrics.served_bytes.clone(), self.threads.token())?;
        let work = async {
            loop {
                let next = tokio::time::sleep(self.mover.next_pause(self.interval));
                self.report(&restores).await;
                tokio::select! {
                    Some(event) = received.recv() => self.take(event),
                    () = next => {}
                }
                while let Ok(event) = received.try_recv() {
                    self.take(event);
                }
            }
        };
        let _: Option<()> = stop.run_until_cancelled(work).await;
        self.running.clear();
        drop(restores);
        let farewell = v1::MoverHeartbeatRequest { leaving: true, ..self.mover.heartbeat(|_| 0) };
        if !matches!(tokio::time::timeout(FAREWELL_MAX, self.send(&farewell)).await, Ok(Ok(_))) {
            tracing::info!("no cluster manager could be told that this mover stops");
        }
        // They use the runtime until they notice that they were stopped.
        self.threads.close();
        self.threads.wait().await;
        Ok(())
    }

    async fn send(&self, request: &v1::MoverHeartbeatRequest) -> Result<v1::HeartbeatReply, Status> {
        let sent = self.managers.heartbeat(self.interval * 2, async |mut client| {
            client.mover_heartbeat(request.clone()).await.map(Response::into_inner)
        });
        sent.await
    }

    async fn report(&mut self, restores: &Restores) {
        self.running.values().for_each(Running::pace);
        for (name, id) in self.mover.due_write_trials(quoin_os::clock::now()) {
            self.try_writing(name, id);
        }
        let pulse = |number| self.running.get(&number).map_or(0, |one| one.progress.pulse());
        for (attempt, result) in self.mover.find_stalled(self.stall_limits, pulse, quoin_os::clock::now()) {
            self.take(Event::Ended(attempt, Box::new(result)));
        }
        let mut request =
            self.mover.heartbeat(|number| self.running.get(&number).map_or(0, |one| one.progress.offset()));
        request.restore_troubles.clone_from(&restores.troubles.borrow());
        request.sightings = self.lookout.sightings();
        request.host = Some(self.host.clone());
        request.exposed_files = quoin_service::secrets::exposed();
        let reply = self.send(&request).await.map_err(|status| Refusal::from(&status).message);
        if self.metrics.set_contact(reply.as_ref().err()) {
            match &reply {
                Ok(_) => tracing::info!("the cluster managers answer"),
                Err(error) => {
                    tracing::warn!(error = error.as_str(), "the cluster managers take no heartbeat");
                }
            }
        }
        self.running.values_mut().for_each(|running| self.metrics.count(running));
        if let Ok(reply) = reply {
            let own = Principal::new(Role::Mover, &request.name);
            for question in &reply.questions {
                self.managers.answer(&own, question, v1::AnswerRequest::default());
            }
            restores.orders.send_replace(reply.restore_orders);
            for order in self.lookout.on_orders(reply.look_orders, quoin_os::clock::now()) {
                self.look(order);
            }
            for output in self.mover.on_orders(reply.backup_orders, quoin_os::clock::now()) {
                self.carry_out(output);
            }
        }
        self.metrics.set_running(self.running.len());
        self.metrics.set_restores(restores.orders.borrow().len(), request.restore_troubles.len());
    }

    fn look(&self, order: v1::LookOrder) {
        let repositories = self.repositories.clone();
        let events = self.events.clone();
        tokio::spawn(async move {
            let sighting = repositories.look(order).await;
            // The mover may be stopping.
            let _ = events.send(Event::Seen(Box::new(sighting)));
        });
    }

    fn try_writing(&self, name: String, id: [u8; 16]) {
        let (repositories, events) = (self.repositories.clone(), self.events.clone());
        tokio::spawn(async move {
            let result = repositories.try_writing(&id, quoin_backup_shell::random()).await;
            // The mover may be stopping.
            let _ = events.send(Event::Tried(name, result));
        });
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Begin(order) => {
                let attempt = order.number;
                tracing::info!(attempt, volume = order.volume.as_str(), "a job begins");
                let begun = match self.repositories.find_for(&order) {
                    Some(open) => attempt::begin(
                        *order,
                        open,
                        self.managers.clone(),
                        self.wrap_up_after,
                        self.events.clone(),
                        self.threads.token(),
                    ),
                    None => Err("the mover cannot open the repository".to_owned()),
                };
                match begun {
                    Ok(running) => drop(self.running.insert(attempt, running)),
                    Err(why) => {
                        self.take(Event::Ended(attempt, Box::new(failed(&why, "see the mover's log"))));
                    }
                }
            }
            Output::WrapUp(attempt) => {
                if let Some(running) = self.running.get(&attempt) {
                    running.progress.wrap_up();
                }
            }
            Output::Stop(attempt) => {
                tracing::info!(attempt, "a job was cancelled, or given to another mover");
                self.running.remove(&attempt);
            }
        }
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Listed => {
                self.mover.expect_orders();
                self.lookout.on_listed();
            }
            Event::Seen(sighting) => self.lookout.on_seen(*sighting, quoin_os::clock::now()),
            Event::Tried(name, result) => self.mover.on_write_trial(&name, result),
            Event::Opened(name, opened) => {
                let repository = name.as_str();
                self.metrics.set_open(repository, opened.is_ok());
                match (self.mover.on_opened(repository, opened.clone()), opened) {
                    (false, _) => {}
                    (true, Ok(_)) => tracing::info!(repository, "a repository is open"),
                    (true, Err(error)) => {
                        tracing::warn!(repository, error = error.as_str(), "a repository cannot be opened");
                    }
                }
            }
            Event::Ended(attempt, result) => {
                if let Some(mut running) = self.running.remove(&attempt) {
                    self.metrics.count(&mut running);
                }
                let has_failed = !matches!(result.end(), v1::AttemptEnd::Done | v1::AttemptEnd::Partial);
                self.metrics.count_end(has_failed);
                match has_failed {
                    true => tracing::warn!(attempt, error = result.trouble.as_str(), "a job has failed"),
                    false => {
                        tracing::info!(attempt, uploaded_bytes = result.uploaded_bytes, "a job has ended");
                    }
                }
                self.mover.on_ended(attempt, *result);
            }
        }
    }
}
