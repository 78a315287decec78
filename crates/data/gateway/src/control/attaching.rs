//! The steps by which a client gets its volume attached. The shell carries them out, and gives up if one fails.

use super::{AttachFor, Control, OpenError};
use crate::connections::{Arriving, Connections, HasConnection};
use crate::convert;
use crate::core::Core;
use quoin_api::v1;
use quoin_cipher::Cipher;
use quoin_types::{Moment, VolumeId, WrappedKey};
use std::sync::{Arc, Weak};

/// One attempt to attach a client's volume. It begins with [`AttachStep::Ask`].
#[derive(Clone)]
pub struct Attaching {
    client: AttachFor,
    arriving: Option<Weak<str>>,
    ciphers: Vec<Cipher>,
}

/// What the shell must do next.
pub enum AttachStep {
    /// Call [`Attaching::ask`] on the shard that [may have the volume](crate::shards::Router::shard_for).
    Ask,
    /// Wait for the process's lock on attaching the volume with this name (rule A4), and ask again.
    Lock(String),
    /// Send this to the managers, and continue with [`Attaching::on_reply`].
    Call(Box<v1::AttachRequest>),
    /// It is another gateway's turn, or a rollback begins. Ask again as soon as the
    /// [view has news](crate::shards::Router::has_news_for), or after [`v1::Queued::ASK_EVERY`].
    Wait(v1::Queued),
    /// Unwrap these keys, and continue with [`Attaching::on_keys`].
    Unwrap(Vec<WrappedKey>),
    /// [Route](crate::shards::Router::place) this before the lock's next holder asks, and end with
    /// [`Attaching::start`] on that shard.
    Start(Box<v1::AttachReply>),
    /// Nothing, because the volume is attached already, or no request waits for a turn any more.
    Done,
}

impl AttachStep {
    /// Whether the holder of the lock keeps it for this step. A slow key service or shard must not hold up other clients.
    pub fn keeps_lock(&self) -> bool {
        matches!(self, Self::Ask | Self::Call(_))
    }
}

impl Attaching {
    /// An attempt for a client, which counts as a user of the volume while it is `arriving` (rule A5).
    pub fn new(client: AttachFor, arriving: Option<&Arriving>) -> Self {
        Self { client, arriving: arriving.map(Arc::downgrade), ciphers: Vec::new() }
    }

    /// That client.
    pub fn client(&self) -> &AttachFor {
        &self.client
    }

    /// The client of an attached volume needs no lock, whose holder may be waiting for a manager.
    pub fn ask(&self, control: &Control, core: &Core, has_lock: bool) -> AttachStep {
        match control.attach_request(core, &self.client, &self.ciphers) {
            None => AttachStep::Done,
            Some(request) if has_lock => AttachStep::Call(Box::new(request)),
            Some(_) => AttachStep::Lock(match &self.client {
                AttachFor::Export(name) | AttachFor::Login { name, .. } => name.clone(),
                AttachFor::Turn(id) => {
                    control.attached(*id).map(|volume| volume.name.clone()).unwrap_or_default()
                }
            }),
        }
    }

    /// The managers have answered.
    pub fn on_reply(&self, reply: v1::AttachReply) -> AttachStep {
        if let Some(queued) = reply.queued {
            return AttachStep::Wait(queued);
        }
        convert::wrapped_keys(&reply).map_or_else(|| AttachStep::Start(Box::new(reply)), AttachStep::Unwrap)
    }

    /// The keys are unwrapped.
    pub fn on_keys(&mut self, ciphers: Vec<Cipher>) -> AttachStep {
        self.ciphers = ciphers;
        AttachStep::Ask
    }

    /// Starts the attachment, or returns the managers' redirect.
    ///
    /// # Errors
    /// Those of [`Control::on_attach_reply`].
    pub fn start(
        self,
        control: &mut Control,
        core: &mut Core,
        connections: &mut Connections<impl HasConnection>,
        reply: v1::AttachReply,
        now: Moment,
    ) -> Result<Option<v1::Redirect>, OpenError> {
        if let (Some(volume), Some(client)) = (&reply.volume, self.arriving) {
            connections.expect(VolumeId(volume.id), client);
        }
        let redirect = control.on_attach_reply(core, reply, &self.ciphers, now)?;
        if let (None, AttachFor::Login { volume, .. }) = (&redirect, self.client) {
            control.expect_login(volume, now);
        }
        Ok(redirect)
    }
}
