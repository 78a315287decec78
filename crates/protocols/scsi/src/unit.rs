//! The logical unit: what the sessions of a volume share, and the checks that every command passes.

use crate::attention::{Attention, Attentions};
use crate::cdb::{Cdb, Field};
use crate::commands::{self, Conflicts, Kind};
use crate::primary::{self, inquiry, mode, supported};
use crate::reservations::Header;
use crate::step::Purpose;
use crate::{
    Answer, Awaited, BLOCK_BYTES, Change, Identity, InitiatorPort, Request, Reservations, ReserveOut, Sense,
    Status, Step, Transfer, block,
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A session with a logical unit. The unit never reuses one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Nexus(u64);

/// What a session may do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Everything.
    ReadWrite,
    /// It sees a write-protected disk, and cannot reserve it.
    ReadOnly,
}

/// When the writes of a session are durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteCache {
    /// Before they are answered.
    Disabled,
    /// With FUA, or after SYNCHRONIZE CACHE.
    Enabled,
}

/// What a task management function resets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reset {
    /// The logical unit.
    LogicalUnit,
    /// The whole target.
    Target,
}

/// What remains to do when a change of reservations is in force.
#[derive(Debug)]
pub struct Committed {
    /// The answer to the command.
    pub answer: Answer,
    /// The sessions whose other commands must be aborted, without responses, before that answer is sent.
    pub abort: Vec<Nexus>,
}

/// The disk as one session sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Disk {
    pub(crate) blocks: u64,
    pub(crate) access: Access,
    pub(crate) cache: WriteCache,
}

#[derive(Debug)]
struct Session {
    port: InitiatorPort,
    access: Access,
    cache: WriteCache,
    attentions: Attentions,
}

/// A volume as a SCSI disk.
///
/// A session lasts from [`login`](Self::login) to [`logout`](Self::logout). Each of its commands goes to
/// [`begin`](Self::begin), and then from [`Step`] to [`Step`] until it has an answer. The caller keeps the commands
/// that are in flight, so it is also the one to order and abort them.
#[derive(Debug)]
pub struct LogicalUnit {
    identity: Identity,
    blocks: u64,
    sessions: BTreeMap<Nexus, Session>,
    logins: u64,
    /// Who holds the reservation of RESERVE (6) or (10).
    reserved_by: Option<Nexus>,
    persistent: Reservations,
}

impl LogicalUnit {
    /// A unit without sessions.
    pub fn new(identity: Identity, size_bytes: u64, persistent: Reservations) -> Self {
        let blocks = size_bytes / u64::from(BLOCK_BYTES);
        Self { identity, blocks, sessions: BTreeMap::new(), logins: 0, reserved_by: None, persistent }
    }

    /// Begins a session. It is told of a reset, since anything may have happened while the initiator was away.
    pub fn login(&mut self, port: InitiatorPort, access: Access, cache: WriteCache) -> Nexus {
        self.logins += 1;
        let nexus = Nexus(self.logins);
        let mut attentions = Attentions::default();
        attentions.raise(Attention::PowerOnOrReset);
        self.sessions.insert(nexus, Session { port, access, cache, attentions });
        nexus
    }

    /// Ends a session, for whatever reason, and its RESERVE with it.
    pub fn logout(&mut self, nexus: Nexus) {
        self.sessions.remove(&nexus);
        self.reserved_by.take_if(|holder| *holder == nexus);
    }

    /// Sets the size, and tells all sessions if it is a new one.
    pub fn resize(&mut self, size_bytes: u64) {
        let blocks = size_bytes / u64::from(BLOCK_BYTES);
        if std::mem::replace(&mut self.blocks, blocks) != blocks {
            self.tell_all(Attention::CapacityChanged);
        }
    }

    /// Ends any RESERVE and tells all sessions (SAM-5 6.3.3). Persistent reservations stay.
    pub fn reset(&mut self, reset: Reset) {
        self.reserved_by = None;
        self.tell_all(match reset {
            Reset::LogicalUnit => Attention::LogicalUnitReset,
            Reset::Target => Attention::PowerOnOrReset,
        });
    }

    /// Tells a session that another one has aborted some of its commands (SAM-5 5.6).
    pub fn commands_cleared(&mut self, nexus: Nexus) {
        if let Some(session) = self.sessions.get_mut(&nexus) {
            session.attentions.raise(Attention::CommandsCleared);
        }
    }

    /// Begins a command. Only here is it checked against reservations (SPC-4 5.13.1).
    pub fn begin(&mut self, nexus: Nexus, request: Request<'_>) -> Step {
        let step = match request.lun {
            0 => self.dispatch(nexus, request),
            _ => absent_unit(request).map_err(Status::from),
        };
        step.unwrap_or_else(|status| Step::end(status, Transfer::None))
    }

    /// Continues a command with the data that [`Step::Receive`] asked for. Any more is ignored.
    pub fn received(&self, awaited: Awaited, mut data: Bytes) -> Step {
        let Awaited { bytes, transfer, purpose } = awaited;
        data.truncate(bytes as usize);
        let step = match purpose {
            _ if data.len() < bytes as usize => Err(Sense::INVALID_INFORMATION_UNIT),
            Purpose::Block(command) => command.received(data, self.blocks, transfer),
            Purpose::ModeSelect(select) => select.check(&data).map(|()| Step::end(Status::Good, transfer)),
            Purpose::ReserveOut(header) => header.received(&data).map(Step::Reserve),
        };
        step.unwrap_or_else(|sense| Step::end(sense, transfer))
    }

    /// Works out what a PERSISTENT RESERVE OUT changes. The caller makes [`Change::table`] durable and calls
    /// [`commit`](Self::commit), and plans no other change meanwhile.
    ///
    /// # Errors
    /// The answer, good or bad, if there is nothing to commit.
    pub fn plan(&self, command: &ReserveOut) -> Result<Change, Answer> {
        let status = match Change::plan(&self.persistent, command) {
            _ if self.reserved_by.is_some() => Status::ReservationConflict,
            Ok(change) if change.table != self.persistent => return Ok(change),
            Ok(_) => Status::Good,
            Err(status) => status,
        };
        Err(Answer::new(status, command.transfer))
    }

    /// Whether a command should wait until `change` is committed: it concerns reservations, or would be refused then.
    pub fn depends_on(&self, change: &Change, nexus: Nexus, request: Request<'_>) -> bool {
        let (0, Some(session), Ok((kind, cdb))) =
            (request.lun, self.sessions.get(&nexus), commands::parse(request.cdb))
        else {
            return false;
        };
        let conflicts = |table| session.is_kept_out(kind.conflicts(cdb), None, table);
        matches!(kind, Kind::ReserveIn(_) | Kind::Reserve | Kind::Release)
            || (conflicts(&change.table) && !conflicts(&self.persistent))
    }

    /// Puts a durable change in force, even if the session that asked for it is gone.
    pub fn commit(&mut self, change: Change) -> Committed {
        let mut abort = Vec::new();
        for (nexus, session) in &mut self.sessions {
            for (_, attention) in change.attentions.iter().filter(|(port, _)| *port == session.port) {
                session.attentions.raise(*attention);
            }
            if change.aborted.contains(&session.port) {
                abort.push(*nexus);
            }
        }
        self.persistent = change.table;
        Committed { answer: Answer::new(Status::Good, change.transfer), abort }
    }

    /// The persistent reservations in force.
    pub fn reservations(&self) -> &Reservations {
        &self.persistent
    }

    fn tell_all(&mut self, attention: Attention) {
        self.sessions.values_mut().for_each(|session| session.attentions.raise(attention));
    }

    fn dispatch(&mut self, nexus: Nexus, request: Request<'_>) -> Result<Step, Status> {
        let session = self.sessions.get_mut(&nexus).ok_or(Sense::INTERNAL_FAILURE)?;
        let holds_reserve = self.reserved_by.map(|holder| holder == nexus);
        let (kind, cdb) = session.admit(request.cdb, holds_reserve, &self.persistent)?;
        let disk = Disk { blocks: self.blocks, access: session.access, cache: session.cache };
        let offered_bytes = request.data_out_bytes;
        let on_disk = block::Command { cdb, disk, offered_bytes };
        Ok(match kind {
            Kind::Read => on_disk.read()?,
            Kind::Write => on_disk.write()?,
            Kind::Verify => on_disk.verify()?,
            Kind::WriteAndVerify => on_disk.write_and_verify()?,
            Kind::WriteSame => on_disk.write_same()?,
            Kind::CompareAndWrite => on_disk.compare_and_write()?,
            Kind::Unmap => on_disk.unmap()?,
            Kind::FormatUnit => on_disk.format_unit()?,
            Kind::GetLbaStatus => on_disk.get_lba_status()?,
            Kind::PreFetch => on_disk.pre_fetch()?,
            Kind::SynchronizeCache => on_disk.synchronize_cache()?,
            Kind::StartStopUnit => on_disk.start_stop_unit()?,
            Kind::ReadCapacity10 => on_disk.read_capacity_10(),
            Kind::ReadCapacity16 => on_disk.read_capacity_16(),
            Kind::TestUnitReady => Step::good(),
            Kind::Inquiry => inquiry::inquiry(cdb, Some((&self.identity, disk.cache)))?,
            Kind::RequestSense => {
                primary::request_sense(cdb, session.attentions.take().unwrap_or(Sense::NONE))
            }
            Kind::ReportLuns => primary::report_luns(cdb)?,
            Kind::SendDiagnostic => primary::send_diagnostic(cdb)?,
            Kind::ModeSense => mode::sense(cdb, disk)?,
            Kind::ModeSelect => mode::select(cdb, disk, offered_bytes)?,
            Kind::ReportOpcodes => supported::opcodes(cdb)?,
            Kind::ReportTaskFunctions => supported::task_functions(cdb),
            Kind::ReserveIn(report) => Step::reply(report.encode(&self.persistent), cdb.count()),
            Kind::ReserveOut(action) => Header::begin(action, cdb, &session.port, offered_bytes)?,
            Kind::Reserve | Kind::Release => {
                let has_persistent = self.persistent.admits(&session.port);
                self.reserve_or_release(kind, cdb, nexus, has_persistent)?
            }
        })
    }

    /// SPC-2 5.5.1, with the exceptions of SPC-4 5.13.3.
    fn reserve_or_release(
        &mut self,
        kind: Kind,
        cdb: Cdb<'_>,
        nexus: Nexus,
        has_persistent: bool,
    ) -> Result<Step, Status> {
        const THIRD_PARTY: Field = Field::bit(1, 4);
        const EXTENT: Field = Field::bit(1, 0);
        cdb.forbid(THIRD_PARTY)?;
        cdb.forbid(EXTENT)?;
        match kind {
            // This comes first, because a registration that was in progress may have been committed since the RESERVE.
            Kind::Release if self.reserved_by == Some(nexus) => self.reserved_by = None,
            _ if has_persistent => {}
            _ if !self.persistent.registrations.is_empty() => return Err(Status::ReservationConflict),
            Kind::Reserve => self.reserved_by = Some(nexus),
            _ => {}
        }
        Ok(Step::good())
    }
}

impl Session {
    /// `holds_reserve` is `None` if nobody does.
    fn is_kept_out(
        &self,
        conflicts: Conflicts,
        holds_reserve: Option<bool>,
        persistent: &Reservations,
    ) -> bool {
        match conflicts {
            Conflicts::Never => false,
            _ if holds_reserve == Some(false) => true,
            Conflicts::WithReserve => false,
            Conflicts::WithAnyReserve => holds_reserve.is_some(),
            Conflicts::LikeRead => !persistent.lets_read(&self.port),
            Conflicts::LikeWrite => !persistent.lets_write(&self.port),
        }
    }

    /// The checks for all commands, in the order of SAM-5 5.3.3.
    fn admit<'a>(
        &mut self,
        cdb: &'a [u8; 16],
        holds_reserve: Option<bool>,
        persistent: &Reservations,
    ) -> Result<(Kind, Cdb<'a>), Status> {
        let parsed = commands::parse(cdb);
        let conflicts =
            parsed.is_ok_and(|(kind, cdb)| self.is_kept_out(kind.conflicts(cdb), holds_reserve, persistent));
        if conflicts && !self.attentions.has_reset() {
            return Err(Status::ReservationConflict);
        }
        if !parsed.is_ok_and(|(kind, _)| kind.is_always_answered())
            && let Some(attention) = self.attentions.take()
        {
            return Err(attention.into());
        }
        let (kind, cdb) = parsed?;
        cdb.check_control()?;
        if self.access == Access::ReadOnly && kind.needs_write_access() {
            return Err(Sense::WRITE_PROTECTED.into());
        }
        Ok((kind, cdb))
    }
}

/// Answers for a LUN that does not exist (SAM-5 5.11).
fn absent_unit(request: Request<'_>) -> Result<Step, Sense> {
    match commands::parse(request.cdb) {
        Ok((Kind::Inquiry, cdb)) => inquiry::inquiry(cdb, None),
        Ok((Kind::ReportLuns, cdb)) => primary::report_luns(cdb),
        Ok((Kind::RequestSense, cdb)) => Ok(primary::request_sense(cdb, Sense::NO_SUCH_UNIT)),
        _ => Err(Sense::NO_SUCH_UNIT),
    }
}
