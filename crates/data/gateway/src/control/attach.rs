//! Starts and ends the attachments that serve clients. Stewards need no request: the core starts them from a view.

use super::open::is_read_only;
use super::{Control, OpenError, OpenErrorKind};
use crate::convert;
use crate::core::{Attachment, Core, Yielded};
use quoin_api::v1;
use quoin_cipher::Cipher;
use quoin_scsi::Reservations;
use quoin_types::{ClusterId, Epoch, InstanceId, Moment, NodeId, Purpose, VolumeId};
use quoin_wire::LeaseHolder;

/// A volume that is attached for clients. A shared one stays so between its turns.
#[derive(Clone, Debug)]
pub struct Attached {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: VolumeId,
    /// The attachment's epoch.
    pub epoch: Epoch,
    /// Whether its publication forbids writing (rule P1).
    pub read_only: bool,
    /// Its persistent reservations at the start of the attachment, with their revision.
    pub(crate) reservations: (u64, Reservations),
    /// Until when the iSCSI login for which it was attached is expected (rule A5).
    pub(super) login_expected_until: Option<Moment>,
}

/// The client for which a volume is attached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AttachFor {
    /// An NBD client, which opens the volume with this name.
    Export(String),
    /// The requests that wait for a turn on this shared volume.
    Turn(VolumeId),
    /// An iSCSI login, which can be redirected to another gateway instead.
    Login {
        /// The volume.
        volume: VolumeId,
        /// Its name, as the managers have given it.
        name: String,
        /// The other gateway loses the volume if it has it under this epoch.
        take_over: Option<Epoch>,
    },
}

impl Control {
    /// A volume, if it is attached for clients.
    pub fn attached(&self, id: VolumeId) -> Option<&Attached> {
        self.attached.get(&id)
    }

    /// The same by name. If a volume was deleted and created again, the name means the newer one.
    pub fn attached_by_name(&self, name: &str) -> Option<&Attached> {
        self.attached.values().rfind(|volume| volume.name == name)
    }

    /// All volumes that are attached for clients.
    pub fn all_attached(&self) -> impl Iterator<Item = &Attached> {
        self.attached.values()
    }

    /// The request that attaches a client's volume; `None` if it is attached already.
    /// [`Attaching`](super::Attaching) decides when it is sent.
    pub fn attach_request(
        &self,
        core: &Core,
        client: &AttachFor,
        ciphers: &[Cipher],
    ) -> Option<v1::AttachRequest> {
        let known = match client {
            AttachFor::Export(name) => self.attached_by_name(name).map(|volume| volume.id),
            AttachFor::Turn(volume) | AttachFor::Login { volume, .. } => Some(*volume),
        };
        let ciphers = known.map_or(ciphers, |id| fresh_or_kept(ciphers, core, id));
        let request = match client {
            AttachFor::Turn(volume) if !core.wants_turn(*volume) => return None,
            AttachFor::Turn(volume) => v1::AttachRequest { volume_id: volume.0, ..Default::default() },
            AttachFor::Export(_) if known.is_some_and(|id| !core.is_between_turns(id)) => return None,
            AttachFor::Export(name) => v1::AttachRequest { volume: name.clone(), ..Default::default() },
            // The managers refuse logins to shared volumes.
            AttachFor::Login { volume, .. }
                if core.is_attached(*volume) && core.last_turn(*volume).is_none() =>
            {
                return None;
            }
            AttachFor::Login { volume, take_over, .. } => v1::AttachRequest {
                volume_id: volume.0,
                redirects: true,
                take_over_epoch: take_over.map(|epoch| epoch.0),
                ..Default::default()
            },
        };
        Some(v1::AttachRequest {
            gateway: self.profile.name.clone(),
            instance: core.instance().as_bytes().to_vec(),
            // Managers of version 0.5.0 would take a gateway without these bits for an old one.
            knows_publications: true,
            knows_sources: true,
            knows_encryption: true,
            knows_turns: true,
            data_keys: ciphers.iter().map(|cipher| cipher.id().0.to_vec()).collect(),
            machine: self.profile.machine.clone(),
            version: self.profile.version.clone(),
            gone: self.gone(),
            ..request
        })
    }

    /// Starts the attachment that the managers have granted, or returns their redirect.
    ///
    /// # Errors
    /// The reply is invalid, or the request has to be repeated.
    pub fn on_attach_reply(
        &mut self,
        core: &mut Core,
        reply: v1::AttachReply,
        ciphers: &[Cipher],
        now: Moment,
    ) -> Result<Option<v1::Redirect>, OpenError> {
        // The volume was renamed while this gateway was cut off. Whoever uses the old attachment must lose it first.
        if let Some(volume) = &reply.volume
            && self.attached(VolumeId(volume.id)).is_some_and(|former| former.name != volume.name)
        {
            core.detach(VolumeId(volume.id), now);
            return Err(OpenError::new(OpenErrorKind::Unavailable, "the volume has just been renamed"));
        }
        let shared = reply.volume.as_ref().filter(|volume| volume.shared);
        let ciphers =
            shared.map_or(ciphers, |volume| fresh_or_kept(ciphers, core, VolumeId(volume.id))).to_vec();
        if ciphers.is_empty() && shared.is_some_and(|volume| !volume.wrapped_key.is_empty()) {
            // The request named keys that have been dropped since, with the run that they were kept for.
            return Err(OpenError::new(OpenErrorKind::Unavailable, "the volume has just been detached"));
        }
        if reply.redirect.is_none() && self.start_attachment(core, &reply, &ciphers, now).is_none() {
            let message = "the cluster manager sent an invalid description of the volume";
            return Err(OpenError::new(OpenErrorKind::Denied, message));
        }
        Ok(reply.redirect)
    }

    fn start_attachment(
        &mut self,
        core: &mut Core,
        reply: &v1::AttachReply,
        ciphers: &[Cipher],
        now: Moment,
    ) -> Option<()> {
        let volume = reply.volume.as_ref()?;
        let (spec, reservations) = (convert::spec(volume, &reply.nodes)?, convert::reservations(volume)?);
        // K2
        if spec.encryption.as_ref().is_some_and(|encryption| !encryption.is_unlocked_by(ciphers)) {
            return None;
        }
        let granted = volume.attachment.as_ref()?;
        let (id, epoch, unbroken_since) = (spec.id, Epoch(granted.epoch), convert::unbroken_since(granted));
        self.cluster = Some(ClusterId::from_slice(&reply.cluster_id)?);
        // R2: nobody has to wait for the lease of a process that has surely exited.
        let void = InstanceId::from_slice(&reply.previous_instance)
            .filter(|instance| self.profile.gone.contains(instance))
            .map(|instance| LeaseHolder { instance, epoch: Epoch(reply.previous_epoch) });
        let name = volume.name.clone();
        if core.is_between_turns(id) {
            tracing::debug!(volume = name, %id, %epoch, %unbroken_since, "taking a turn");
        } else {
            tracing::info!(volume = name, %id, %epoch, %unbroken_since, former_lease_voided = void.is_some(), "attaching");
        }
        let read_only = is_read_only(volume, &self.profile.name);
        self.attached
            .insert(id, Attached { name, id, epoch, read_only, reservations, login_expected_until: None });
        for node in &reply.nodes {
            core.on_address(NodeId(node.node), &node.data_address);
        }
        let revision = volume.revision;
        core.set_grant(id, epoch, revision, &granted.grant);
        let attachment = Attachment { epoch, unbroken_since, void, purpose: Purpose::Clients, revision };
        if volume.shared {
            core.take_turn(spec, attachment, ciphers, now);
        } else {
            core.attach(spec, attachment, now);
            core.unlock(id, ciphers);
        }
        Some(())
    }

    /// Ends an attachment and gives its leases back. Returns the request that tells the managers, so that other
    /// gateways need not wait. Send it after the core's messages to the storage nodes.
    pub fn release(&self, core: &mut Core, id: VolumeId, now: Moment) -> Option<v1::DetachRequest> {
        let epoch = self.attached(id)?.epoch;
        let is_held = !core.is_between_turns(id);
        let is_clean = core.report(id).is_some_and(|report| report.is_clean());
        core.detach(id, now);
        self.detach_request(Yielded { volume: id, epoch, is_clean }).filter(|_| is_held)
    }

    /// The request that tells the managers that an attachment was given back.
    pub fn detach_request(&self, yielded: Yielded) -> Option<v1::DetachRequest> {
        Some(v1::DetachRequest {
            volume: self.attached(yielded.volume)?.name.clone(),
            epoch: yielded.epoch.0,
            gateway: self.profile.name.clone(),
            clean: yielded.is_clean,
        })
    }

    /// An attachment has ended.
    pub fn forget(&mut self, id: VolumeId) {
        self.attached.remove(&id);
    }
}

/// The keys that were just unwrapped, or else those of the last turn, so that a key service is not asked for each.
fn fresh_or_kept<'a>(fresh: &'a [Cipher], core: &'a Core, id: VolumeId) -> &'a [Cipher] {
    if fresh.is_empty() { core.kept_ciphers(id) } else { fresh }
}
