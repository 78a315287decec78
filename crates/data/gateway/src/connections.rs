//! Decides which clients may use what they have opened, and which must be disconnected, and which have a write cache (rules
//! U1 to U8, T5 and T6). It has no sockets: it closes a [`Connection`] to requests, and returns it to the shell, which
//! may take its time to end it.

#[cfg(test)]
mod tests;

use crate::control::Description;
use crate::core::{ClientOperation, Core, SnapshotRef, Ticket, Waiting};
use quoin_nbd::{ConnectionName, ExportInfo, Negotiated};
use quoin_types::collections::HashMap;
use quoin_types::{Epoch, Moment, VolumeId, mark};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// The number of a connection within its shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClientId(u64);

/// The peer of an NBD client that has not reached its shard yet. Drop it when it has, or has left.
pub type Arriving = Arc<str>;

/// What a client has open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Opened {
    /// A volume.
    Volume(VolumeId),
    /// A snapshot.
    Snapshot(SnapshotRef),
}

/// What a handshake has shown about a client. An iSCSI session has the default, because its target reports and
/// replaces it, and decides about its write cache.
#[derive(Default, Debug)]
pub struct Terms {
    nbd_peer: Option<String>,
    identity: Option<Identity>,
    /// Whether it keeps data from one connection to the next, and looks at the attachment to tell if it may.
    keeps_data: bool,
    /// U8: whether its changes are answered only when they are durable.
    writes_through: bool,
}

#[derive(Debug)]
struct Identity {
    name: ConnectionName,
    export: String,
    /// Every user of a machine can learn its name, and one who may only read must not be able to disconnect a writer.
    read_only: bool,
}

impl Terms {
    /// Those of an NBD client, which is reported as `peer`. `write_back`: its access rule allows a write cache.
    pub fn nbd(peer: &str, export: &ExportInfo, negotiated: &Negotiated, write_back: bool) -> Self {
        let identity = |name| Identity { name, export: export.name.clone(), read_only: export.read_only };
        Self {
            nbd_peer: Some(peer.to_owned()),
            identity: negotiated.connection.map(identity),
            keeps_data: negotiated.knows_attachment,
            // Only the attachment tells a client that writes were lost while it had no connection.
            writes_through: !negotiated.knows_attachment && !write_back,
        }
    }

    /// U6: whether the volume has changed since it was described, in a way that would have disconnected this client.
    pub fn is_outdated(&self, told: &Description, current: Option<Description>) -> bool {
        let Some(current) = current else { return true };
        let missed_loss =
            self.continues(told) && told.attachment.unbroken_since != current.attachment.unbroken_since;
        let missed_fence = if told.is_shared {
            told.attachment.epoch < current.attachment.unbroken_since
        } else {
            told.attachment.epoch != current.attachment.epoch
        };
        let missed_growth = self.identity.is_some() && told.size_bytes != current.size_bytes;
        missed_loss || missed_fence || missed_growth
    }

    fn continues(&self, told: &Description) -> bool {
        // A shared volume's later turns continue the one that the client was told, even if that was the first.
        self.keeps_data && (told.is_shared || told.attachment.continues())
    }

    fn replaces(&self, former: &Self) -> bool {
        let (Some(new), Some(old)) = (&self.identity, &former.identity) else { return false };
        new.name.client == old.name.client
            && new.export == old.export
            && new.read_only == old.read_only
            && (new.name.process != old.name.process || new.name.number == old.name.number)
    }
}

/// A client's way to the core. Add it to [`Connections`] before the core's next event.
#[derive(Debug)]
pub struct Connection {
    opened: Opened,
    terms: Terms,
    /// Whether the client was told that the attachment continues an earlier one, and may rely on that.
    continues: bool,
    /// For a shared volume, the epoch that the client was told.
    first_turn: Option<Epoch>,
    /// In a cell, so that a request need not look its connection up, even after it has waited for a turn.
    is_open: Rc<Cell<bool>>,
}

impl Connection {
    /// Opens a volume, unless what the client was told [is outdated](Terms::is_outdated).
    pub fn to_volume(told: &Description, current: Option<Description>, terms: Terms) -> Option<Self> {
        if terms.is_outdated(told, current) {
            mark!("connections.outdated");
            return None;
        }
        let continues = terms.continues(told);
        let first_turn = told.is_shared.then_some(told.attachment.epoch);
        Some(Self {
            opened: Opened::Volume(told.id),
            terms,
            continues,
            first_turn,
            is_open: Rc::new(Cell::new(true)),
        })
    }

    /// For a snapshot that is open in the core.
    pub fn to_snapshot(of: SnapshotRef, terms: Terms) -> Self {
        Self {
            opened: Opened::Snapshot(of),
            terms,
            continues: false,
            first_turn: None,
            is_open: Rc::new(Cell::new(true)),
        }
    }

    /// What it has open.
    #[inline]
    pub fn opened(&self) -> Opened {
        self.opened
    }

    /// U2: whether its requests may still begin.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.is_open.get()
    }

    /// Passes a request to the core. `false`: it gets no answer, and the client must be disconnected.
    #[inline]
    pub fn submit(
        &self,
        core: &mut Core,
        ticket: Ticket,
        mut operation: ClientOperation,
        now: Moment,
    ) -> bool {
        if !self.is_open() {
            mark!("connections.late_request");
            return false;
        }
        if self.terms.writes_through {
            operation.make_durable();
        }
        match self.opened {
            Opened::Volume(id) if self.first_turn.is_some() => {
                let request = Waiting { ticket, operation, arrived: now, is_open: self.is_open.clone() };
                core.submit_to_shared(id, request, now)
            }
            Opened::Volume(id) => core.submit(id, ticket, operation, now),
            Opened::Snapshot(of) => core.submit_to_snapshot(of, ticket, operation, now),
        }
    }

    fn uses(&self, volume: VolumeId) -> bool {
        self.opened == Opened::Volume(volume)
    }
}

/// A [`Connection`] together with what the shell needs to reach its client.
pub trait HasConnection {
    /// That connection.
    fn connection(&self) -> &Connection;
}

/// The connections of one shard. Pass on the core's outputs in their order, and disconnect the links that are returned.
pub struct Connections<L> {
    links: HashMap<ClientId, Rc<L>>,
    arriving: Vec<(VolumeId, Weak<str>)>,
    last: u64,
}

impl<L> Default for Connections<L> {
    fn default() -> Self {
        Self { links: HashMap::default(), arriving: Vec::new(), last: 0 }
    }
}

impl<L: HasConnection> Connections<L> {
    /// U1: adds a connection, and closes those that it replaces.
    #[must_use]
    pub fn add(&mut self, link: Rc<L>) -> (ClientId, Vec<Rc<L>>) {
        let replaced = self.close(|former| link.connection().terms.replaces(&former.terms));
        self.last += 1;
        self.links.insert(ClientId(self.last), link);
        (ClientId(self.last), replaced)
    }

    /// U7: before another client is added to a volume that is clogged, closes the connections of those that have hung up.
    /// Also returns whether the new one may come in.
    #[must_use]
    pub fn make_room(
        &mut self,
        core: &Core,
        new: &Connection,
        has_hung_up: impl Fn(&L) -> bool,
    ) -> (Vec<Rc<L>>, bool) {
        let volume = match new.opened {
            Opened::Volume(id) if new.terms.nbd_peer.is_some() && core.is_clogged(id) => id,
            _ => return (Vec::new(), true),
        };
        let closed = self.close_links(|other| other.connection().uses(volume) && has_hung_up(other));
        // A named connection replaces its predecessor, so those do not add up. Without any client, one of two copies
        // would not continue alone.
        let may_enter = !core.is_overrun(volume)
            || new.terms.identity.is_some()
            || !self.all().any(|link| link.connection().uses(volume) && link.connection().is_open());
        (closed, may_enter)
    }

    /// A client has gone.
    pub fn remove(&mut self, id: ClientId) {
        if let Some(link) = self.links.remove(&id) {
            link.connection().is_open.set(false);
        }
    }

    /// Forgets all clients. Their requests stay unanswered.
    pub fn clear(&mut self) {
        self.all()
            .map(|link| link.connection())
            .filter(|one| one.first_turn.is_some())
            .for_each(|one| one.is_open.set(false));
        self.links.clear();
    }

    /// A client's link, if it may still be answered.
    pub fn get(&self, id: &ClientId) -> Option<&Rc<L>> {
        self.links.get(id)
    }

    /// All such links.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Rc<L>> {
        self.links.values()
    }

    /// A5: counts the client that a volume is attached for, while it is on its way.
    pub(crate) fn expect(&mut self, volume: VolumeId, client: Weak<str>) {
        self.arriving.retain(|(_, other)| other.strong_count() > 0);
        self.arriving.push((volume, client));
    }

    /// The peer of each NBD connection, for the volumes that have any.
    pub fn nbd_peers(&self) -> HashMap<VolumeId, Vec<String>> {
        let mut peers = HashMap::<_, Vec<_>>::default();
        for one in self.all().map(|link| link.connection()) {
            if let (Opened::Volume(volume), Some(peer)) = (one.opened, &one.terms.nbd_peer) {
                peers.entry(volume).or_default().push(peer.clone());
            }
        }
        for (volume, peer) in &self.arriving {
            if let Some(peer) = peer.upgrade() {
                peers.entry(*volume).or_default().push(peer.to_string());
            }
        }
        peers
    }

    /// U3: writes that an earlier attachment had accepted may be lost.
    #[must_use]
    pub fn on_lossy(&mut self, volume: VolumeId) -> Vec<Rc<L>> {
        let relies = |one: &Connection| one.uses(volume) && one.continues;
        let closed = self.close(relies);
        // Even the answers to requests that have begun could show the loss.
        self.links.retain(|_, link| !relies(link.connection()));
        closed
    }

    /// U4: a volume's attachment has ended.
    #[must_use]
    pub fn on_fenced(&mut self, volume: VolumeId) -> Vec<Rc<L>> {
        self.close(|one| one.uses(volume))
    }

    /// U5: a volume has grown.
    #[must_use]
    pub fn on_resized(&mut self, volume: VolumeId) -> Vec<Rc<L>> {
        self.close(|one| one.uses(volume) && one.terms.identity.is_some())
    }

    /// T5, T6: lets a turn serve, but not the clients that have hung up or are from before its run. `has_hung_up` must
    /// also see a hang-up behind bytes that have not been read.
    #[must_use]
    pub fn on_turn_ready(
        &mut self,
        core: &mut Core,
        volume: VolumeId,
        has_hung_up: impl Fn(&L) -> bool,
        now: Moment,
    ) -> Vec<Rc<L>> {
        let run_since = core.last_turn(volume).map(|turn| turn.unbroken_since);
        let closed = self.close_links(|link| {
            let one = link.connection();
            one.uses(volume) && (one.first_turn < run_since || has_hung_up(link))
        });
        core.serve_turn(volume, now);
        closed
    }

    fn close(&mut self, is_meant: impl Fn(&Connection) -> bool) -> Vec<Rc<L>> {
        self.close_links(|link| is_meant(link.connection()))
    }

    fn close_links(&mut self, is_meant: impl Fn(&L) -> bool) -> Vec<Rc<L>> {
        let meant: Vec<_> = self.all().filter(|link| is_meant(link)).cloned().collect();
        meant.iter().for_each(|link| link.connection().is_open.set(false));
        // T3: the client of a shared volume repeats what stays unanswered, but would pass an error on to its guest.
        self.links.retain(|_, link| link.connection().is_open() || link.connection().first_turn.is_none());
        meant
    }
}
