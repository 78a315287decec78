//! Faults that happen at a moment: when a promise is reported, a replica begins to pull, or a configuration becomes
//! joint. Random faults hardly ever happen twice within the same millisecond, as some bugs require.
//!
//! A [`Plan`] is a list of steps, each with a moment to wait for and the actions done then. `world/plan/` carries it
//! out.

use crate::faults::Kind;
use crate::queue::{MILLISECOND, Nanos};
use quoin_types::random::Random;

/// A moment to wait for. A *new* epoch is later than the one that served when the wait began.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Moment {
    /// A storage node reports that it promised a new epoch.
    Promises,
    /// A storage node reports that it started an epoch.
    Starts,
    /// A storage node is told to join the stream and pull what it lacks.
    Joins,
    /// A storage node reports that it joined.
    HasJoined,
    /// A storage node is told to pull without the stream.
    BeginsRound,
    /// A storage node reports that such a round is done.
    EndsRound,
    /// A storage node is told to repair an extent from a peer.
    Repairs,
    /// A storage node receives an extent from a peer.
    ReceivesExtent,
    /// A storage node refuses a write because the rest of the extent is damaged.
    Refuses,
    /// A gateway learns that its session with a storage node is over.
    SessionEnds,
    /// The managers made a segment's configuration joint.
    IsJoint,
    /// The managers made that configuration plain again.
    IsPlain,
    /// A client's write is acknowledged under a new epoch.
    IsAcknowledged,
}

/// When a step is taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum At {
    /// At once.
    Once,
    /// After this time, on average.
    After(Nanos),
    /// At the next such moment. The storage node that takes part becomes *the node*, and the peer it pulls from *the
    /// source*.
    Next(Moment),
    /// At the next such moment of *the node*, or after this time, on average.
    Its(Moment, Nanos),
}

/// What is done. A plan is about one volume and its clients. *The gateway* is the one that has that volume; *the former
/// gateway* is the one before it, if it still runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// An ordinary fault, on a random storage node and the gateway.
    Fault(Kind),
    /// The gateway's messages reach no storage node but the source.
    OnlySourceHears,
    /// A random storage node becomes the source.
    PickSource,
    /// Messages between the node and its source are slow for a while.
    SlowPull,
    /// The node and the gateway are cut off from each other.
    CutNode,
    /// The node receives nothing from its peers.
    CutPeers,
    /// The gateway receives nothing from the node.
    MuteNode,
    /// The gateway hears the node again.
    UnmuteNode,
    /// The connections between the node and the gateway break.
    BreakSession,
    PowerNode,
    KillNode,
    PauseNode,
    HangNode,
    IsolateNode,
    IsolateSource,
    /// One storage node that is neither the node nor the source.
    IsolateAnother,
    PowerSource,
    /// The gateway's process is killed, or its machine loses power.
    EndGateway,
    PauseGateway,
    /// The gateway is cut off from as many voters of the next configuration as the former majority can do without.
    CutNextVoters,
    /// The gateway receives nothing from the managers for a while.
    DelayViews,
    /// The voters that `CutNextVoters` left connected are isolated.
    IsolateKept,
    /// The former gateway receives nothing from the managers and from storage nodes other than the node, so they cannot
    /// tell it that it was replaced.
    DeafenFormer,
    /// The gateway keeps a majority of one segment's voters, and a new gateway gets the other nodes.
    SplitSegments,
    /// A map entry rots, and a client writes across the end of its extent.
    RotUnderWrite,
    /// Some blocks rot on the source.
    RotSource,
    /// All clients use only that extent, the one being repaired, or the segment being pulled.
    KeepClientsThere,
    /// No client writes there again, so a wrong block is still there when the replicas are compared.
    SparePlace,
    /// Every second client only reads. Waiting writes would soon hold up all its reads (R1).
    SomeClientsOnlyRead,
    /// The gateway keeps one storage node and those clients, for longer than a lease. A new gateway gets the others.
    SplitOffReaders,
    /// Clients read the block behind the end that was written across.
    ReadAcross,
    /// All clients have as many requests open as they may.
    FillQueues,
    /// All clients move to another gateway.
    ClientsAway,
    /// Half of the clients do.
    SomeClientsAway,
    /// One client does.
    OneClientAway,
    /// Everything that was cut is connected again.
    Reconnect,
}

/// A step of a plan.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) at: At,
    pub(crate) then: Vec<Action>,
}

/// A prepared plan.
pub(crate) struct Plan {
    /// The plan is used only in scenarios that have this kind of fault.
    needs: Option<Kind>,
    steps: &'static [(At, &'static [Action])],
}

const MS: Nanos = MILLISECOND;

/// Prepared plans, each with the rule that it tests (`docs/internals/replication.md`).
const PLANS: [Plan; 15] = [
    // S2: a node has writes that no other has, and misses the beginning of an epoch, so it must pull. Now the source
    // gets writes that no other node has, gives them to the joining node, and is lost together with the gateway.
    Plan {
        needs: None,
        steps: &[
            (At::Once, &[Action::PickSource, Action::OnlySourceHears, Action::FillQueues]),
            (At::After(20 * MS), &[Action::IsolateSource, Action::ClientsAway]),
            (At::Next(Moment::IsAcknowledged), &[Action::Reconnect]),
            (
                At::Next(Moment::Joins),
                &[Action::OnlySourceHears, Action::SlowPull, Action::KeepClientsThere, Action::FillQueues],
            ),
            (
                At::Its(Moment::HasJoined, 40 * MS),
                &[Action::EndGateway, Action::IsolateSource, Action::ClientsAway],
            ),
        ],
    },
    // S4: the same for a round, whose result counts until the epoch ends.
    Plan {
        needs: None,
        steps: &[
            (At::Once, &[Action::PickSource, Action::OnlySourceHears, Action::FillQueues]),
            (At::After(20 * MS), &[Action::IsolateSource, Action::ClientsAway]),
            (At::Next(Moment::IsAcknowledged), &[Action::Reconnect]),
            (At::Next(Moment::Joins), &[Action::BreakSession]),
            (
                At::Next(Moment::BeginsRound),
                &[Action::OnlySourceHears, Action::SlowPull, Action::KeepClientsThere, Action::FillQueues],
            ),
            (
                At::Its(Moment::EndsRound, 60 * MS),
                &[Action::EndGateway, Action::IsolateSource, Action::ClientsAway],
            ),
        ],
    },
    // R3: the same for a repair.
    Plan {
        needs: Some(Kind::Rot),
        steps: &[
            (
                At::Next(Moment::Repairs),
                &[Action::OnlySourceHears, Action::SlowPull, Action::KeepClientsThere, Action::FillQueues],
            ),
            (
                At::Its(Moment::ReceivesExtent, 150 * MS),
                &[Action::EndGateway, Action::IsolateSource, Action::ClientsAway, Action::SparePlace],
            ),
        ],
    },
    // R3: clients write to an extent while the peer's answer is on its way.
    Plan {
        needs: Some(Kind::Rot),
        steps: &[
            (At::Next(Moment::Repairs), &[Action::SlowPull, Action::KeepClientsThere]),
            (At::Its(Moment::ReceivesExtent, 150 * MS), &[Action::SparePlace]),
        ],
    },
    // S5: a pull breaks while extents are on their way, and continues in the same epoch.
    Plan {
        needs: None,
        steps: &[
            (At::Once, &[Action::PickSource, Action::IsolateSource, Action::ClientsAway]),
            (At::Next(Moment::IsAcknowledged), &[Action::FillQueues]),
            (At::After(100 * MS), &[Action::Reconnect]),
            (At::Next(Moment::Joins), &[Action::SlowPull, Action::SparePlace]),
            (At::Its(Moment::ReceivesExtent, 150 * MS), &[Action::BreakSession]),
        ],
    },
    // R2: clients keep reading from a gateway that was replaced and cannot learn of it.
    Plan {
        needs: None,
        steps: &[
            (At::Once, &[Action::SomeClientsOnlyRead]),
            (At::After(40 * MS), &[Action::SplitOffReaders]),
        ],
    },
    // C1: at the last step, the next voters lack what the former ones have.
    Plan {
        needs: Some(Kind::Reconfigure),
        steps: &[
            (At::Once, &[Action::Fault(Kind::Reconfigure)]),
            (At::Next(Moment::IsJoint), &[Action::CutNextVoters, Action::DelayViews]),
            (At::Next(Moment::IsPlain), &[Action::EndGateway, Action::IsolateKept, Action::ClientsAway]),
        ],
    },
    // Attach, step 6: one segment has moved to the new gateway, another has not.
    Plan { needs: None, steps: &[(At::Once, &[Action::SplitSegments])] },
    // A1: power fails between a promise and its sync, and the former gateway reaches the node again before the new one.
    Plan {
        needs: None,
        steps: &[
            (At::Once, &[Action::SomeClientsAway]),
            (At::Next(Moment::Promises), &[Action::CutNode, Action::PowerNode, Action::DeafenFormer]),
        ],
    },
    // The same for the start of an epoch.
    Plan {
        needs: None,
        steps: &[
            (At::Once, &[Action::SomeClientsAway]),
            (At::Next(Moment::Starts), &[Action::CutNode, Action::PowerNode, Action::DeafenFormer]),
        ],
    },
    // A2: one epoch leaves many unacknowledged writes, the next acknowledges fewer writes, and then a third begins.
    Plan {
        needs: None,
        steps: &[
            (At::Once, &[Action::PickSource, Action::OnlySourceHears, Action::FillQueues]),
            (At::After(40 * MS), &[Action::EndGateway, Action::IsolateSource, Action::OneClientAway]),
            (
                At::Next(Moment::IsAcknowledged),
                &[Action::EndGateway, Action::Reconnect, Action::IsolateAnother, Action::ClientsAway],
            ),
        ],
    },
    // W3: a position is reported, and then both its session and the reported writes are lost.
    Plan {
        needs: None,
        steps: &[
            (At::Once, &[Action::PickSource, Action::OnlySourceHears, Action::FillQueues]),
            (At::After(10 * MS), &[Action::PowerSource]),
            (At::Next(Moment::SessionEnds), &[Action::Reconnect]),
        ],
    },
    // L2: the source of a resync has damage, and there is no other.
    Plan {
        needs: Some(Kind::Rot),
        steps: &[
            (At::Once, &[Action::PickSource, Action::IsolateSource, Action::ClientsAway]),
            (At::Next(Moment::IsAcknowledged), &[Action::FillQueues]),
            (At::After(100 * MS), &[Action::Reconnect]),
            (At::Next(Moment::Joins), &[Action::RotSource, Action::IsolateAnother]),
            (At::After(1_000 * MS), &[Action::Reconnect]),
        ],
    },
    // W1: a write is refused, and others follow it.
    Plan { needs: Some(Kind::Rot), steps: &[(At::Once, &[Action::RotUnderWrite, Action::KeepClientsThere])] },
    // R0: the same, and what it wrote is read before the gateway learns of the refusal.
    Plan {
        needs: Some(Kind::Rot),
        steps: &[
            (At::Once, &[Action::RotUnderWrite, Action::KeepClientsThere]),
            (At::Its(Moment::Refuses, 20 * MS), &[Action::MuteNode]),
            // Before the gateway asks another voter because this one no longer answers.
            (At::After(MS / 3), &[Action::ReadAcross]),
            (At::After(MS / 2), &[Action::UnmuteNode]),
        ],
    },
];

/// For random plans.
const MOMENTS: [Moment; 13] = [
    Moment::Promises,
    Moment::Starts,
    Moment::Joins,
    Moment::HasJoined,
    Moment::BeginsRound,
    Moment::EndsRound,
    Moment::Repairs,
    Moment::ReceivesExtent,
    Moment::Refuses,
    Moment::SessionEnds,
    Moment::IsJoint,
    Moment::IsPlain,
    Moment::IsAcknowledged,
];
const FIRST_ACTIONS: [Action; 12] = [
    Action::OnlySourceHears,
    Action::SlowPull,
    Action::CutNode,
    Action::CutPeers,
    Action::BreakSession,
    Action::PowerNode,
    Action::KillNode,
    Action::PauseNode,
    Action::HangNode,
    Action::IsolateNode,
    Action::IsolateSource,
    Action::PowerSource,
];
const LATER_ACTIONS: [Action; 8] = [
    Action::EndGateway,
    Action::PauseGateway,
    Action::ClientsAway,
    Action::SomeClientsAway,
    Action::IsolateAnother,
    Action::PowerNode,
    Action::BreakSession,
    Action::Reconnect,
];

/// Draws a prepared plan or a random one.
pub(crate) fn draw(random: &mut Random, faults: &[Kind]) -> Vec<Step> {
    if random.permille(250) {
        return draw_random(random);
    }
    let fits = |plan: &&Plan| plan.needs.is_none_or(|kind| faults.contains(&kind));
    let fitting: Vec<&Plan> = PLANS.iter().filter(fits).collect();
    // Plans that few scenarios can use are more likely in those.
    let rare = fitting.iter().filter(|plan| plan.needs.is_some());
    let chosen: Vec<&Plan> = fitting.iter().chain(rare.clone()).chain(rare).copied().collect();
    let plan = chosen[random.index(chosen.len())];
    plan.steps.iter().map(|(at, then)| Step { at: *at, then: then.to_vec() }).collect()
}

/// Draws a plan with random actions at a random moment or two.
fn draw_random(random: &mut Random) -> Vec<Step> {
    let begin = random.pick(&[
        Action::Fault(Kind::KillNode),
        Action::Fault(Kind::BreakConnections),
        Action::Fault(Kind::IsolateNode),
        Action::ClientsAway,
        Action::SomeClientsAway,
    ]);
    let mut steps = vec![Step { at: At::Once, then: vec![begin] }];
    for _ in 0..random.between(1, 2) {
        let then = (0..random.between(1, 3)).map(|_| random.pick(&FIRST_ACTIONS)).collect();
        steps.push(Step { at: At::Next(random.pick(&MOMENTS)), then });
    }
    let at = match random.below(3) {
        0 => At::Next(random.pick(&MOMENTS)),
        1 => At::Its(random.pick(&MOMENTS), 50 * MS),
        _ => At::After(random.pick(&[1, 10, 50]) * MS),
    };
    let then = (0..random.between(1, 3)).map(|_| random.pick(&LATER_ACTIONS)).collect();
    steps.push(Step { at, then });
    steps
}
