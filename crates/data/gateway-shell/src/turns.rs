//! Carries out what the core wants for shared volumes: asks the managers for turns, and tells them of their ends.

use crate::node::NodeLink;
use crate::{Gateway, Shell, manager, volumes};
use quoin_gateway::control::AttachFor;
use quoin_gateway::core::Yielded;
use quoin_os::clock;
use quoin_transport::Outbox;
use quoin_types::VolumeId;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

/// How long a storage node that does not read may hold up the next turn.
const SEND_MAX: Duration = Duration::from_millis(50);

/// Runs on the first thread, and asks for the turns that any shard wants.
pub(super) async fn ask(gateway: Rc<Gateway>, mut wanted: mpsc::UnboundedReceiver<VolumeId>) {
    while let Some(id) = wanted.recv().await {
        let attempt = ask_once(gateway.clone(), id);
        spawn_local(gateway.shell.stopping.clone().run_until_cancelled_owned(attempt));
    }
}

async fn ask_once(gateway: Rc<Gateway>, id: VolumeId) {
    let attached = volumes::attach(&gateway, &AttachFor::Turn(id), None).await;
    let failure = attached.err().map(|error| error.message);
    let shards = &gateway.shards;
    let told = shards.ask(shards.home(id), move |shell| {
        let mut core = shell.core.borrow_mut();
        if let Some(reason) = failure {
            core.on_no_turn(id, &reason, clock::now());
        }
        core.on_asked_for_turn(id);
    });
    told.await;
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
