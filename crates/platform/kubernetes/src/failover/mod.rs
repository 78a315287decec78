//! Moves pods off dead machines, as `docs/kubernetes/failover.md` describes.
//!
//! `liveness`, `verdict`, `plan`, `marks` and `disruption` decide, without I/O. `probe` and `survey` collect their
//! facts, and a `case` carries them out for one node. This module finds the silent nodes, and opens the cases.

mod case;
mod disruption;
mod evacuate;
mod liveness;
mod marks;
mod plan;
mod probe;
mod readmit;
mod survey;
mod verdict;

use crate::Operator;
use crate::api::can_attach;
use crate::metrics::FAILOVER;
use case::{Case, State};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kube::ResourceExt;
use liveness::Liveness;
use quoin_os::clock;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use verdict::Timing;

pub(crate) async fn run(operator: &Operator<'_>, after: Duration) {
    let timing = Timing { after };
    let liveness = watch::Sender::new(Liveness::new(timing));
    for state in State::ALL {
        state.gauge(operator).set(0);
    }
    tokio::join!(
        follow_gateways(operator, timing, &liveness),
        follow_nodes(operator, timing, &liveness),
        run_cases(operator, timing, &liveness)
    );
}

async fn follow_gateways(operator: &Operator<'_>, timing: Timing, liveness: &watch::Sender<Liveness>) {
    let mut logged_at = None;
    loop {
        let sent_at = clock::now();
        match operator.storage.gateways().await {
            Ok(reply) => liveness.send_modify(|liveness| liveness.set_gateways(&reply, sent_at)),
            Err(_) if logged_at.is_some_and(|at| sent_at.since(at) < timing.pause_max()) => {}
            Err(status) => {
                logged_at = Some(sent_at);
                operator.metrics.failed(FAILOVER, "list the gateways", &status.into());
            }
        }
        sleep(timing.tick()).await;
    }
}

/// The more nodes there are, the less often it lists them.
async fn follow_nodes(operator: &Operator<'_>, timing: Timing, liveness: &watch::Sender<Liveness>) {
    let mut pause = timing.probe();
    loop {
        match operator.kubernetes.all_nodes().await {
            Ok(list) => {
                pause = timing.probe() * (1 + list.len() as u32 / 50);
                let entries = list.iter().map(|node| liveness::Entry {
                    name: node.name_any(),
                    attaches: can_attach(node),
                    marked: marks::is_marked(&node.metadata),
                });
                liveness.send_modify(|liveness| liveness.set_nodes(entries));
            }
            Err(error) => operator.metrics.failed(FAILOVER, "list the nodes", &error),
        }
        sleep(pause).await;
    }
}

/// Cases run side by side, so that a fence that waits holds up no other node.
async fn run_cases(operator: &Operator<'_>, timing: Timing, liveness: &watch::Sender<Liveness>) {
    let (mut updates, mut open, mut cases) =
        (liveness.subscribe(), BTreeSet::<String>::new(), FuturesUnordered::new());
    loop {
        tokio::select! {
            _ = updates.changed() => {
                for name in liveness.borrow().needing_a_case().filter(|name| open.insert((*name).clone())) {
                    cases.push(Case::new(operator, timing, liveness.subscribe(), name.clone()).run());
                }
            }
            Some(name) = cases.next() => {
                open.remove(&name);
                liveness.send_modify(|liveness| liveness.unmark(&name));
            }
        }
    }
}
