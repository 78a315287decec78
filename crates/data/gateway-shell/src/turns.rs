//! Carries out what the core wants for shared volumes: asks the managers for turns, and tells them of their ends.

use crate::node::NodeLink;
use crate::{Gateway, Shell, manager, volumes};
use quoin_gateway::control::AttachFor;
use quoin_gateway::core::Yielded;
use quoin_os::clock;
use quoin_transport::Outbox;
use quoin_types::{Moment, VolumeId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

/// How long a storage node that does not read may hold up the next turn.
const SEND_MAX: Duration = Duration::from_millis(50);
/// A wait for a turn is logged once it has lasted this long.
pub(super) const WARN_AFTER: Duration = Duration::from_secs(3);
/// The core repeats a failed attempt much sooner than this, unless no request waits any more.
const FORGET_AFTER: Duration = Duration::from_secs(2);

/// A series of failed attempts to get a turn.
struct Wait {
    since: Moment,
    failed_at: Moment,
}

impl Wait {
    fn is_long(&self) -> bool {
        self.failed_at.since(self.since) >= WARN_AFTER
    }
}

/// The waits that are between two attempts.
type Waits = Rc<RefCell<BTreeMap<VolumeId, Wait>>>;

/// Runs on the first thread, and asks for the turns that any shard wants.
pub(super) async fn ask(gateway: Rc<Gateway>, mut wanted: mpsc::UnboundedReceiver<VolumeId>) {
    let waits = Waits::default();
    while let Some(id) = wanted.recv().await {
        let attempt = ask_once(gateway.clone(), waits.clone(), id);
        spawn_local(gateway.shell.stopping.clone().run_until_cancelled_owned(attempt));
    }
}

async fn ask_once(gateway: Rc<Gateway>, waits: Waits, id: VolumeId) {
    let now = clock::now();
    waits.borrow_mut().retain(|_, wait| now.since(wait.failed_at) < FORGET_AFTER);
    let mut wait = waits.borrow_mut().remove(&id).unwrap_or(Wait { since: now, failed_at: now });
    let has_warned = wait.is_long();
    if let Err(error) = volumes::attach(&gateway, &AttachFor::Turn(id), None).await {
        wait.failed_at = clock::now();
        if wait.is_long() && !has_warned {
            tracing::warn!(volume = %id, reason = error.message, "requests are waiting for a turn");
        } else {
            tracing::debug!(volume = %id, reason = error.message, "could not get a turn");
        }
        waits.borrow_mut().insert(id, wait);
    } else if has_warned {
        tracing::info!(volume = %id, "requests are no longer waiting for a turn");
    }
    let shards = &gateway.shards;
    shards.ask(shards.home(id), move |shell| shell.core.borrow_mut().on_asked_for_turn(id)).await;
}

/// Lets a turn begin. As a task, it comes after the outputs that are being carried out.
pub(super) fn serve(shell: &Rc<Shell>, id: VolumeId) {
    shell.metrics.turns.inc();
    let shell = shell.clone();
    spawn_local(async move { shell.event(|core, now| shell.clients.turn_ready(core, id, now)) });
}

/// Tells the managers once the leases' releases are sent. If the successor overtook those, it would wait (rule R2).
pub(super) fn report_yield(shell: &Rc<Shell>, yielded: Yielded) {
    let Some(request) = shell.control.borrow().detach_request(yielded) else { return };
    let outboxes: Vec<Outbox> = shell.nodes.borrow().values().filter_map(NodeLink::outbox).cloned().collect();
    let shell = shell.clone();
    spawn_local(async move {
        let sent = async {
            for outbox in outboxes {
                // A node that is gone does not need the release.
                let _ = outbox.drain().await;
            }
        };
        let _ = tokio::time::timeout(SEND_MAX, sent).await;
        manager::detach(&shell, request).await;
    });
}
