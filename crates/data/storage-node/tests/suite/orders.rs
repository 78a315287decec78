//! Orders from a gateway that has lost the volume but does not know it yet.

use crate::support::messages::{gateway, open, start};
use crate::support::{assignment, node};
use quoin_storage_node::node::{Node, Output, PullPurpose};
use quoin_types::{Epoch, Moment, NodeId, ReplicaId, Seq, SessionId};
use quoin_wire::{Message, Point, Refusal, Resync, ResyncMode, ResyncReport, ResyncState, Source};

const NOW: Moment = Moment::ZERO;
const REPLICA: ReplicaId = ReplicaId(1);

/// A gateway opens the replica under the epoch with the gateway's number.
fn opened_by(node: &mut Node, number: u8) -> SessionId {
    let session = node.on_session(gateway(number));
    let open = open(REPLICA, number, Epoch(number.into()));
    node.on_message(session, Message::Open(open), NOW).unwrap();
    session
}

fn order(node: &mut Node, session: SessionId, epoch: u64) -> Vec<Output> {
    order_after(node, session, epoch, Epoch(epoch))
}

/// An order to pull from a peer on which this epoch is the last that has started.
fn order_after(node: &mut Node, session: SessionId, epoch: u64, started: Epoch) -> Vec<Output> {
    let epoch = Epoch(epoch);
    let order = Resync {
        replica: REPLICA,
        epoch,
        mode: ResyncMode::Join,
        common: Point::default(),
        history: start(REPLICA, started).history,
        join_at: Seq(8),
        source_mixed: false,
        source: Source { node: NodeId(2), address: "peer".into(), replica: ReplicaId(2) },
        accepts_loss: false,
    };
    node.outputs();
    node.on_message(session, Message::Resync(order), NOW).unwrap();
    node.outputs()
}

/// If it did, the replica would wait for ever, because its gateway would not know that the resync has ended.
#[test]
fn an_order_under_a_former_epoch_does_not_end_the_resync_in_flight() {
    let mut node = node(64);
    node.on_assignments(&[assignment(REPLICA, 16)], NOW).unwrap();
    let former = opened_by(&mut node, 1);
    let session = opened_by(&mut node, 2);
    let begun = order(&mut node, session, 2);
    let pulls = begun.iter().filter(|output| matches!(output, Output::ConnectPeer(..))).count();
    assert_eq!(pulls, 1);

    let refused = order(&mut node, former, 1);
    let state = ResyncState::Failed(Refusal::HigherEpoch(Epoch(2)));
    let is_told = |output: &Output| match output {
        Output::Send(to, Message::ResyncReport(ResyncReport { state: told, .. })) => {
            *to == former && *told == state
        }
        _ => false,
    };
    assert!(refused.iter().any(is_told));
    assert!(!refused.iter().any(|output| matches!(output, Output::ClosePeer(_))));

    let again = order(&mut node, session, 2);
    let closed = again.iter().position(|output| matches!(output, Output::ClosePeer(_)));
    let connected = again.iter().position(|output| matches!(output, Output::ConnectPeer(..)));
    assert!(closed.is_some() && closed < connected, "a new order of the same gateway replaces it");
}

#[test]
fn a_pull_before_its_epoch_has_started_is_for_the_attach() {
    let mut node = node(64);
    node.on_assignments(&[assignment(REPLICA, 16)], NOW).unwrap();
    let session = opened_by(&mut node, 2);
    for (started, purpose) in [(1, PullPurpose::Attach), (2, PullPurpose::CatchUp)] {
        let outputs = order_after(&mut node, session, 2, Epoch(started));
        let Some(Output::ConnectPeer(id, _)) = outputs.last() else { panic!("no pull begins") };
        assert_eq!(node.pull_purpose(*id), Some(purpose));
    }
}
