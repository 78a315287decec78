//! Carries out the steps of [`Attaching`].

use super::keys::KeyWork;
use super::shards::RunningShard;
use super::{Due, Running};
use crate::world::manager::reply;
use crate::world::network::ConnId;
use crate::world::{Process, World};
use quoin_api::v1;
use quoin_cluster_manager::member::{Answer, Reply, Request};
use quoin_gateway::connections::Arriving;
use quoin_gateway::control::{AttachFor, AttachStep, Attaching, OpenError, OpenErrorKind};
use quoin_gateway::iscsi::locate::Event as LoginEvent;
use quoin_types::{Moment, VolumeId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Who wants a volume attached.
#[derive(Clone, Copy)]
pub(super) enum Asker {
    Client(ConnId),
    /// The requests that wait for a turn.
    Turn(VolumeId),
}

/// Somebody who waits for a volume.
pub(super) struct Waiter {
    pub(super) asker: Asker,
    pub(super) attaching: Attaching,
    /// The name of the volume whose lock it has.
    lock: Option<String>,
}

/// A process's locks on attaching.
#[derive(Default)]
pub(super) struct AttachLock {
    held: BTreeSet<String>,
    queue: VecDeque<(String, Waiter)>,
    /// The clients whose requests are in flight, with those requests.
    calling: Vec<(v1::AttachRequest, Waiter)>,
    /// Those who wait for a turn without the lock, by the numbers of their timers.
    put_off: BTreeMap<u64, (Waiter, v1::Queued)>,
}

impl World {
    /// Attaches the volume of a client, unless it is attached, and then continues with that client.
    pub(super) fn attach_for(
        &mut self,
        index: usize,
        conn: ConnId,
        client: AttachFor,
        arriving: Option<&Arriving>,
    ) {
        let waiter =
            Waiter { asker: Asker::Client(conn), attaching: Attaching::new(client, arriving), lock: None };
        self.take_attach_step(index, waiter, AttachStep::Ask);
    }

    pub(super) fn ask_for_turn(&mut self, index: usize, volume: VolumeId) {
        let attaching = Attaching::new(AttachFor::Turn(volume), None);
        let waiter = Waiter { asker: Asker::Turn(volume), attaching, lock: None };
        self.take_attach_step(index, waiter, AttachStep::Ask);
    }

    pub(super) fn ask_for_turn_again(&mut self, index: usize, number: u64) {
        let Some(running) = self.running_gateway(index) else { return };
        if let Some((waiter, _)) = running.attach_lock.put_off.remove(&number) {
            self.take_attach_step(index, waiter, AttachStep::Ask);
        }
    }

    /// Lets those ask again for whom the view has news.
    pub(super) fn wake_queued(&mut self, index: usize) {
        let Some(Running { attach_lock, router, .. }) = self.running_gateway(index) else { return };
        let due = attach_lock.put_off.iter().filter(|(_, (_, queued))| router.has_news_for(queued));
        for number in due.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.arm_gateway_at(index, self.now, Due::AskAgain(number));
        }
    }

    pub(super) fn take_attach_step(&mut self, index: usize, mut waiter: Waiter, step: AttachStep) {
        let Some(running) = self.running_gateway(index) else { return };
        if let Some(name) = waiter.lock.take_if(|_| !step.keeps_lock()) {
            running.attach_lock.held.remove(&name);
        }
        match step {
            AttachStep::Ask => {
                let shard = running.router.shard_for(waiter.attaching.client());
                self.tell_shard(index, shard, move |world| {
                    let Some(running) = world.running_gateway(index) else { return };
                    let RunningShard { core, control, .. } = &running.shards[shard.0];
                    let step = waiter.attaching.ask(control, core, waiter.lock.is_some());
                    world.take_attach_step(index, waiter, step);
                });
            }
            AttachStep::Lock(name) => running.attach_lock.queue.push_back((name, waiter)),
            AttachStep::Call(request) => self.send_attach(index, waiter, *request),
            AttachStep::Wait(queued) => {
                let number = running.next_number();
                running.attach_lock.put_off.insert(number, (waiter, queued));
                let at = self.gateway_moment(index) + v1::Queued::ASK_EVERY;
                self.arm_gateway(index, at, Due::AskAgain(number));
                self.wake_queued(index);
            }
            AttachStep::Unwrap(keys) => self.fetch_keys(index, KeyWork::Client(waiter, keys)),
            AttachStep::Start(reply) => self.start_attachment(index, waiter, *reply),
            AttachStep::Done => self.continue_after_attach(index, waiter.asker, Ok(None)),
        }
        self.pass_lock_on(index);
    }

    fn pass_lock_on(&mut self, index: usize) {
        while let Some(running) = self.running_gateway(index)
            && let AttachLock { held, queue, .. } = &mut running.attach_lock
            && let Some((name, waiter)) =
                queue.iter().position(|(name, _)| !held.contains(name)).and_then(|at| queue.remove(at))
        {
            let is_there = match waiter.asker {
                Asker::Client(conn) => {
                    running.nbd_sessions.contains_key(&conn) || running.logins.contains_key(&conn)
                }
                Asker::Turn(_) => true,
            };
            if is_there {
                running.attach_lock.held.insert(name.clone());
                self.take_attach_step(index, Waiter { lock: Some(name), ..waiter }, AttachStep::Ask);
            }
        }
    }

    fn send_attach(&mut self, index: usize, waiter: Waiter, request: v1::AttachRequest) {
        let known = self.managers.volume(VolumeId(request.volume_id));
        let name = known.map_or(&request.volume, |volume| &volume.name).clone();
        self.before_attach(index, &name);
        let request = self.sometimes_by_force(request);
        let Some(running) = self.running_gateway(index) else { return };
        let calling = &mut running.attach_lock.calling;
        assert!(
            calling.iter().all(|(_, other)| other.lock != waiter.lock),
            "A4: two requests to attach are in flight"
        );
        calling.push((request.clone(), waiter));
        self.call_manager(Process::Gateway(index), Request::Attach(request));
    }

    /// Makes some requests take their volume by force, so that gateways that are alive and in use lose volumes too.
    fn sometimes_by_force(&mut self, request: v1::AttachRequest) -> v1::AttachRequest {
        if request.redirects && (self.healed || self.fault_random.permille(700)) {
            return request;
        }
        let take_over = self.fault_random.permille(700);
        v1::AttachRequest { take_over, redirects: false, take_over_epoch: None, ..request }
    }

    pub(super) fn on_attach_answer(
        &mut self,
        index: usize,
        request: &v1::AttachRequest,
        answer: Option<Box<Answer>>,
    ) {
        let Some(running) = self.running_gateway(index) else { return };
        let is_its = |(sent, _): &mut (v1::AttachRequest, _)| {
            (&sent.volume, sent.volume_id) == (&request.volume, request.volume_id)
        };
        let Some((_, waiter)) = running.attach_lock.calling.extract_if(.., is_its).next() else { return };
        if let Some(Reply::Attach(reply)) = reply(answer) {
            let step = waiter.attaching.on_reply(reply);
            return self.take_attach_step(index, waiter, step);
        }
        running.attach_lock.held.retain(|name| Some(name) != waiter.lock.as_ref());
        let error = OpenError::new(OpenErrorKind::Unavailable, "not attached");
        self.end_attach(index, waiter.asker, |_, _| Err(error));
        self.pass_lock_on(index);
    }

    fn start_attachment(&mut self, index: usize, waiter: Waiter, reply: v1::AttachReply) {
        let Waiter { asker, attaching, .. } = waiter;
        let shard = self.place(index, &reply);
        self.tell_shard(index, shard, move |world| {
            world.end_attach(index, asker, |running, now| {
                let volume = reply.volume.as_ref().map(|volume| VolumeId(volume.id));
                running.unchecked.extend(volume);
                let RunningShard { core, control, connections, .. } = &mut running.shards[shard.0];
                let result = attaching.start(control, core, connections, reply, now);
                if let Asker::Client(conn) = asker
                    && running.nbd_sessions.get(&conn).is_some_and(|session| session.arriving.is_some())
                {
                    let is_used = volume.is_none_or(|volume| connections.nbd_peers().contains_key(&volume));
                    assert!(is_used, "A5: a heartbeat would call the volume unused");
                }
                result
            });
        });
    }

    fn end_attach(
        &mut self,
        index: usize,
        asker: Asker,
        event: impl FnOnce(&mut Running, Moment) -> Result<Option<v1::Redirect>, OpenError>,
    ) {
        let Some(result) = self.gateway_event(index, event) else { return };
        self.note_all_generations(index);
        self.continue_after_attach(index, asker, result);
    }

    pub(super) fn continue_after_attach(
        &mut self,
        index: usize,
        asker: Asker,
        result: Result<Option<v1::Redirect>, OpenError>,
    ) {
        let conn = match asker {
            Asker::Client(conn) => conn,
            Asker::Turn(volume) => return self.has_asked_for_turn(index, volume),
        };
        if self.running_gateway(index).is_some_and(|running| running.logins.contains_key(&conn)) {
            self.advance_login(index, conn, LoginEvent::Attached(result));
        } else {
            self.answer_open(index, conn, result.map(drop));
        }
    }
}
