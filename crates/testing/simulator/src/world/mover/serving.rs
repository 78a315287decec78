//! A mover's sessions with gateways, in which it serves the backups that are being restored (rule F8).

use super::reading::{Opener, Snapshot};
use crate::world::World;
use crate::world::frames::{Inbox, brief, frame};
use crate::world::network::{CALLED, ConnId};
use bytes::Bytes;
use prost::Message as _;
use quoin_api::v1;
use quoin_backup::{Repository, Task};
use quoin_mover::{Grants, Mark, MarkError, Reply, Repositories, Surroundings};
use quoin_replication::reader::{Answer, Request, SnapshotRef};
use quoin_replication::writer::Failure;
use quoin_types::block::BlockRun;
use quoin_types::{ClusterId, SnapshotId, VolumeId, mark};
use quoin_wire::Message;
use std::ops::Range;

/// What the server needs of its process.
pub(super) struct Host {
    pub(super) repositories: Repositories,
    pub(super) opener: Opener,
}

impl Surroundings for Host {
    type Mark = Snapshot;

    fn repository(&self, id: &[u8]) -> Option<Repository> {
        self.repositories.find_for_restores(id)
    }

    async fn open_mark(
        &self,
        cluster: ClusterId,
        volume: VolumeId,
        mark: SnapshotId,
    ) -> Result<Snapshot, String> {
        self.opener.open(cluster, SnapshotRef { volume, snapshot: mark }).await
    }
}

async fn ask(mark: &mut Snapshot, request: Request) -> Result<Answer, MarkError> {
    mark.submit(request);
    mark.next().await.1.map_err(|failure| match failure {
        Failure::Damaged | Failure::DamagedInReach => MarkError::Damaged,
        failure => MarkError::Unavailable(format!("{failure:?}")),
    })
}

impl Mark for Snapshot {
    fn inherits(&self) -> bool {
        let inherits = self.location.levels.len() > 1;
        if inherits {
            mark!("restores.mark_inherits");
        }
        inherits
    }

    async fn status(&mut self, Range { start, end }: Range<u64>) -> Result<Vec<BlockRun>, MarkError> {
        match ask(self, Request::Status { offset: start, length: end - start, since: None }).await? {
            Answer::Status(runs) => Ok(runs),
            _ => unreachable!("that was not asked"),
        }
    }

    async fn read(&mut self, Range { start, end }: Range<u64>) -> Result<Vec<Bytes>, MarkError> {
        mark!("restores.mark_is_compared");
        match ask(self, Request::Read { offset: start, length: end - start }).await? {
            Answer::Read(data) => Ok(data),
            _ => unreachable!("that was not asked"),
        }
    }
}

#[derive(Default)]
pub(super) struct Session {
    inbox: Inbox,
    /// Known once it has been greeted.
    cluster: Option<ClusterId>,
    grants: Grants,
    answers: Vec<Task<'static, Option<Reply>>>,
}

/// G1: repeats a request with a grant for nothing, and with one for another restore. Returns the one that works.
fn intrude(message: &Message) -> Option<v1::Grant> {
    let other = message.snapshot_read()?.0 ^ 1;
    let wrong = [Vec::new(), vec![other]].map(|snapshots| v1::Grant { snapshots, ..Default::default() });
    wrong.into_iter().find(|grant| {
        let mut grants = Grants::default();
        grants.on_grant(grant);
        grants.refusal(message, true).is_none()
    })
}

impl World {
    pub(super) fn take_from_gateway(&mut self, index: usize, conn: ConnId, bytes: &Bytes) {
        let is_secure = self.setup.is_secure;
        let Some(running) = self.running_mover(index) else { return };
        let session = running.sessions.entry(conn).or_default();
        let mut replies = Vec::new();
        let messages = match session.inbox.take(bytes) {
            Ok(messages) => messages,
            Err(error) => return self.fail(format!("mover {index} received an invalid frame: {error}")),
        };
        for message in messages {
            match (session.cluster, message) {
                (Some(_), Message::Grant(signed)) => {
                    session.grants.on_grant(&v1::Grant::decode(signed).expect("the world has encoded it"));
                }
                (Some(cluster), message) => {
                    if is_secure && let Some(grant) = intrude(&message) {
                        return self.fail(format!("at mover {index}, {grant:?} allows {message:?}"));
                    }
                    // A reader may still ask for a restore that it has just let go of.
                    if let Some((_, refusal)) = session.grants.refusal(&message, is_secure) {
                        replies.push(refusal);
                        continue;
                    }
                    let server = running.server.clone();
                    session.answers.push(Task::new(async move { server.answer(cluster, message).await }));
                }
                (None, Message::Hello(hello)) => {
                    session.cluster = Some(hello.cluster);
                    replies.extend(quoin_mover::greet(&hello).map(Message::HelloReply));
                }
                (None, message) => return self.fail(format!("mover {index} is greeted with {message:?}")),
            }
        }
        for reply in &replies {
            self.send_on(conn, CALLED, frame(reply));
        }
        self.advance_mover(index);
    }

    /// Lets the server go on, and sends its replies. Returns whether there were any.
    pub(super) fn advance_sessions(&mut self, index: usize) -> bool {
        let mut replies = Vec::new();
        for (conn, session) in self.running_mover(index).into_iter().flat_map(|running| &mut running.sessions)
        {
            session
                .answers
                .retain_mut(|task| task.poll().map(|reply| replies.push((*conn, reply))).is_none());
        }
        for (conn, reply) in &replies {
            let Some(Reply { message, .. }) = reply else {
                self.fail(format!("mover {index} does not understand a gateway"));
                continue;
            };
            self.trace.line(self.now, || format!("mover {index} replies on {conn}: {}", brief(message)));
            self.send_on(*conn, CALLED, frame(message));
        }
        !replies.is_empty()
    }
}
