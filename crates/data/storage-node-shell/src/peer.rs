//! Connections to the peers of pulls.

use super::Shell;
use super::turns::Turns;
use quoin_storage_node::node::{PEER_CONNECT_MAX, PEER_SILENCE_MAX, PullId};
use quoin_transport::{Greeted, Outbox, ReadError};
use quoin_wire::{Hello, Source, Speaker};
use std::io;
use std::rc::Rc;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::sync::CancellationToken;

/// The peer of a pull. It exists as soon as the node has asked for the connection.
#[derive(Default)]
pub(super) struct Peer {
    /// `None` until it is connected.
    pub(super) outbox: Option<Outbox>,
    pub(super) closed: CancellationToken,
}

/// Makes the connections that pulls ask for, each in its turn.
pub(super) async fn connect_all(shell: Rc<Shell>, mut wanted: UnboundedReceiver<(PullId, Source)>) {
    let turns = Rc::new(Turns::new(shell.budget.pulls_max));
    while let Some((id, source)) = wanted.recv().await {
        let Some(closed) = shell.peers.borrow().get(&id).map(|peer| peer.closed.clone()) else { continue };
        let Some(purpose) = shell.node.borrow().as_ref().and_then(|node| node.pull_purpose(id)) else {
            continue;
        };
        let (shell, turns) = (shell.clone(), turns.clone());
        tokio::task::spawn_local(async move {
            let in_turn = async {
                let _turn = turns.take(purpose).await;
                pull(&shell, id, &source).await
            };
            tokio::select! {
                biased;
                () = closed.cancelled() => {}
                () = shell.stopping.cancelled() => {}
                ended = in_turn => if let Err(error) = ended {
                    tracing::debug!(peer = %source.address, %error, "a pull's connection has ended");
                }
            }
            shell.peers.borrow_mut().remove(&id);
            shell.event(|node, _| {
                node.on_peer_closed(id);
                Ok(())
            });
        });
    }
}

async fn pull(shell: &Shell, id: PullId, source: &Source) -> Result<(), ReadError> {
    let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
    let own = shell.node.borrow().as_ref().map(|node| *node.identity());
    let own = own.ok_or_else(|| io::Error::other("this storage node is stopping"))?;
    let hello = Hello { cluster: own.cluster, speaker: Speaker::Peer(own.node), node: source.node };
    let Greeted { stream, mut inbox } = shell.routes.open(&source.address, hello, PEER_CONNECT_MAX).await?;
    inbox.land_in(shell.routes.memory.landing().clone());
    let outbox = Outbox::new(stream.clone());
    if let Some(peer) = shell.peers.borrow_mut().get_mut(&id) {
        peer.outbox = Some(outbox.clone());
    }
    shell.event(|node, now| {
        node.grant_for_pull(id).iter().for_each(|grant| outbox.push(grant));
        node.on_peer_connected(id, now)
    });
    let receive = async {
        loop {
            let mut broken = None;
            shell.event(|node, now| {
                loop {
                    match inbox.next_message() {
                        Ok(Some(message)) => node.on_peer_message(id, message, now)?,
                        Ok(None) => return Ok(()),
                        Err(error) => {
                            broken = Some(error);
                            return Ok(());
                        }
                    }
                }
            });
            if let Some(error) = broken {
                return Err(ReadError::from(error));
            }
            tokio::time::timeout(PEER_SILENCE_MAX, inbox.fill(&stream)).await.map_err(timed_out)??;
        }
    };
    tokio::select! {
        result = receive => result,
        error = quoin_transport::until_shut_out(&shell.routes.security, &stream) => Err(error.into()),
        result = outbox.run() => result.map_err(ReadError::from),
    }
}
