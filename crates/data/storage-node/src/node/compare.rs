//! Answers a gateway that compares the replicas, and takes its word that an extent is wrong (rules V1, V2).

use super::damage::Site;
use super::reads::PendingPlan;
use super::snapshots::view;
use super::{Fatal, Node, Output, ReadJob, refusal_or_fatal};
use quoin_replication::replica::Replica;
use quoin_store::{Error, ScrubJob, View};
use quoin_types::extent::mix;
use quoin_types::{ExtentIndex, ReplicaId, SessionId, Version};
use quoin_wire::{Compare, CompareReply, Compared, Digest, Distrust, Message, Question, Refusal};

impl Node {
    pub(super) fn on_compare(&mut self, session: SessionId, asked: &Compare) -> Result<(), Fatal> {
        if asked.confirms {
            return self.on_found_equal(session, asked);
        }
        let allowed = self.may_compare_at(session, asked);
        if allowed.is_ok() && (asked.view, asked.first) == (None, ExtentIndex::ZERO) {
            self.replicas.entry(asked.replica).and_modify(Replica::comparison_begins);
        }
        let result = match allowed.map(|()| self.compare(asked)) {
            Ok(Ok((compared, None))) => Ok(compared),
            Ok(Ok((compared, Some(job)))) => {
                let plan = PendingPlan::Verify(*asked, compared, Box::new(job));
                self.outputs.push(Output::Read(ReadJob::new(session, plan)));
                return Ok(());
            }
            Ok(Err(error)) => Err(refusal_or_fatal(error)?),
            Err(refusal) => Err(refusal),
        };
        self.reply_to_compare(session, asked, result);
        Ok(())
    }

    fn on_found_equal(&mut self, session: SessionId, notice: &Compare) -> Result<(), Fatal> {
        let replica = self.replicas.get_mut(&notice.replica);
        let replica = replica.filter(|replica| replica.check_promise(session, notice.epoch).is_ok());
        let Some(persist) = replica.and_then(Replica::was_found_equal) else { return Ok(()) };
        quoin_types::mark!("compare.copy_is_a_witness_again");
        self.persist(notice.replica, &persist).map(drop)
    }

    /// The data of the extents has been checked.
    pub(super) fn finish_verify(
        &mut self,
        session: SessionId,
        asked: &Compare,
        compared: Compared,
        job: ScrubJob,
    ) -> Result<(), Fatal> {
        let report = self.engine.finish_scrub(job);
        self.engine.ensure_healthy()?;
        let damaged =
            report.damaged.iter().filter(|it| self.is_within_volume(it.replica, it.byte_offset())).count()
                as u32;
        self.list_scrubbed(report.damaged);
        self.reply_to_compare(session, asked, Ok(Compared { damaged, ..compared }));
        Ok(())
    }

    pub(super) fn on_distrust(&mut self, session: SessionId, order: &Distrust) -> Result<(), Fatal> {
        let (id, view, extent) = (order.replica, view(order.view), order.extent);
        let replica = self.replicas.get(&id).filter(|replica| replica.counts());
        let may_order = replica.is_some_and(|replica| replica.check_promise(session, order.epoch).is_ok());
        // A later write may be on too few other replicas to do without this one.
        if !may_order || !self.digest(id, view, extent).is_ok_and(|digest| digest == order.digest) {
            return Ok(());
        }
        match self.engine.distrust(id, view, extent) {
            Ok(_) => {
                self.errors.damaged(Site { replica: id, snapshot: order.view, extent });
                tracing::error!(replica = %id, %extent, snapshot = order.view.map(|id| id.0),
                    "an extent differs from the other copies, so this disk has probably dropped a write");
            }
            Err(error) => _ = refusal_or_fatal(error)?,
        }
        Ok(())
    }

    /// V1: only a complete replica answers, and only at the point that all others answer for.
    fn may_compare_at(&self, session: SessionId, asked: &Compare) -> Result<(), Refusal> {
        let replica = self.replicas.get(&asked.replica).ok_or(Refusal::UnknownReplica)?;
        replica.check_promise(session, asked.epoch)?;
        if replica.counts() && replica.position() == asked.at { Ok(()) } else { Err(Refusal::Behind) }
    }

    /// The answer from the maps, and the job that checks the data if that is wanted.
    fn compare(&self, asked: &Compare) -> Result<(Compared, Option<ScrubJob>), Error> {
        let (id, view, extents) = (asked.replica, view(asked.view), asked.extents());
        let digests = extents.clone().map(|extent| self.digest(id, view, ExtentIndex(extent)));
        let mut digests = digests.collect::<Result<Vec<_>, _>>()?;
        if asked.question != Question::Extents {
            let content = digests.iter().fold(0, |all, digest| mix(all, digest.content));
            digests = vec![Digest { version: Some(Version::ZERO), content }];
        }
        let next =
            self.engine.next_own_extent(id, view, ExtentIndex(extents.end))?.unwrap_or(ExtentIndex(u32::MAX));
        let checks_data = asked.question == Question::SummaryAndData;
        let job = checks_data.then(|| self.engine.start_scrub_of(id, view, extents)).transpose()?;
        let is_independent = self.replicas.get(&id).is_some_and(|replica| replica.meta().is_independent);
        Ok((Compared { digests, next, damaged: 0, is_independent }, job))
    }

    fn digest(&self, id: ReplicaId, view: View, extent: ExtentIndex) -> Result<Digest, Error> {
        let known =
            self.engine.extent_info(id, view, extent)?.and_then(|info| Some((info.version, info.digest()?)));
        Ok(Digest {
            version: known.map(|(version, _)| version),
            content: known.map_or(u64::MAX, |(_, content)| content),
        })
    }

    fn reply_to_compare(&mut self, session: SessionId, asked: &Compare, result: Result<Compared, Refusal>) {
        self.send(
            session,
            Message::CompareReply(CompareReply { id: asked.id, replica: asked.replica, result }),
        );
    }
}
