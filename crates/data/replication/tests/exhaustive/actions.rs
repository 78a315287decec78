//! The actions that are possible in a state.

use crate::managers;
use crate::node::Pull;
use crate::state::{Bounds, GATEWAYS, Gateway, NODES, State};
use quoin_replication::writer::Segment;

/// One step of a run. Gateways and nodes are given by number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// The gateway gets its epoch, and begins to attach.
    Attach(usize),
    /// Its client submits the next request.
    Submit(usize),
    /// The first message of the session arrives.
    ToNode {
        gateway: usize,
        node: usize,
    },
    ToGateway {
        gateway: usize,
        node: usize,
    },
    /// All that the node wrote becomes durable.
    Sync(usize),
    /// The request of a pulling replica reaches its peer, or the answer reaches the replica.
    Asked(usize),
    Answered(usize),
    PullBreaks(usize),
    SessionBreaks {
        gateway: usize,
        node: usize,
    },
    Crash(usize),
    /// The node loses power. This many of the records that were not durable are left.
    PowerLoss {
        node: usize,
        kept: usize,
    },
    /// All nodes lose power, and everything that was not durable, except perhaps one, which keeps it.
    PowerLossOfAll {
        lucky: Option<usize>,
    },
    Heartbeats(usize),
    /// The managers go to the next planned configuration, or let this node's voter continue alone.
    Step,
    GoAlone(usize),
    Record,
    /// The gateway learns of the newest configuration.
    Configure(usize),
    Revert(usize),
    Rot(usize),
    AskForRepair(usize),
    Tick,
}

/// All actions that are possible in a state.
pub(crate) fn enabled(state: &State, bounds: &Bounds) -> Vec<Action> {
    let mut actions = Vec::with_capacity(16);
    for gateway in 0..GATEWAYS {
        gateway_actions(state, bounds, gateway, &mut actions);
    }
    for node in 0..NODES {
        node_actions(state, node, &mut actions);
    }
    if state.left.powers_of_all > 0 {
        actions.push(Action::PowerLossOfAll { lucky: None });
        let unsynced = |node: &usize| state.nodes[*node].get().tail() > 0;
        actions.extend((0..NODES).filter(unsynced).map(|node| Action::PowerLossOfAll { lucky: Some(node) }));
    }
    actions.extend(managers::next_step(state, bounds).map(|_| Action::Step));
    actions.extend(managers::survivor(state, bounds).map(Action::GoAlone));
    if state.left.records > 0
        && managers::reporter(state).and_then(Segment::reached) > Some(state.seen.get().reached)
    {
        actions.push(Action::Record);
    }
    if state.left.ticks > 0 {
        actions.push(Action::Tick);
    }
    actions
}

fn gateway_actions(state: &State, bounds: &Bounds, gateway: usize, actions: &mut Vec<Action>) {
    let Some(part) = &state.gateways[gateway] else {
        if gateway == 0 || bounds.takeover {
            actions.push(Action::Attach(gateway));
        }
        return;
    };
    if part.get().segment.is_fenced() {
        return;
    }
    let Gateway { segment, asked } = part.get();
    if segment.generation() < state.seen.get().configuration_for(gateway).0 {
        actions.push(Action::Configure(gateway));
    }
    // Earlier requests would only wait until it serves, so submitting them then covers the same runs.
    if *asked < bounds.asks[gateway].len() && segment.is_available() {
        actions.push(Action::Submit(gateway));
    }
    if state.left.heartbeats[gateway] > 0 && segment.is_available() {
        actions.push(Action::Heartbeats(gateway));
    }
    for (node, link) in state.links[gateway].iter().enumerate() {
        if !link.to_node.is_empty() {
            actions.push(Action::ToNode { gateway, node });
        }
        if !link.to_gateway.is_empty() {
            actions.push(Action::ToGateway { gateway, node });
        }
        if state.left.breaks > 0 && link.open {
            actions.push(Action::SessionBreaks { gateway, node });
        }
    }
}

fn node_actions(state: &State, node: usize, actions: &mut Vec<Action>) {
    let this = state.nodes[node].get();
    if this.needs_sync() {
        actions.push(Action::Sync(node));
    }
    match (&this.pull, this.source()) {
        (Some(Pull::Question(question)), Some(source))
            if state.nodes[source].get().answer(question).is_some() =>
        {
            actions.push(Action::Asked(node));
        }
        (Some(Pull::Answer(_)), _) => actions.push(Action::Answered(node)),
        _ => {}
    }
    if this.pull.is_some() && state.left.pulls > 0 {
        actions.push(Action::PullBreaks(node));
    }
    if state.left.reverts > 0 && state.gateways[1].is_none() && this.has_changed() {
        actions.push(Action::Revert(node));
    }
    if state.left.rots > 0 && this.store.live.lost == 0 {
        actions.push(Action::Rot(node));
    }
    if state.left.repairs > 0 && this.store.live.lost != 0 && this.replica.counts() {
        actions.push(Action::AskForRepair(node));
    }
    if state.left.crashes > 0 {
        actions.push(Action::Crash(node));
    }
    if state.left.powers > 0 {
        actions.extend((0..=this.tail()).map(|kept| Action::PowerLoss { node, kept }));
    }
}
