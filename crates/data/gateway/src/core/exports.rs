//! Serves snapshots to clients, read-only and without an attachment (rule N7). The reader does the work, over the
//! sessions that the volumes use. This translates between its whole blocks and the clients' bytes.

use super::reply::{ClientOperation, Reply, StatusExtent, Ticket};
use super::sources::SourceTicket;
use super::status::Question;
use super::{Core, Output};
use bytes::Bytes;
use quoin_cipher::Cipher;
use quoin_replication::reader::{self, Answer, Located, Location, Request, SnapshotRef};
use quoin_replication::writer::{Failure, Links};
use quoin_types::block::{BlockRun, BlockRuns, BlockState};
use quoin_types::collections::HashMap;
use quoin_types::limits::VOLUME_BYTES_MAX;
use quoin_types::{Moment, NodeId, SnapshotId, mark};

/// Whom a request to the reader is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Asker {
    /// A client of a snapshot. `index` tells the questions of one request apart.
    Client { ticket: Ticket, index: usize },
    /// A volume that has the snapshot as its source.
    Volume(SourceTicket),
}

/// A client's request in flight.
#[derive(Debug)]
struct OpenRequest {
    of: SnapshotRef,
    range: Question,
    cipher: Option<Cipher>,
    /// Its questions about blocks, and the answers so far; empty for a read.
    about: Vec<Option<SnapshotId>>,
    answers: Vec<Option<Vec<StatusExtent>>>,
    memory_bytes: usize,
}

/// The requests of snapshots' clients.
#[derive(Debug, Default)]
pub(super) struct Exports {
    requests: HashMap<Ticket, OpenRequest>,
    in_flight_bytes: HashMap<SnapshotRef, usize>,
    /// For each encrypted snapshot, one for each of its clients.
    ciphers: HashMap<SnapshotRef, Vec<Cipher>>,
}

impl Core {
    /// A client has opened a snapshot, for which the managers have just given this location. If they have
    /// also given a wrapped key, `cipher` must be that key's.
    pub fn open_snapshot(
        &mut self,
        of: SnapshotRef,
        location: Location,
        cipher: Option<Cipher>,
        now: Moment,
    ) {
        if let Some(cipher) = cipher {
            self.exports.ciphers.entry(of).or_default().push(cipher);
        }
        self.reader.open(of, Some(location), now);
        self.collect_reader(now);
    }

    /// That client has left.
    pub fn close_snapshot(&mut self, of: SnapshotRef, now: Moment) {
        if self
            .exports
            .ciphers
            .get_mut(&of)
            .is_some_and(|ciphers| ciphers.pop().is_some() && ciphers.is_empty())
        {
            self.exports.ciphers.remove(&of);
        }
        self.reader.close(of);
        self.collect_reader(now);
    }

    /// The managers have answered an [`Output::Locate`].
    pub fn on_located(&mut self, of: SnapshotRef, located: Located, now: Moment) {
        self.reader.on_located(of, located, now);
        self.collect_reader(now);
    }

    /// Takes a client's request to a snapshot. Returns `false`, and never replies, if the snapshot is not open or the
    /// request would change it.
    pub fn submit_to_snapshot(
        &mut self,
        of: SnapshotRef,
        ticket: Ticket,
        operation: ClientOperation,
        now: Moment,
    ) -> bool {
        let memory_bytes = operation.memory_bytes();
        let mut answer_at_once = |reply| {
            self.outputs.push(Output::Reply(ticket, Ok(reply)));
            true
        };
        let (offset, length, about) = match operation {
            _ if !self.reader.is_open(of) => return false,
            ClientOperation::Flush | ClientOperation::Cache { .. } => return answer_at_once(Reply::Done),
            ClientOperation::Read { length: 0, .. } => return answer_at_once(Reply::Read(Vec::new())),
            ClientOperation::Status { length, about, .. } if length == 0 || about.is_empty() => {
                return answer_at_once(Reply::Status(vec![Vec::new(); about.len()]));
            }
            ClientOperation::Read { offset, length } => (offset, u64::from(length), Vec::new()),
            ClientOperation::Status { offset, length, about } => (offset, length, about),
            ClientOperation::Write { .. }
            | ClientOperation::CompareAndWrite { .. }
            | ClientOperation::Zero { .. }
            | ClientOperation::Trim { .. } => return false,
        };
        // The reader cuts at the segments' borders itself.
        let range = Question::new(offset, length, VOLUME_BYTES_MAX);
        let (offset, length) = (range.offset, range.blocks_bytes);
        let read = about.is_empty().then_some(Request::Read { offset, length });
        let questions = about.iter().map(|since| Request::Status { offset, length, since: *since });
        for (index, request) in read.into_iter().chain(questions).enumerate() {
            self.reader.submit(of, Asker::Client { ticket, index }, request, now);
        }
        let answers = vec![None; about.len()];
        let cipher = self.exports.ciphers.get(&of).and_then(|ciphers| ciphers.first()).cloned();
        self.exports.requests.insert(ticket, OpenRequest { of, range, cipher, about, answers, memory_bytes });
        *self.exports.in_flight_bytes.entry(of).or_default() += memory_bytes;
        self.collect_reader(now);
        true
    }

    /// Takes a request to a snapshot back. Unless it is answered already, the answer is [`Reply::Withdrawn`].
    pub fn withdraw_from_snapshot(&mut self, ticket: Ticket, now: Moment) {
        self.end_request(ticket, Ok(Reply::Withdrawn));
        self.collect_reader(now);
    }

    /// How many bytes the unanswered requests of a snapshot's clients hold.
    pub fn snapshot_in_flight_bytes(&self, of: SnapshotRef) -> usize {
        self.exports.in_flight_bytes.get(&of).copied().unwrap_or(0)
    }

    /// Carries out what the reader needs, and passes on its answers.
    pub(super) fn collect_reader(&mut self, now: Moment) {
        // A volume that is answered may ask for more.
        while let outputs = self.reader.outputs()
            && !outputs.is_empty()
        {
            for output in outputs {
                match output {
                    reader::Output::Connect(node, address) => self.connect_for_reader(node, address),
                    reader::Output::Send(node, message) => self.links.send_data(node, message, now),
                    // Heartbeats notice a broken session. A slow disk is no reason to end one that volumes may need.
                    reader::Output::Disconnect(..) => {}
                    reader::Output::Locate(of) => self.outputs.push(Output::Locate(of)),
                    reader::Output::Done(Asker::Client { ticket, index }, result) => {
                        self.answer_client(ticket, index, result);
                    }
                    reader::Output::Done(Asker::Volume(ticket), result) => {
                        self.answer_volume(ticket, result, now);
                    }
                }
            }
        }
    }

    fn connect_for_reader(&mut self, node: NodeId, address: String) {
        // The view follows every change, but a location may have been on its way for long.
        let viewed = self.view.nodes.iter().find(|(other, _)| *other == node);
        let address = viewed.map_or(address, |(_, address)| address.clone());
        let has_moved = self.links.set_address(node, &address);
        if has_moved {
            // Volumes use the new session at once, and tell other nodes where to pull from.
            mark!("reader.learns_address_first");
            self.volumes.values_mut().for_each(|volume| volume.set_address(node, &address));
        }
        if has_moved || self.links.need(node, &address) {
            self.outputs.push(Output::Connect(node, address));
        }
    }

    fn answer_client(&mut self, ticket: Ticket, index: usize, result: Result<Answer, Failure>) {
        let Some(request) = self.exports.requests.get_mut(&ticket) else { return };
        let reply = match result {
            Ok(Answer::Read(blocks)) => {
                let blocks = self.buffers.decrypt_all(request.cipher.as_ref(), request.range.offset, blocks);
                Ok(Reply::Read(cut(blocks, request.range)))
            }
            Ok(Answer::Status(runs) | Answer::Changes { runs, .. }) => {
                let runs = if request.about[index].is_some() { changed_or_not(&runs) } else { runs };
                request.answers[index] = Some(request.range.extents(&runs));
                if request.answers.contains(&None) {
                    return;
                }
                Ok(Reply::Status(request.answers.iter_mut().filter_map(Option::take).collect()))
            }
            Err(failure) => Err(failure),
        };
        self.end_request(ticket, reply);
    }

    fn end_request(&mut self, ticket: Ticket, reply: Result<Reply, Failure>) {
        let Exports { requests, in_flight_bytes, .. } = &mut self.exports;
        let Some(OpenRequest { of, memory_bytes, .. }) = requests.remove(&ticket) else { return };
        let left = in_flight_bytes.remove(&of).map_or(0, |bytes| bytes - memory_bytes);
        in_flight_bytes.extend((left > 0).then_some((of, left)));
        if matches!(reply, Ok(Reply::Withdrawn) | Err(_)) {
            self.reader
                .withdraw(|asker| matches!(asker, Asker::Client { ticket: own, .. } if *own == ticket));
        }
        self.outputs.push(Output::Reply(ticket, reply));
    }
}

/// The requested bytes within whole blocks.
fn cut(blocks: Vec<Bytes>, range: Question) -> Vec<Bytes> {
    let (mut skip, mut left) = (range.skip as usize, range.length as usize);
    let cut = |piece: Bytes| {
        let piece = piece.slice(skip..piece.len().min(skip + left));
        (skip, left) = (0, left - piece.len());
        piece
    };
    blocks.into_iter().map(cut).collect()
}

/// Clients that ask for changes are not told what the changed blocks contain.
fn changed_or_not(runs: &[BlockRun]) -> Vec<BlockRun> {
    let mut merged = BlockRuns::default();
    for run in runs {
        merged.push(
            run.blocks,
            if run.state == BlockState::Unchanged { run.state } else { BlockState::Changed },
        );
    }
    merged.into_vec()
}
