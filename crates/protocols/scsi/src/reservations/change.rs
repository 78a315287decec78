//! What each service action of PERSISTENT RESERVE OUT does to a copy of the table, and who is told.

use super::command::{ACTION_KEY, AskedKind, Wish};
use super::{Registration, Reservation, ReservationKind, Reservations, ReserveOut};
use crate::attention::Attention;
use crate::commands::SERVICE_ACTION;
use crate::{InitiatorPort, REGISTRATIONS_MAX, Sense, Status, Transfer};

/// A change of the persistent reservations that is not yet in force.
#[derive(Clone, Debug)]
pub struct Change {
    /// Who asks for it.
    by: InitiatorPort,
    pub(crate) table: Reservations,
    pub(crate) attentions: Vec<(InitiatorPort, Attention)>,
    pub(crate) aborted: Vec<InitiatorPort>,
    pub(crate) transfer: Transfer,
}

impl Change {
    /// The table after the change.
    pub fn table(&self) -> &Reservations {
        &self.table
    }

    pub(crate) fn plan(table: &Reservations, command: &ReserveOut) -> Result<Self, Status> {
        let ReserveOut { ref port, key, action_key, ref wish, transfer } = *command;
        let registered = table.key_of(port);
        let has_right_key = match *wish {
            Wish::Register { ignore_key, .. } => ignore_key || registered.unwrap_or(0) == key,
            _ => registered == Some(key),
        };
        if !has_right_key {
            return Err(Status::ReservationConflict);
        }
        let mut change = Self {
            by: port.clone(),
            table: table.clone(),
            attentions: Vec::new(),
            aborted: Vec::new(),
            transfer,
        };
        match *wish {
            Wish::Register { .. } if registered.is_none() && action_key == 0 => return Ok(change),
            Wish::Register { all_target_ports, aptpl, .. } => {
                match action_key {
                    0 => change.unregister(),
                    key => change.register(Registration { port: port.clone(), key, all_target_ports })?,
                }
                change.table.aptpl = aptpl;
            }
            Wish::Reserve(kind) => change.reserve(kind?)?,
            Wish::Release(kind) => change.release(kind)?,
            Wish::Clear => change.clear(),
            Wish::Preempt { kind, abort } => change.preempt(action_key, kind, abort)?,
            Wish::Move { ref to, unregister, aptpl } => {
                change.move_to(to, action_key, unregister)?;
                change.table.aptpl = aptpl;
            }
        }
        // SPC-4 6.15.2.
        if !matches!(wish, Wish::Reserve(_) | Wish::Release(_)) {
            change.table.generation = table.generation.wrapping_add(1);
        }
        Ok(change)
    }

    /// SPC-4 5.13.7.
    fn register(&mut self, new: Registration) -> Result<(), Sense> {
        let registrations = &mut self.table.registrations;
        match registrations.iter().position(|entry| entry.port == new.port) {
            Some(index) => registrations[index].key = new.key,
            None if registrations.len() >= REGISTRATIONS_MAX => return Err(Sense::TOO_MANY_REGISTRATIONS),
            None => registrations.push(new),
        }
        Ok(())
    }

    /// SPC-4 5.13.11.2.3.
    fn unregister(&mut self) {
        self.table.registrations.retain(|entry| entry.port != self.by);
        self.end_if_abandoned();
    }

    /// SPC-4 5.13.9.
    fn reserve(&mut self, kind: ReservationKind) -> Result<(), Status> {
        match self.table.kind() {
            None => self.establish(kind, self.by.clone()),
            Some(held) if held == kind && self.table.is_holder(&self.by) => {}
            Some(_) => return Err(Status::ReservationConflict),
        }
        Ok(())
    }

    /// SPC-4 5.13.11.2.2.
    fn release(&mut self, kind: AskedKind) -> Result<(), Sense> {
        if self.table.is_holder(&self.by) {
            if kind.ok() != self.table.kind() {
                return Err(Sense::INVALID_RELEASE);
            }
            self.end_reservation();
        }
        Ok(())
    }

    /// SPC-4 5.13.11.2.7.
    fn clear(&mut self) {
        self.tell_registrants(Attention::ReservationsPreempted);
        self.table.registrations.clear();
        self.table.reservation = None;
    }

    /// SPC-4 5.13.11.2.4 to 5.13.11.2.6.
    fn preempt(&mut self, key: u64, kind: AskedKind, abort: bool) -> Result<(), Status> {
        let takes_over = self.table.reservation_key() == Some(key);
        if key == 0 && !takes_over && self.table.reservation.is_some() {
            return Err(Sense::invalid_in_parameters(ACTION_KEY).into());
        }
        let is_named = |entry: &Registration| entry.key == key || (takes_over && key == 0);
        let named = self.table.registrations.iter().filter(|entry| is_named(entry));
        let named: Vec<InitiatorPort> = named.map(|entry| entry.port.clone()).collect();
        if named.is_empty() {
            return Err(Status::ReservationConflict);
        }
        self.table.registrations.retain(|entry| !is_named(entry) || (takes_over && entry.port == self.by));
        self.tell(named.clone(), Attention::RegistrationsPreempted);
        if takes_over {
            let kind = kind?;
            if self.table.kind() != Some(kind) {
                self.tell_registrants(Attention::ReservationsReleased);
            }
            self.establish(kind, self.by.clone());
        }
        self.end_if_abandoned();
        if abort {
            self.aborted = named;
        }
        Ok(())
    }

    /// SPC-4 5.13.8.
    fn move_to(&mut self, to: &InitiatorPort, key: u64, unregister: bool) -> Result<(), Status> {
        let kind = self.table.kind().ok_or(Sense::invalid_in_cdb(SERVICE_ACTION))?;
        if kind.is_held_by_all() || !self.table.is_holder(&self.by) {
            return Err(Status::ReservationConflict);
        }
        if key == 0 {
            return Err(Sense::invalid_in_parameters(ACTION_KEY).into());
        }
        self.register(Registration { port: to.clone(), key, all_target_ports: false })?;
        self.establish(kind, to.clone());
        if unregister {
            self.unregister();
        }
        Ok(())
    }

    fn establish(&mut self, kind: ReservationKind, holder: InitiatorPort) {
        self.table.reservation =
            Some(Reservation { kind, holder: (!kind.is_held_by_all()).then_some(holder) });
    }

    /// A reservation ends with the registration of its last holder (SPC-4 5.13.10).
    fn end_if_abandoned(&mut self) {
        if !self.table.registrations.iter().any(|entry| self.table.is_holder(&entry.port)) {
            self.end_reservation();
        }
    }

    fn end_reservation(&mut self) {
        if self.table.reservation.take().is_some_and(|ended| ended.kind.admits_registrants()) {
            self.tell_registrants(Attention::ReservationsReleased);
        }
    }

    fn tell_registrants(&mut self, attention: Attention) {
        self.tell(self.table.registrations.iter().map(|entry| entry.port.clone()).collect(), attention);
    }

    /// Nobody is told of their own change.
    fn tell(&mut self, ports: Vec<InitiatorPort>, attention: Attention) {
        self.attentions
            .extend(ports.into_iter().filter(|port| *port != self.by).map(|port| (port, attention)));
    }
}
