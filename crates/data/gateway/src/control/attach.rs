//! Starts and ends the attachments that serve clients. Stewards need no request: the core starts them from a view.

use super::open::is_read_only;
use super::{Control, OpenError, OpenErrorKind};
use crate::convert;
use crate::core::{Attachment, Core};
use quoin_api::v1;
use quoin_cipher::Cipher;
use quoin_scsi::Reservations;
use quoin_types::{ClusterId, Epoch, InstanceId, Moment, NodeId, Purpose, VolumeId};
use quoin_wire::LeaseHolder;

/// A volume that is attached for clients.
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
}

/// The client for which a volume is attached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AttachFor {
    /// An NBD client, which opens the volume with this name.
    Export(String),
    /// An iSCSI login, which can be redirected to another gateway instead.
    Login {
        /// The volume.
        volume: VolumeId,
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
        let request = match client {
            AttachFor::Export(name) if self.attached_by_name(name).is_some() => return None,
            AttachFor::Export(name) => v1::AttachRequest { volume: name.clone(), ..Default::default() },
            AttachFor::Login { volume, .. } if core.is_attached(*volume) => return None,
            AttachFor::Login { volume, take_over } => v1::AttachRequest {
                volume_id: volume.0,
                redirects: true,
                take_over_epoch: take_over.map(|epoch| epoch.0),
                ..Default::default()
            },
        };
        Some(v1::AttachRequest {
            gateway: self.profile.name.clone(),
            instance: core.instance().as_bytes().to_vec(),
            knows_publications: true,
            knows_sources: true,
            knows_encryption: true,
            data_keys: ciphers.iter().map(|cipher| cipher.id().0.to_vec()).collect(),
            machine: self.profile.machine.clone(),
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
        if reply.redirect.is_none() && self.start_attachment(core, &reply, ciphers, now).is_none() {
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
        tracing::info!(volume = name, %id, %epoch, %unbroken_since, former_lease_voided = void.is_some(), "attaching");
        self.attached.insert(id, Attached { name, id, epoch, read_only: is_read_only(volume), reservations });
        for node in &reply.nodes {
            core.on_address(NodeId(node.node), &node.data_address);
        }
        let revision = volume.revision;
        core.set_grant(id, epoch, revision, &granted.grant);
        core.attach(
            spec,
            Attachment { epoch, unbroken_since, void, purpose: Purpose::Clients, revision },
            now,
        );
        core.unlock(id, ciphers);
        Some(())
    }

    /// Ends an attachment and gives its leases back. Returns the request that tells the managers, so that other
    /// gateways need not wait. Send it after the core's messages to the storage nodes.
    pub fn release(&self, core: &mut Core, id: VolumeId, now: Moment) -> Option<v1::DetachRequest> {
        let Attached { name, epoch, .. } = self.attached(id)?;
        let clean = core.report(id).is_some_and(|report| report.is_clean());
        core.detach(id, now);
        Some(v1::DetachRequest {
            volume: name.clone(),
            epoch: epoch.0,
            gateway: self.profile.name.clone(),
            clean,
        })
    }

    /// An attachment has ended.
    pub fn forget(&mut self, id: VolumeId) {
        self.attached.remove(&id);
    }
}
