//! A gateway's calls to locate snapshots, and the clients that read snapshots there. These clients pass their requests
//! straight to the core, and end with its process.

use super::{Due, Running};
use crate::faults::{Fault, Kind};
use crate::world::{Process, World, unwrap_key};
use quoin_api::v1;
use quoin_cipher::Cipher;
use quoin_cluster::SnapshotState;
use quoin_cluster_manager::member::{self, Answer, Request};
use quoin_gateway::core::{ClientOperation, Located, Location, Reply, SnapshotRef, Ticket};
use quoin_replication::reader::convert;
use quoin_replication::writer::Failure;
use quoin_types::random::Random;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, SnapshotId, VolumeId, WrappedKey};
use std::collections::BTreeMap;

/// The most clients of snapshots at one gateway, and the most open requests of each.
const CLIENTS_MAX: usize = 4;
const DEPTH: usize = 4;

/// A client of a snapshot.
#[derive(Debug)]
pub(super) struct SnapshotClient {
    of: SnapshotRef,
    /// What it has learnt when it opened the snapshot; `None` until then.
    location: Option<Location>,
    requests_left: u64,
    open: BTreeMap<u64, ClientOperation>,
}

impl Running {
    /// The snapshots' clients that have not finished.
    pub(crate) fn snapshot_clients(&self) -> impl Iterator<Item = impl std::fmt::Debug> {
        self.snapshot_clients.values()
    }
}

impl World {
    pub(super) fn locate(&mut self, index: usize, of: SnapshotRef) {
        match self.running_gateway(index).and_then(|running| running.first().control.cluster()) {
            Some(cluster) => {
                let request = v1::LocateRequest::by_ids(cluster, of.volume, of.snapshot);
                self.call_manager(Process::Gateway(index), Request::Locate(request));
            }
            None => self.open_snapshot(index, of, None),
        }
    }

    pub(super) fn on_locate_answer(
        &mut self,
        index: usize,
        request: &v1::LocateRequest,
        answer: Option<Answer>,
    ) {
        let volume = VolumeId(request.volume_ref.as_ref().map_or(0, |volume| volume.id));
        let of = SnapshotRef { volume, snapshot: SnapshotId(request.snapshot_id) };
        let (located, key) = match answer {
            Some(Answer::Reply(member::Reply::Locate(reply))) => match convert::location(&reply) {
                Some(location) => (Located::At(location), WrappedKey::parse(&reply.wrapped_key).ok()),
                None => return self.fail(format!("the managers give an invalid location: {reply:?}")),
            },
            Some(Answer::Refused(refused)) if convert::means_deleted(refused.code) => {
                (Located::Deleted, None)
            }
            _ => return self.open_snapshot(index, of, None),
        };
        self.gateway_event(index, |running, now| {
            running.shards.iter_mut().for_each(|shard| shard.core.on_located(of, located.clone(), now));
        });
        let cipher = key.map(|key| unwrap_key(&key).cipher());
        let found =
            if let Located::At(location) = &located { Some((location, cipher.as_ref())) } else { None };
        self.open_snapshot(index, of, found);
    }

    /// Starts the first of so many clients now, and the others later.
    pub(crate) fn read_snapshots(&mut self, volume: VolumeId, clients: usize) {
        if clients > 0 && !self.healed {
            let (gateway, wait) =
                (self.fault_random.index(self.setup.gateways), self.fault_random.wait(self.setup.fault_gap));
            self.read_snapshot(volume, gateway);
            self.end_later(Fault::Readers(volume), clients - 1, 0, wait);
        }
    }

    /// A client asks this gateway for one of a volume's snapshots. Without two to compare, the operator may take one.
    fn read_snapshot(&mut self, volume: VolumeId, index: usize) {
        let snapshots = self.managers.volume(volume).into_iter().flat_map(|volume| &volume.snapshots);
        // F8: the managers locate the hidden mark of a restore for its movers. No client knows its id.
        let snapshots = snapshots.filter(|one| !(one.incomplete && self.setup.has_restores));
        let ready: Vec<_> =
            snapshots.filter(|one| one.state == SnapshotState::Ready).map(|one| one.id).collect();
        if ready.is_empty() || (ready.len() == 1 && self.fault_random.one_in(3)) {
            return self.snapshot(volume);
        }
        let of = SnapshotRef { volume, snapshot: self.fault_random.pick(&ready) };
        let requests_left = self.fault_random.between(4, 40);
        let Some(running) = self.running_gateway(index) else { return };
        if running.snapshot_clients.len() < CLIENTS_MAX {
            let (number, open) = (running.next_number(), BTreeMap::new());
            running
                .snapshot_clients
                .insert(number, SnapshotClient { of, location: None, requests_left, open });
            self.locate(index, of);
        }
    }

    /// The clients that wait for a snapshot's location begin, or give up.
    fn open_snapshot(&mut self, index: usize, of: SnapshotRef, found: Option<(&Location, Option<&Cipher>)>) {
        let Some(running) = self.running_gateway(index) else { return };
        let waiting =
            running.snapshot_clients.extract_if(.., |_, one| one.of == of && one.location.is_none());
        let waiting: Vec<_> = waiting.collect();
        let Some((location, cipher)) = found else { return };
        for (number, client) in waiting {
            self.gateway_event(index, |running, now| {
                running
                    .snapshot_clients
                    .insert(number, SnapshotClient { location: Some(location.clone()), ..client });
                running.first().core.open_snapshot(of, location.clone(), cipher.cloned(), now);
            });
            self.arm_gateway_at(index, self.now, Due::SnapshotClient(number));
        }
    }

    /// A client makes its next request, waits, or leaves.
    pub(super) fn snapshot_client_acts(&mut self, index: usize, number: u64) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let ticket = running.next_number();
        let Some(client) = running.snapshot_clients.get_mut(&number) else { return };
        let (of, random) = (client.of, &mut self.fault_random);
        let may_ask = client.requests_left > 0 && client.open.len() < DEPTH;
        // A client that waits never gives up, so that a request which is never answered fails the run.
        if (client.requests_left == 0 && client.open.is_empty()) || (may_ask && random.one_in(100)) {
            return self.end_snapshot_client(index, number);
        }
        if let Some(location) = client.location.as_ref().filter(|_| may_ask) {
            let readings = &mut self.observer.of(of.volume).readings;
            let operation = draw(location, readings.is_known(of.snapshot), random);
            client.requests_left -= 1;
            client.open.insert(ticket, operation.clone());
            let may_rot = !self.healed && self.setup.faults.contains(&Kind::Rot);
            if may_rot && matches!(operation, ClientOperation::Status { .. }) && random.one_in(10) {
                self.rot_entry(of.volume);
            }
            self.trace
                .line(self.now, || format!("gateway {index} is asked for {of:?}: {ticket} {operation:?}"));
            self.gateway_event(index, |running, now| {
                assert!(
                    running.first().core.submit_to_snapshot(of, Ticket(ticket), operation, now),
                    "{of:?} is open"
                );
            });
        }
        let wait = self.fault_random.wait(4 * self.setup.request_gap);
        self.arm_gateway_at(index, self.now + wait, Due::SnapshotClient(number));
    }

    fn end_snapshot_client(&mut self, index: usize, number: u64) {
        self.gateway_event(index, |running, now| {
            let Some(client) = running.snapshot_clients.remove(&number) else { return };
            client
                .open
                .keys()
                .for_each(|ticket| running.first().core.withdraw_from_snapshot(Ticket(*ticket), now));
            running.first().core.close_snapshot(client.of, now);
            let is_last = running.snapshot_clients.values().all(|other| other.of != client.of);
            assert!(
                !is_last || running.first().core.snapshot_in_flight_bytes(client.of) == 0,
                "requests are left"
            );
        });
    }

    /// Checks an answer, if it is for a client of a snapshot.
    pub(super) fn answer_snapshot_client(
        &mut self,
        index: usize,
        ticket: Ticket,
        reply: Result<Reply, Failure>,
    ) {
        let Some(running) = self.running_gateway(index) else { return };
        let asked = |client: &mut SnapshotClient| {
            Some((client.of, client.open.remove(&ticket.0)?, client.location.clone()?))
        };
        let Some((of, operation, location)) = running.snapshot_clients.values_mut().find_map(asked) else {
            return;
        };
        let volume = self.managers.volume(of.volume);
        let exists =
            |id| volume.is_some_and(|volume| volume.snapshots.iter().any(|snapshot| snapshot.id == id));
        let has_rotted = self.observer.harm.is_any();
        let result = match (reply, &operation) {
            (Ok(reply), _) => self.observer.of(of.volume).readings.note(&location, &operation, reply),
            (Err(Failure::SnapshotDeleted), _) if !exists(of.snapshot) => {
                quoin_types::mark!("readers.snapshot_deleted");
                Ok(())
            }
            (Err(Failure::NoSnapshot), ClientOperation::Status { about, .. })
                if !about.iter().flatten().all(|id| exists(*id)) =>
            {
                Ok(())
            }
            (Err(Failure::Damaged | Failure::DamagedInReach), _)
                if crate::checker::exempt!("snapshot_unreadable_after_rot", has_rotted) =>
            {
                Ok(())
            }
            (Err(failure), _) => Err(format!("it fails without a reason: {failure:?}")),
        };
        self.fail_if(result.map_err(|problem| format!("{of:?}, {operation:?}: {problem}")));
    }
}

/// A request. A snapshot is first read whole, so that all other answers can be checked.
fn draw(location: &Location, is_known: bool, random: &mut Random) -> ClientOperation {
    let size_bytes = location.size_bytes();
    if !is_known {
        return ClientOperation::Read { offset: 0, length: size_bytes as u32 };
    }
    let unit = random.pick(&[1, BLOCK_BYTES, BLOCK_BYTES]);
    let offset = random.below(size_bytes / unit) * unit;
    if random.one_in(2) {
        let most = random.pick(&[BLOCK_BYTES, EXTENT_BYTES, 3 * EXTENT_BYTES]).min(size_bytes - offset);
        return ClientOperation::Read { offset, length: (random.between(1, most / unit) * unit) as u32 };
    }
    let earlier = location.earlier.iter().map(|earlier| Some(earlier.id));
    let about = earlier.chain([None]).filter(|_| random.permille(700)).collect();
    ClientOperation::Status { offset, length: size_bytes - offset, about }
}
