//! How requests are processed: a decision for each step, which depends only on its arguments.
//!
//! A decision is made from the request, the [`Point`] that it has reached and what the leader knows then. It says what
//! must happen next; the caller does that and comes back. So a decision never waits, and is the same in a server and in
//! a simulator.

use super::request::{Current, Refused, Reply, Request};
use super::{
    amendments, changes, gateways, iscsi, managers, node_care, nodes, quotas, salvage, snapshots, volumes,
};
use crate::circle::Circle;
use crate::live::Live;
use crate::raft::{Consensus, MemberChange};
use crate::view::View;
use quoin_cluster::{Command, Outcome, Refusal, RequestId, State};
use quoin_types::{Moment, NodeId, SnapshotId, VolumeId};
use std::time::Duration;

/// How far a request has come.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Point {
    /// It has just arrived.
    Begun,
    /// Everything that was committed when it asked to read is applied here.
    Current,
    /// What it waits for may have happened, or its time is up.
    Look(Until),
    /// Its command was carried out or refused.
    Applied(Result<Outcome, Refusal>),
}

/// What must happen next.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Step {
    /// Answer the request.
    Answer(Reply),
    /// Continue when this member is [`Point::Current`].
    Read,
    /// Propose this under the request's id, and continue when it is [`Point::Applied`].
    Propose(Command),
    /// Like [`Step::Propose`], but under a new id, because the request needs several commands.
    ProposeAlso(Command),
    /// Propose a change of the members, and continue when it is [`Point::Applied`].
    Change(MemberChange),
    /// Make sure that a majority of the members knows who they are, and continue with [`Until::Settled`].
    Settle,
    /// Hand over leadership; the next leader does the rest.
    Resign,
    /// The same, to this member.
    ResignTo(u64),
    /// Look again when something has happened.
    Wait(Until),
    /// Tell the caller to try again.
    TryAgain,
}

/// What a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Until {
    /// Enough is known to decide.
    Decidable,
    /// A volume's gateway has reported after this moment.
    Reported(Moment),
    /// A volume's replicas exist.
    Made(VolumeId),
    /// A volume has grown.
    Grown(VolumeId),
    /// A snapshot is ready.
    Taken(SnapshotId),
    /// A withdrawn publication has ended.
    Fenced,
    /// A majority of the members knows who they are.
    Settled,
    /// The state says that this start of a node is over.
    Gone(NodeId, u64),
}

/// What a decision is made from.
pub(super) struct Context<'a> {
    /// This member's id in raft.
    pub(super) id: u64,
    /// The request's own id.
    pub(super) request: RequestId,
    pub(super) state: &'a State,
    pub(super) live: &'a mut Live,
    pub(super) consensus: &'a Consensus,
    pub(super) circle: &'a Circle,
    pub(super) now: Moment,
    /// How much time the request has left.
    pub(super) left: Duration,
    /// Set if the leader's own work should be done at once.
    pub(super) hurry: bool,
    /// Set to an address to find out who is there.
    pub(super) check_address: Option<String>,
}

impl Context<'_> {
    /// Whether the request has more time left than this.
    pub(super) fn has_time_for(&self, wait: Duration) -> bool {
        self.left > wait
    }

    /// A request that was carried out before continues from there, even if it would be refused by now.
    pub(super) fn unless_repeated(&self, point: Point) -> Point {
        self.state.answer_to(self.request).map_or(point, |outcome| Point::Applied(Ok(outcome)))
    }

    pub(super) fn view(&self) -> View<'_> {
        View { state: self.state, live: self.live, now: self.now }
    }
}

/// Decides the next step of a request.
pub(super) fn step(request: &Request, point: Point, cx: &mut Context<'_>) -> Result<Step, Refused> {
    match request {
        Request::RegisterNode(asked) => nodes::register(asked, point, cx),
        Request::NodeHeartbeat(asked) => nodes::heartbeat(asked, &point, cx),
        Request::RemoveNode(asked) => node_care::remove(asked, point, cx),
        Request::SetNodeMode(asked) => node_care::set_mode(asked, point, cx),
        Request::LabelNode(asked) => node_care::label(asked, point, cx),
        Request::AnnounceMaintenance(asked) => node_care::announce_maintenance(asked, point, cx),
        Request::ReportReplicas(asked) => nodes::report_replicas(asked, point, cx),
        Request::Attach(asked) => gateways::attach(asked, point, cx),
        Request::Detach(asked) => gateways::detach(asked, point),
        Request::GatewayHeartbeat(asked) => gateways::heartbeat(asked, point, cx),
        Request::CreateVolume(asked) => volumes::create(asked, point, cx),
        Request::ResizeVolume(asked) => volumes::resize(asked, point, cx),
        Request::DeleteVolume(asked) => volumes::delete(asked, point, cx),
        Request::ModifyVolume(asked) => amendments::modify(asked, point, cx),
        Request::PublishVolume(asked) => amendments::publish(asked, point, cx),
        Request::Fence(asked) => amendments::fence(asked, &point, cx),
        Request::SetContent(asked) => amendments::set_content(asked, point, cx),
        Request::HandOver(asked) => iscsi::hand_over(asked, point, cx),
        Request::SetReservations(asked) => iscsi::set_reservations(asked, point, cx),
        Request::AnnounceLogin(asked) => iscsi::announce_login(asked, &point, cx),
        Request::ClearReservations(asked) => iscsi::clear_reservations(asked, point, cx),
        Request::MoveReplica(asked) => changes::move_replica(asked, point, cx),
        Request::SpreadReplicas(asked) => changes::spread_replicas(asked, point, cx),
        Request::SetReplicas(asked) => changes::set_replicas(asked, point, cx),
        Request::AbortChange(asked) => changes::abort(asked, point, cx),
        Request::SalvageVolume(asked) => salvage::salvage(asked, point, cx),
        Request::CreateSnapshot(asked) => snapshots::create(asked, point, cx),
        Request::DeleteSnapshot(asked) => snapshots::delete(asked, point),
        Request::Propose(command) => match point {
            Point::Applied(result) => Ok(Step::Answer(Reply::Applied(result?))),
            _ => Ok(Step::Propose(command.clone())),
        },
        Request::Read => match point {
            Point::Current => Ok(Step::Answer(Current.into())),
            _ => Ok(Step::Read),
        },
        Request::TransferLeader(asked) => managers::transfer_leader(asked, &point, cx),
        Request::SetQuota(asked) => quotas::set(asked, point, cx),
        Request::SetOvercommit(asked) => quotas::set_overcommit(asked, point, cx),
        Request::AddManager { number, address } => managers::add(*number, address, &point, cx),
        Request::ReplaceManager { number, address } => managers::replace(*number, address, &point, cx),
        Request::RemoveManager { number } => managers::remove(*number, &point, cx),
        Request::SettleManagers => managers::settle(&point, cx),
        Request::SeatManager { number, address, directory } => {
            managers::seat(*number, address, *directory, &point, cx)
        }
    }
}

/// The command's outcome is of another kind than expected: the request's id was used before, for another request.
pub(super) fn other_request() -> Refused {
    Refused::invalid("the request id belongs to another request")
}
