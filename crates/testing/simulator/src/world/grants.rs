//! Grants without their signatures (rule G1). In a secure run, storage nodes must refuse nothing that an honest gateway,
//! mover or peer asks. An intruder shows each gateway's grant again, and must get no more than it says.

use super::World;
use super::manager::Delivery;
use bytes::Bytes;
use prost::Message as _;
use quoin_api::v1;
use quoin_cluster_manager::member::{Answer, Reply};
use quoin_storage_node::node::{Denied, Node, PullId};
use quoin_types::identity::Principal;
use quoin_types::{BLOCK_BYTES, Epoch, Seq, SessionId};
use quoin_wire::{Message, Open, Read, Speaker};

/// The grants that each session with one storage node has shown last, by volume.
pub(super) type Shown = std::collections::BTreeMap<(SessionId, u64), v1::Grant>;

impl World {
    /// Adds the grants that a manager's shell would sign.
    pub(super) fn add_grants(&self, delivery: &mut Delivery) {
        let (cluster_id, volumes): (_, Vec<_>) = match delivery {
            _ if !self.setup.is_secure => return,
            Delivery::GatewayView(view) => (&view.cluster_id, view.volumes.iter_mut().collect()),
            Delivery::Answer(_, Some(answer)) => match &mut **answer {
                Answer::Reply(Reply::Attach(reply)) => (&reply.cluster_id, reply.volume.iter_mut().collect()),
                Answer::Reply(Reply::Locate(location)) => {
                    // Only shells check the holder.
                    location.grant =
                        v1::Grant::for_location(&Principal::owner_of_ca(), location).encode_to_vec();
                    return;
                }
                _ => return,
            },
            _ => return,
        };
        for volume in volumes {
            if let Some((grant, attachment)) =
                v1::Grant::for_attachment(cluster_id, volume).zip(volume.attachment.as_mut())
            {
                attachment.grant = grant.encode_to_vec();
            }
        }
    }
}

/// Returns a message that the node should handle. A grant goes no further.
pub(super) fn check(
    node: &mut Node,
    shown: &mut Shown,
    session: SessionId,
    message: Message,
) -> Result<Option<Message>, String> {
    match &message {
        Message::Grant(signed) => {
            let grant = v1::Grant::decode(signed.as_ref()).map_err(|error| error.to_string())?;
            node.on_grant(session, &grant, signed.clone());
            shown.insert((session, grant.volume), grant);
            return Ok(None);
        }
        Message::Open(open) if node.contents_of(&[open.replica.0])[0].exists => {
            if let Some(grant) = shown.get(&(session, open.segment.volume.0)) {
                intrude(node, grant, open)?;
            }
        }
        _ => {}
    }
    // A reader may still ask for a snapshot that it has just let go of.
    let may_be_late = message.snapshot_read().is_some();
    match node.check_grants(session, message) {
        Ok(message) => Ok(Some(message)),
        Err(_) if may_be_late => Ok(None),
        Err(denied) => Err(format!("an honest session is refused: {denied}")),
    }
}

/// Whether a node would show a grant for a pull that does not name it.
pub(super) fn leaves_out(node: &Node, pull: PullId) -> bool {
    let Some(Message::Grant(signed)) = node.grant_for_pull(pull) else { return false };
    v1::Grant::decode(signed).is_ok_and(|grant| !grant.nodes.contains(&node.identity().node.0))
}

/// Tries to use a grant for a later epoch, for another volume, and as a steward for reading.
fn intrude(node: &mut Node, grant: &v1::Grant, open: &Open) -> Result<(), String> {
    let Open { replica, epoch, .. } = *open;
    let read = Read { id: 0, replica, epoch, after: Seq::ZERO, offset: 0, length: BLOCK_BYTES as u32 };
    for (grant, message) in [
        (grant.clone(), Message::Open(Open { epoch: Epoch(grant.epoch + 1), ..open.clone() })),
        (v1::Grant { volume: grant.volume + 1, ..grant.clone() }, Message::Open(open.clone())),
        (v1::Grant { steward: true, ..grant.clone() }, Message::Read(read)),
    ] {
        let session = node.on_session(Speaker::Reader);
        node.on_grant(session, &grant, Bytes::new());
        let Err(Denied { .. }) = node.check_grants(session, message.clone()) else {
            return Err(format!("{grant:?} allows {message:?}"));
        };
    }
    Ok(())
}
