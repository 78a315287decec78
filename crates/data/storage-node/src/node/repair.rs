//! Repair: fetches a damaged extent from the peer that the gateway has named (rule R3).

use super::damage::Site;
use super::pull::{Pull, PullId, Work};
use super::reads::PendingPlan;
use super::snapshots::view;
use super::{Fatal, Node, Output, ReadJob, refusal_or_fatal};
use quoin_replication::replica::{PullError, Repairer, Replica, Verdict};
use quoin_store::{Error, ExtentContent, ExtentOutcome, ExtentPlan};
use quoin_types::extent::Loss;
use quoin_types::{Moment, SessionId};
use quoin_wire::{FetchReply, Refusal, Repair};
use std::time::Duration;

/// How long a peer may take to deliver an extent.
const REPAIR_MAX: Duration = Duration::from_secs(5);
/// How long to wait before asking a peer again that was behind.
const ASK_AGAIN: Duration = Duration::from_millis(5);

impl Node {
    pub(super) fn on_repair(&mut self, session: SessionId, order: Repair, now: Moment) {
        let (id, site) = (order.replica, Site::of(&order));
        let Some(replica) = self.replicas.get(&id) else { return };
        // The resync of an incomplete replica repairs it (rule S2). An extent that is not listed is already repaired.
        if replica.check_promise(session, order.epoch).is_err()
            || !replica.counts()
            || self.pulls.is_pulling(id)
        {
            return;
        }
        let Some(lacking) = self.damages.blocks_of(site) else { return };
        let last_epoch = replica.state().epoch;
        self.damages.answered(id);
        // R3: the order is only for the version that it names. Another one may be undamaged.
        if self.own_version(site) != Ok(order.version) || lacking == 0 {
            return self.damages.inspect_again(site);
        }
        let source = order.source.clone();
        let work = Work::Repair(Box::new(Repairer::new(order, last_epoch, lacking)));
        let pull = self.pulls.insert(Pull {
            replica: id,
            session,
            connected: false,
            resume_at: now,
            told_at: now,
            work,
        });
        self.outputs.push(Output::ConnectPeer(pull, source));
    }

    /// Asks the peer, waits for it, or stores what it sent.
    pub(super) fn drive_repair(&mut self, id: PullId, now: Moment) -> Result<(), Fatal> {
        let Some(pull) = self.pulls.get_mut(id) else { return Ok(()) };
        let Work::Repair(repairer) = &mut pull.work else { return Ok(()) };
        if now.since(pull.told_at) >= REPAIR_MAX {
            self.fail_pull(id, Refusal::Behind);
            return Ok(());
        }
        if repairer.must_ask() && pull.connected && now >= pull.resume_at {
            let position = self.replicas.get(&pull.replica).map(|replica| replica.position());
            let request = repairer.request(position.unwrap_or_default());
            self.outputs.push(Output::SendPeer(id, request));
        }
        self.finish_repair(id)
    }

    pub(super) fn on_repair_fetched(
        &mut self,
        id: PullId,
        reply: FetchReply,
        now: Moment,
    ) -> Result<(), Fatal> {
        let Some(pull) = self.pulls.get_mut(id) else { return Ok(()) };
        let Work::Repair(repairer) = &mut pull.work else { return Ok(()) };
        match repairer.on_fetch(reply) {
            Ok(()) => self.finish_repair(id),
            Err(PullError::Refused(Refusal::Behind)) => {
                pull.resume_at = now + ASK_AGAIN;
                Ok(())
            }
            Err(error) => {
                let order = repairer.order();
                tracing::warn!(replica = %order.replica, extent = %order.extent, source = %order.source.address,
                    %error, "a peer could not deliver a damaged extent");
                self.fail_pull(id, Refusal::Disk);
                Ok(())
            }
        }
    }

    /// Stores the extent as soon as that is allowed.
    pub(super) fn finish_repair(&mut self, id: PullId) -> Result<(), Fatal> {
        let Some(pull) = self.pulls.get_mut(id) else { return Ok(()) };
        let Work::Repair(repairer) = &pull.work else { return Ok(()) };
        let (replica, order) = (pull.replica, repairer.order().clone());
        let site = Site::of(&order);
        let position = self.replicas.get(&replica).map(|state| state.position()).unwrap_or_default();
        let verdict = match self.own_info(site) {
            Ok(own) => self.pulls.verdict(id, position, own),
            Err(_) => Verdict::Overwritten,
        };
        // V3: without its entry, it has no checksums to hold the peer's blocks against.
        if matches!(verdict, Verdict::Store(_))
            && order.version.is_none()
            && let Some(persist) = self.replicas.get_mut(&replica).and_then(Replica::copies_from_peer)
        {
            self.persist(replica, &persist)?;
        }
        match verdict {
            Verdict::NotYet => Ok(()),
            Verdict::Overwritten => {
                self.end_pull(id);
                self.damages.inspect_again(site);
                Ok(())
            }
            Verdict::Differs => {
                tracing::error!(%replica, extent = %order.extent, source = %order.source.address,
                    "a peer has a different version of a damaged extent, which is not used");
                self.fail_pull(id, Refusal::WrongState);
                Ok(())
            }
            Verdict::Lacks => {
                self.fail_pull(id, Refusal::PeerDamaged);
                Ok(())
            }
            Verdict::Store(pulled) if site.snapshot.is_none() => {
                let loss = pulled.loss;
                let stored = self.store(replica, pulled, None);
                self.repair_ended(id, stored.map(|()| loss))
            }
            Verdict::Store(pulled) => {
                let theirs = ExtentContent::new(pulled.extent, pulled.info(), pulled.data);
                if pulled.keep_blocks == 0 {
                    return self.mend_snapshot(id, &theirs);
                }
                // The entry of a snapshot is replaced as a whole, so the blocks to keep must be read first.
                if let Some(Pull { work: Work::Repair(repairer), .. }) = self.pulls.get_mut(id) {
                    repairer.taken();
                }
                match self.engine.read_extent(replica, view(site.snapshot), site.extent) {
                    Ok(plan) => self.start_merge(id, Box::new(theirs), plan),
                    Err(error) => self.repair_ended(id, Err(error)),
                }
            }
        }
    }

    fn start_merge(&mut self, id: PullId, theirs: Box<ExtentContent>, plan: ExtentPlan) -> Result<(), Fatal> {
        self.start_read(ReadJob::new(ReadJob::NO_SESSION, PendingPlan::Merge(id, theirs, plan)))
    }

    /// The replica's own blocks of a snapshot's extent have been read.
    pub(super) fn finish_merge(
        &mut self,
        id: PullId,
        theirs: Box<ExtentContent>,
        plan: ExtentPlan,
    ) -> Result<(), Fatal> {
        match self.engine.finish_extent(plan) {
            Ok(ExtentOutcome::Data(own) | ExtentOutcome::Damaged { rest: own, .. }) => {
                self.mend_snapshot(id, &theirs.completed_from(&own))
            }
            Ok(ExtentOutcome::Retry(plan)) => self.start_merge(id, theirs, plan),
            Err(Error::Io { .. }) => {
                self.fail_pull(id, Refusal::Disk);
                Ok(())
            }
            Err(error) => self.repair_ended(id, Err(error)),
        }
    }

    fn mend_snapshot(&mut self, id: PullId, content: &ExtentContent) -> Result<(), Fatal> {
        let Some(Pull { work: Work::Repair(repairer), .. }) = self.pulls.get(id) else { return Ok(()) };
        let site = Site::of(repairer.order());
        let Some(snapshot) = site.snapshot else { return Ok(()) };
        let stored = self.engine.repair_snapshot(site.replica, snapshot, content);
        if stored.is_ok() {
            self.counters.pulled_bytes += content.data.len() as u64;
            self.mended(site, content.loss);
        }
        self.repair_ended(id, stored.map(|_| content.loss))
    }

    /// An extent has been replaced by a peer's, except for what that has lost.
    pub(super) fn mended(&mut self, site: Site, loss: Loss) {
        if loss.is_some() {
            self.damages.inspect_again(site);
        } else {
            self.counters.repaired += u64::from(self.damages.mark_whole(site));
        }
    }

    /// Ends a repair that has tried to store what the peer had.
    fn repair_ended(&mut self, id: PullId, stored: Result<Loss, Error>) -> Result<(), Fatal> {
        let Some(Pull { work: Work::Repair(repairer), .. }) = self.pulls.get(id) else { return Ok(()) };
        let order = repairer.order();
        let site = Site::of(order);
        match stored {
            Ok(loss) => {
                let what = if loss.is_some() {
                    "some blocks of a damaged extent were repaired"
                } else {
                    "a damaged extent was repaired"
                };
                tracing::warn!(replica = %site.replica, extent = %site.extent, source = %order.source.address,
                    snapshot = site.snapshot.map(|id| id.0), "{what}");
                self.end_pull(id);
            }
            // The snapshot shares the extent with the present state, which has to be repaired instead.
            Err(Error::Superseded { .. }) => {
                self.end_pull(id);
                self.damages.mark_whole(site);
                self.suspect(Site::live(site.replica, site.extent));
            }
            Err(error) => {
                let refusal = refusal_or_fatal(error)?;
                self.fail_pull(id, refusal);
            }
        }
        Ok(())
    }
}
