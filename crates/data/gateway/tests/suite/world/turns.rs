//! The world's volume as a shared one. The tests play the cluster managers, and the other gateways do nothing.

use super::{CLUSTER, VOLUME, World};
use quoin_gateway::connections::{ClientId, Connection, Connections, HasConnection, Terms};
use quoin_gateway::control::{AttachmentInfo, Description};
use quoin_gateway::core::{Attachment, ClientOperation, Output, Published, Ticket, View, ViewedVolume};
use quoin_types::collections::HashMap;
use quoin_types::{Epoch, Purpose};
use std::cell::Cell;
use std::rc::Rc;

pub(crate) struct Client {
    connection: Connection,
    pub(crate) has_hung_up: Cell<bool>,
}

impl HasConnection for Client {
    fn connection(&self) -> &Connection {
        &self.connection
    }
}

#[derive(Default)]
pub(crate) struct Turns {
    pub(super) is_shared: bool,
    is_ready: bool,
    senders: HashMap<Ticket, ClientId>,
    pub(crate) connections: Connections<Client>,
    /// How often the core has asked for a turn, and dismissed a client that offers to freeze.
    pub(crate) asked: usize,
    pub(crate) dismissed: usize,
}

impl Turns {
    pub(super) fn note(&mut self, output: &Output) {
        match output {
            Output::AskForTurn(_) => self.asked += 1,
            Output::Freezer(_, None) => self.dismissed += 1,
            Output::TurnReady(_) => self.is_ready = true,
            Output::Fenced(id) => drop(self.connections.on_fenced(*id)),
            Output::Reply(ticket, Err(_)) => {
                let client = self.senders.get(ticket).and_then(|id| self.connections.get(id));
                assert!(client.is_none(), "T3: a client gets an error");
            }
            _ => {}
        }
    }
}

impl World {
    /// Replaces the ordinary attachment with a first turn.
    pub(crate) fn share(&mut self) {
        self.turns.is_shared = true;
        self.core.detach(VOLUME, self.now);
        self.give_turn(1);
    }

    pub(crate) fn give_turn(&mut self, run_since: u64) {
        self.epoch += 1;
        let turn = Attachment {
            epoch: Epoch(self.epoch),
            unbroken_since: Epoch(run_since),
            void: None,
            purpose: Purpose::Clients,
            revision: self.epoch,
        };
        self.core.take_turn(self.spec.clone(), turn, &self.keys.ciphers, self.now);
        self.core.on_asked_for_turn(VOLUME);
        self.carry_out_core();
    }

    /// The publication while another gateway waits.
    pub(crate) fn published(&self) -> Published {
        let yielding = Some(Epoch(self.epoch));
        Published { id: VOLUME, size_bytes: self.spec.size_bytes, run_since: Epoch(1), yielding }
    }

    pub(crate) fn name_successor(&mut self) {
        let shown = ViewedVolume {
            spec: self.spec.clone(),
            epoch: Epoch(self.epoch),
            instance: self.core.instance(),
            purpose: Purpose::Clients,
            lossy: false,
            taking: Vec::new(),
            grouped: Default::default(),
            freeze: Default::default(),
        };
        self.show_shared(vec![shown], vec![self.published()]);
    }

    pub(crate) fn show_shared(&mut self, volumes: Vec<ViewedVolume>, published: Vec<Published>) {
        self.core.on_view(&View { revision: self.epoch, volumes, published, nodes: Vec::new() }, self.now);
        self.carry_out_core();
    }

    pub(crate) fn open_connection(&mut self) -> ClientId {
        let Attachment { epoch, unbroken_since, .. } = self.core.last_turn(VOLUME).unwrap();
        let attachment = AttachmentInfo { cluster: CLUSTER, volume: VOLUME, epoch, unbroken_since };
        let told = Description {
            id: VOLUME,
            size_bytes: self.spec.size_bytes,
            read_only: false,
            is_encrypted: false,
            is_shared: true,
            attachment,
        };
        let connection = Connection::to_volume(&told, Some(told), Terms::default()).unwrap();
        self.turns.connections.add(Rc::new(Client { connection, has_hung_up: Cell::new(false) })).0
    }

    pub(crate) fn submit_as(&mut self, id: ClientId, operation: ClientOperation) -> Ticket {
        self.next_ticket += 1;
        let ticket = Ticket(self.next_ticket);
        self.turns.senders.insert(ticket, id);
        let client = self.turns.connections.get(&id).expect("it is connected");
        assert!(client.connection.submit(&mut self.core, ticket, operation, self.now));
        self.carry_out_core();
        ticket
    }

    pub(super) fn serve_turn_if_ready(&mut self) {
        if std::mem::take(&mut self.turns.is_ready) {
            let has_hung_up = |client: &Client| client.has_hung_up.get();
            drop(self.turns.connections.on_turn_ready(&mut self.core, VOLUME, has_hung_up, self.now));
            self.carry_out_core();
        }
    }
}
