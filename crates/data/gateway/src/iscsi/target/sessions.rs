//! How sessions begin and end.
//!
//! An initiator that comes back repeats what was unanswered, and then continues. What its former connection still holds
//! must never run after that, because it would undo newer writes. With the same ISID, the former session simply ends.
//! But libiscsi takes a new ISID each time, and so looks like a second path. So the commands of a new session wait
//! until each other session of that initiator has ended, or has shown that its peer is still there.

use super::{Phase, Target};
use crate::iscsi::action::{Action, Ending, Probe, SessionId};
use crate::iscsi::link::{Link, SessionMemory};
use crate::iscsi::member::{Entry, Member};
use crate::iscsi::usage::Presence;
use quoin_iscsi::Notice;
use quoin_scsi::InitiatorPort;
use quoin_types::{IscsiUsage, Moment};
use std::time::Duration;

/// How long the commands in flight may take once the gateway stops. It leaves time to tell the initiators.
const STOP_MAX: Duration = Duration::from_secs(4);
/// How long initiators may take to log out when the volume moves.
const LOG_OUT_MAX_S: u16 = 5;

impl<L: Link> Target<L> {
    /// Whether it takes new sessions.
    pub fn is_serving(&self) -> bool {
        self.common.phase == Phase::Serving
    }

    /// Whether this session exists.
    pub fn has_session(&self, port: &InitiatorPort, tsih: u16) -> bool {
        self.members.values().any(|member| member.port == *port && member.tsih == tsih)
    }

    /// The initiator of each session.
    pub fn initiators(&self) -> impl Iterator<Item = &str> {
        self.members.values().map(|member| member.port.name.as_str())
    }

    /// Who uses it.
    pub fn usage(&self, now: Moment) -> IscsiUsage {
        let present = self.members.values();
        let present = present
            .map(|member| Presence { initiator: &member.port.name, is_silent: member.link.is_silent() });
        self.absent.usage(present, self.logins, now)
    }

    /// A login waits for the volume's storage nodes. It counts as a client, or else logins at two gateways would take
    /// the volume from each other for as long as that lasts.
    pub fn on_login_waits(&mut self, initiator: &str, now: Moment) {
        self.absent.arrives(initiator.to_owned(), now);
    }

    /// Begins a session. Unless [`Target::is_serving`], it ends at once.
    pub fn open(&mut self, entry: Entry, link: L, now: Moment) -> SessionId {
        self.logins += 1;
        let id = SessionId(self.logins);
        let refusal = match self.common.phase {
            Phase::Serving => None,
            Phase::Stopping { .. } => Some(Ending::Stopping),
            Phase::Moving { .. } => Some(Ending::Moved),
            Phase::Ended => Some(Ending::Fenced),
        };
        if let Some(reason) = refusal {
            self.common.actions.push_back(Action::Close { session: id, link, reason });
            return id;
        }
        self.end_each(|former| former.port == entry.port, || Ending::Replaced, now);
        self.absent.returned(&entry.port.name);
        for other in self.members.values_mut().filter(|other| other.port.name == entry.port.name) {
            if let Some(probe) = self.common.probes.doubt(other.id, id, now) {
                other.send_probe(probe, &mut self.common);
            }
        }
        let nexus = self.common.unit.login(entry.port.clone(), entry.access, entry.cache);
        self.members.insert(id, Member::new(id, entry, nexus, link));
        self.resume_all(now);
        id
    }

    /// Whether a probe still needs an answer.
    pub fn awaits(&self, probe: Probe) -> bool {
        self.common.probes.awaits(probe)
    }

    /// The probed peer is still there: its initiator has two sessions.
    pub fn on_acknowledged(&mut self, probe: Probe, now: Moment) {
        if let Some(next) = self.common.probes.acknowledged(probe, now)
            && let Some(member) = self.members.get_mut(&probe.session)
        {
            member.send_probe(next, &mut self.common);
        }
        self.resume_all(now);
    }

    /// A session's connection has ended.
    pub fn on_broken(&mut self, id: SessionId, now: Moment) {
        self.close(id, Ending::Broken, now);
    }

    /// Ends a session. Its commands get no answer, and nothing waits for storage.
    pub fn close(&mut self, id: SessionId, reason: Ending, now: Moment) {
        self.end(id, reason, now);
        self.resume_all(now);
    }

    /// The gateway stops, probably to start again. Each session gets the answers that are in flight, and is then told
    /// that it may log in again at once.
    pub fn stop(&mut self, now: Moment) {
        if matches!(self.common.phase, Phase::Serving | Phase::Moving { .. }) {
            self.common.phase = Phase::Stopping { until: now + STOP_MAX };
            self.wind_down(now);
        }
    }

    /// The volume is to move to another gateway: asks the initiators to log out. [`Action::Release`] follows.
    pub fn hand_over(&mut self, now: Moment) {
        if self.is_serving() {
            self.common.phase = Phase::Moving { until: now + Duration::from_secs(LOG_OUT_MAX_S.into()) };
            for member in self.members.values_mut() {
                member.session.notify(Notice::LogOut { within_s: LOG_OUT_MAX_S }, &mut member.link);
            }
            self.wind_down(now);
        }
    }

    /// When [`Target::tick`] is needed next.
    pub fn deadline(&self) -> Option<Moment> {
        let end = match self.common.phase {
            Phase::Stopping { until } | Phase::Moving { until } => Some(until),
            Phase::Serving | Phase::Ended => None,
        };
        self.common.probes.next_due().map(|(until, _)| until).into_iter().chain(end).min()
    }

    /// Lets time pass.
    pub fn tick(&mut self, now: Moment) {
        while let Some((_, session)) = self.common.probes.next_due().filter(|(until, _)| now >= *until) {
            self.end(session, Ending::Silent, now);
        }
        self.resume_all(now);
    }

    /// Takes the next steps of a stop or a move.
    pub(super) fn wind_down(&mut self, now: Moment) {
        match self.common.phase {
            Phase::Stopping { until } => {
                self.end_each(|member| now >= until || !member.is_busy(), || Ending::Stopping, now);
                if self.members.is_empty() {
                    self.common.phase = Phase::Ended;
                }
            }
            Phase::Moving { until } if now >= until || self.members.is_empty() => {
                self.release(|| Ending::Moved, now);
            }
            Phase::Serving | Phase::Moving { .. } | Phase::Ended => {}
        }
    }

    pub(super) fn release(&mut self, reason: fn() -> Ending, now: Moment) {
        self.end_each(|_| true, reason, now);
        if std::mem::replace(&mut self.common.phase, Phase::Ended) != Phase::Ended {
            self.common.actions.push_back(Action::Release);
        }
    }

    pub(super) fn end_each(
        &mut self,
        is_meant: impl Fn(&Member<L>) -> bool,
        reason: fn() -> Ending,
        now: Moment,
    ) {
        while let Some(id) = self.members.values().find(|member| is_meant(member)).map(|member| member.id) {
            self.end(id, reason(), now);
        }
    }

    fn end(&mut self, id: SessionId, reason: Ending, now: Moment) {
        let Some(mut member) = self.members.remove(&id) else { return };
        member.forget(|_| true, &mut self.common);
        member.link.hold(SessionMemory::default());
        self.common.unit.logout(member.nexus);
        if matches!(reason, Ending::Stopping | Ending::Moved) {
            member.session.notify(Notice::Dropping, &mut member.link);
        }
        let is_back = self.common.probes.resolve(id);
        if reason.is_pause() && !is_back {
            self.absent.left(member.port.name, member.link.is_silent(), now);
        }
        self.common.actions.push_back(Action::Close { session: id, link: member.link, reason });
    }
}
