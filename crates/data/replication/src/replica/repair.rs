//! Repairs a damaged extent on a replica that keeps taking writes (rule R3).
//!
//! Unlike in a resync, the replica stays complete all the time. So the extent must be stored exactly as it is at the
//! replica's own position: not older, and not newer, because a takeover might undo newer writes.
//! `docs/internals/replication-disk.md` has the full argument.

use super::resync::{PullError, PulledExtent, data_matches};
use quoin_types::extent::ExtentInfo;
use quoin_types::{BLOCK_BYTES, BLOCKS_PER_EXTENT, Epoch, Seq};
use quoin_wire::{Fetch, FetchReply, FetchedExtent, Message, PullHeader, Repair};

/// One repair, from the gateway's order to its end.
#[derive(Clone, Debug)]
pub struct Repairer {
    order: Repair,
    /// The last epoch in the replica's history, which must be the peer's last epoch, too.
    last_epoch: Epoch,
    /// The blocks that the replica lacks, one bit each.
    lacking: u16,
    /// Blocks, one bit each, that live writes have brought since the peer was asked. They may be newer than its answer.
    live: u16,
    is_requested: bool,
    fetched: Option<FetchedExtent>,
}

/// What to do with a repair.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Wait: the peer has not answered, or its extent contains a write that is still in flight to this replica.
    NotYet,
    /// Store this extent.
    Store(PulledExtent),
    /// End it: live writes have replaced all damaged blocks.
    Overwritten,
    /// Distrust the peer: its extent cannot be what the replica had.
    Differs,
    /// Ask another peer: this one lacks the same blocks.
    Lacks,
}

impl Repairer {
    /// Begins the repair of the `lacking` blocks.
    pub fn new(order: Repair, last_epoch: Epoch, lacking: u16) -> Self {
        Self { order, last_epoch, lacking, live: 0, is_requested: false, fetched: None }
    }

    /// The gateway's order.
    pub fn order(&self) -> &Repair {
        &self.order
    }

    /// Whether the peer must be asked, or asked again.
    pub fn must_ask(&self) -> bool {
        !self.is_requested && self.fetched.is_none()
    }

    /// The request to the peer. It must have everything that the replica has, which is at `position`.
    pub fn request(&mut self, position: Seq) -> Message {
        (self.live, self.fetched, self.is_requested) = (0, None, true);
        Message::Fetch(Fetch {
            header: PullHeader {
                replica: self.order.source.replica,
                epoch: self.order.epoch,
                last_epoch: self.last_epoch,
                allow_mixed: false,
                after: position,
            },
            extent: self.order.extent,
            view: self.order.snapshot,
        })
    }

    /// Takes the peer's answer.
    ///
    /// # Errors
    /// The answer is of no use. After [`quoin_wire::Refusal::Behind`], ask the same peer again later, otherwise another
    /// one.
    pub fn on_fetch(&mut self, reply: FetchReply) -> Result<(), PullError> {
        if reply.extent != self.order.extent || !std::mem::take(&mut self.is_requested) {
            return Err(PullError::Unexpected);
        }
        let fetched = reply.result.map_err(PullError::Refused)?;
        if !data_matches(&fetched) {
            return Err(PullError::Checksum(reply.extent));
        }
        self.fetched = Some(fetched);
        Ok(())
    }

    /// The extent from a verdict is being stored. The peer is not asked again, and there is no further verdict.
    pub fn taken(&mut self) {
        (self.fetched, self.is_requested) = (None, true);
    }

    /// Notes that a live write or zero was appended. It changes no snapshot.
    pub fn wrote_live(&mut self, offset: u64, length: u64) {
        if self.order.snapshot.is_some() {
            return;
        }
        let first = u64::from(self.order.extent.first_block().0);
        let within = |byte: u64| (byte / BLOCK_BYTES).saturating_sub(first).min(u64::from(BLOCKS_PER_EXTENT));
        let (start, end) = (within(offset), within(offset.saturating_add(length)));
        self.live |= (((1_u32 << end) - 1) & !((1_u32 << start) - 1)) as u16;
    }

    /// Decides what to do. The replica is at `position`, and `own` is its entry, unless that is damaged.
    pub fn verdict(&self, position: Seq, own: Option<ExtentInfo>) -> Verdict {
        let Some(fetched) = &self.fetched else { return Verdict::NotYet };
        if self.lacking & !self.live == 0 {
            return Verdict::Overwritten;
        }
        if self.lacking & !self.live & !fetched.loss.blocks == 0 {
            return Verdict::Lacks;
        }
        // R3: a takeover could undo a write beyond the replica's position on all replicas but this one.
        if fetched.version > position {
            return Verdict::NotYet;
        }
        let own = own.filter(|own| own.known_version().is_some());
        let agrees = match own {
            // A write would have given the extent a version.
            None => self.live == 0,
            Some(own) if own.contradictions(&fetched.info()) & !self.live != 0 => false,
            Some(own) if self.live == 0 => fetched.version == own.version,
            Some(own) => fetched.version <= own.version,
        };
        if !agrees {
            return Verdict::Differs;
        }
        quoin_types::mark!("repair.extent_stored");
        if fetched.loss.is_some() {
            quoin_types::mark!("repair.from_a_damaged_peer");
        }
        // L3: what the peer has lost may be intact here.
        let keep_blocks = self.live | own.map_or(0, |_| fetched.loss.blocks);
        Verdict::Store(PulledExtent::new(self.order.extent, fetched.clone(), keep_blocks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quoin_types::extent::Loss;
    use quoin_types::{EXTENT_BYTES, ExtentIndex, NodeId, ReplicaId};
    use quoin_wire::{Refusal, Source};

    const EXTENT: ExtentIndex = ExtentIndex(3);
    const START: u64 = 3 * EXTENT_BYTES;

    fn repairer(version: Option<u64>) -> Repairer {
        let source = Source { node: NodeId(2), address: String::new(), replica: ReplicaId(2) };
        let (replica, epoch, version) = (ReplicaId(1), Epoch(4), version.map(Seq));
        let mut repairer = Repairer::new(
            Repair { replica, epoch, extent: EXTENT, version, source, snapshot: None },
            epoch,
            u16::MAX,
        );
        repairer.request(Seq(10));
        repairer
    }

    fn answer(version: u64) -> FetchReply {
        let fetched = FetchedExtent {
            position: Seq(20),
            version: Seq(version),
            zero_mask: u16::MAX,
            checksums: [0; 16],
            loss: Loss::NONE,
            data: Bytes::new(),
        };
        FetchReply { replica: ReplicaId(2), extent: EXTENT, result: Ok(fetched) }
    }

    fn own(version: u64) -> Option<ExtentInfo> {
        answer(version).result.ok().map(|fetched| fetched.info())
    }

    fn kept(verdict: Verdict) -> u16 {
        match verdict {
            Verdict::Store(extent) => extent.keep_blocks,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn r3_the_peer_is_requested_at_the_replica_s_own_position() {
        let Message::Fetch(fetch) = repairer(Some(7)).request(Seq(12)) else { panic!() };
        assert_eq!((fetch.header.after, fetch.extent, fetch.header.allow_mixed), (Seq(12), EXTENT, false));
    }

    #[test]
    fn r3_nothing_newer_than_the_replica_s_position_is_stored() {
        let mut repair = repairer(None);
        assert_eq!(repair.verdict(Seq(10), None), Verdict::NotYet);
        repair.on_fetch(answer(11)).unwrap();
        assert_eq!(repair.verdict(Seq(10), None), Verdict::NotYet);
        let mut repair = repairer(Some(9));
        repair.on_fetch(answer(11)).unwrap();
        assert_eq!(repair.verdict(Seq(10), own(9)), Verdict::NotYet);
        // The write has arrived here, too: its blocks are kept, and the rest comes from the peer.
        repair.wrote_live(START + 4096, 8192);
        assert_eq!(kept(repair.verdict(Seq(11), own(11))), 0b110);
    }

    #[test]
    fn r3_live_writes_since_the_request_are_kept() {
        let mut repair = repairer(Some(9));
        repair.wrote_live(START - 4096, 8192);
        repair.wrote_live(START + 15 * 4096, 1 << 20);
        repair.wrote_live(0, START);
        repair.wrote_live(START + EXTENT_BYTES, 4096);
        repair.on_fetch(answer(9)).unwrap();
        assert_eq!(kept(repair.verdict(Seq(12), own(12))), 0b1000_0000_0000_0001);
        repair.wrote_live(START, EXTENT_BYTES);
        assert_eq!(repair.verdict(Seq(13), own(13)), Verdict::Overwritten);
        repair.request(Seq(13));
        repair.on_fetch(answer(13)).unwrap();
        assert_eq!(kept(repair.verdict(Seq(13), own(13))), 0);
    }

    #[test]
    fn r3_another_version_than_the_replica_s_own_is_not_stored() {
        let mut repair = repairer(Some(9));
        repair.on_fetch(answer(8)).unwrap();
        assert_eq!(repair.verdict(Seq(10), own(9)), Verdict::Differs);
        let mut repair = repairer(None);
        repair.on_fetch(answer(8)).unwrap();
        assert_eq!(kept(repair.verdict(Seq(10), None)), 0);
    }

    #[test]
    fn l3_a_damaged_peer_supplies_only_what_it_has() {
        let verdict = |lacking, theirs_lost: u16| {
            let mut repair = Repairer { lacking, ..repairer(Some(9)) };
            let mut reply = answer(9);
            reply.result = reply.result.map(|it| FetchedExtent {
                zero_mask: !theirs_lost,
                loss: Loss::of(theirs_lost),
                ..it
            });
            repair.on_fetch(reply).unwrap();
            repair.verdict(Seq(10), own(9))
        };
        assert_eq!(kept(verdict(0b011, 0b110)), 0b110);
        assert_eq!(verdict(0b010, 0b110), Verdict::Lacks);
    }

    #[test]
    fn r3_an_extent_with_other_checksums_is_not_stored() {
        let mut repair = repairer(Some(9));
        repair.on_fetch(answer(9)).unwrap();
        let own = own(9).map(|own| ExtentInfo { zero_mask: !1, checksums: [7; 16], ..own });
        assert_eq!(repair.verdict(Seq(10), own), Verdict::Differs);
    }

    #[test]
    fn a_useless_answer_is_an_error() {
        let mut repair = repairer(Some(9));
        let refused = FetchReply { result: Err(Refusal::Disk), ..answer(9) };
        assert_eq!(repair.on_fetch(refused), Err(PullError::Refused(Refusal::Disk)));
        assert!(repair.must_ask());
        repair.request(Seq(10));
        let other = FetchReply { extent: ExtentIndex(4), ..answer(9) };
        assert_eq!(repair.on_fetch(other), Err(PullError::Unexpected));
        repair.request(Seq(10));
        let mut damaged = answer(9);
        damaged.result = damaged.result.map(|fetched| FetchedExtent {
            zero_mask: u16::MAX - 1,
            data: vec![1; 4096].into(),
            ..fetched
        });
        assert_eq!(repair.on_fetch(damaged), Err(PullError::Checksum(EXTENT)));
        repair.request(Seq(10));
        repair.on_fetch(answer(9)).unwrap();
        assert_eq!(repair.on_fetch(answer(9)), Err(PullError::Unexpected));
    }
}
