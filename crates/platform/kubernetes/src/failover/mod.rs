//! Moves pods off dead machines, as `docs/operations/failover.md` describes.
//!
//! `roll`, `verdict`, `plan`, `marks` and `disruption` decide, without I/O. `probe` and `survey` collect their facts,
//! and a `case` carries them out for one node. This module asks who is silent, and opens the cases.

mod case;
mod disruption;
mod evacuate;
mod marks;
mod plan;
mod probe;
mod readmit;
mod roll;
mod survey;
mod verdict;

use crate::Operator;
use crate::api::can_attach;
use crate::metrics::FAILOVER;
use case::{Case, State};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kube::ResourceExt;
use quoin_os::clock;
use roll::Roll;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use verdict::Timing;

pub(crate) async fn run(operator: &Operator<'_>, after: Duration) {
    let timing = Timing { after };
    let roll = watch::Sender::new(Roll::new(timing));
    for state in State::ALL {
        state.gauge(operator).set(0);
    }
    tokio::join!(
        follow_gateways(operator, timing, &roll),
        follow_nodes(operator, timing, &roll),
        run_cases(operator, timing, &roll)
    );
}

async fn follow_gateways(operator: &Operator<'_>, timing: Timing, roll: &watch::Sender<Roll>) {
    let mut complained = None;
    loop {
        let asked = clock::now();
        match operator.storage.gateways().await {
            Ok(reply) => roll.send_modify(|roll| roll.hear(&reply, asked)),
            Err(_) if complained.is_some_and(|at| asked.since(at) < timing.pause_max()) => {}
            Err(status) => {
                complained = Some(asked);
                operator.metrics.failed(FAILOVER, "list the gateways", &status.into());
            }
        }
        sleep(timing.tick()).await;
    }
}

/// The more nodes there are, the less often it lists them.
async fn follow_nodes(operator: &Operator<'_>, timing: Timing, roll: &watch::Sender<Roll>) {
    let mut pause = timing.probe();
    loop {
        match operator.kubernetes.all_nodes().await {
            Ok(list) => {
                pause = timing.probe() * (1 + list.len() as u32 / 50);
                let entries = list.iter().map(|node| roll::Entry {
                    name: node.name_any(),
                    attaches: can_attach(node),
                    marked: marks::is_marked(&node.metadata),
                });
                roll.send_modify(|roll| roll.enrol(entries));
            }
            Err(error) => operator.metrics.failed(FAILOVER, "list the nodes", &error),
        }
        sleep(pause).await;
    }
}

/// Cases run side by side, so that a fence that waits holds up no other node.
async fn run_cases(operator: &Operator<'_>, timing: Timing, roll: &watch::Sender<Roll>) {
    let (mut news, mut open, mut cases) =
        (roll.subscribe(), BTreeSet::<String>::new(), FuturesUnordered::new());
    loop {
        tokio::select! {
            _ = news.changed() => {
                for name in roll.borrow().conspicuous().filter(|name| open.insert((*name).clone())) {
                    cases.push(Case::new(operator, timing, roll.subscribe(), name.clone()).run());
                }
            }
            Some(name) = cases.next() => {
                open.remove(&name);
                roll.send_modify(|roll| roll.unmark(&name));
            }
        }
    }
}
