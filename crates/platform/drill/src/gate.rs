//! Q1: gets the managers' permission for a fault, and gives it back.

use crate::drill::{Drill, Halt, RECOVERY_MAX};
use crate::plan::Target;
use crate::{Fault, Kind, Member, Request, Sight, Site};
use quoin_api::v1;
use std::time::Duration;

/// For how long a refusal may be a passing one, unless somebody else's maintenance explains it.
const REFUSED_MAX: Duration = Duration::from_secs(15);
/// How long a maintenance outlasts the latest end of its fault. From then on, the managers see the absence themselves.
const MARGIN: Duration = Duration::from_secs(30);

/// A maintenance that the drill has announced.
pub(crate) struct Maintenance {
    /// A storage node, or a machine without any.
    name: String,
    machine: String,
}

impl Maintenance {
    /// Whether it has not expired, and nobody has ended it or announced another one in its place.
    fn stands(&self, sight: &Sight, owner: &str) -> bool {
        sight
            .machine(|machine| machine.name == self.machine)
            .is_some_and(|machine| machine.maintenance_ms > 0 && machine.maintenance_owner() == owner)
    }
}

pub(crate) fn check_no_maintenance(sight: &Sight) -> Result<(), String> {
    sight.in_maintenance().next().map_or(Ok(()), |name| Err(format!("{name} is in maintenance")))
}

impl<S: Site> Drill<S> {
    /// Waits until a fault is safe and would be noticed. Returns it with the last look before it.
    pub(crate) async fn clear(&mut self, kind: Kind, target: &Target) -> Result<(Fault, Sight), Halt> {
        let start = self.site.now();
        let mut refused_since = None;
        loop {
            let sight = self.until_healthy().await?;
            let fault = self.settings.aim(kind, target, &sight).map_err(Halt::Skip)?;
            let sight = self.bring_copy(&fault, sight).await?;
            let why = match self.ask_permission(&fault, target, &sight).await {
                Ok(last) => return Ok((fault, last)),
                Err(why) => why,
            };
            self.end_maintenance().await;
            let now = self.site.now();
            refused_since = refused_since.filter(|_| sight.in_maintenance().next().is_none());
            if now.since(*refused_since.get_or_insert(now)) >= REFUSED_MAX || now.since(start) >= RECOVERY_MAX
            {
                return Err(Halt::Skip(why));
            }
            self.wait(&why).await;
        }
    }

    /// Q2: a storage node's fault only matters if it has a copy.
    async fn bring_copy(&mut self, fault: &Fault, sight: Sight) -> Result<Sight, Halt> {
        match &fault.member {
            Member::Node(name) if sight.copy_on(name).is_none() => self.move_to(name, &sight).await,
            _ => Ok(sight),
        }
    }

    async fn ask_permission(
        &mut self,
        fault: &Fault,
        target: &Target,
        sight: &Sight,
    ) -> Result<Sight, String> {
        // A gateway is part of no majority, and needs no maintenance.
        let machine =
            sight.machine(|machine| machine.name == fault.machine).filter(|_| *target != Target::Gateway);
        if let Some(machine) = machine {
            let name = machine.nodes.first().unwrap_or(&machine.name).clone();
            // Nobody knows how long a machine takes to boot.
            let away = if fault.kind == Kind::Reboot { RECOVERY_MAX } else { fault.length };
            let length = self.cause_max() + away + MARGIN;
            self.announce(name.clone(), length).await?;
            self.maintenance = Some(Maintenance { name, machine: machine.name.clone() });
        }
        let last = self.look().await?;
        if self.maintenance.is_none() {
            check_no_maintenance(&last)?;
        }
        let lacks_copy = matches!(&fault.member, Member::Node(name) if last.copy_on(name).is_none());
        if lacks_copy || self.settings.aim(fault.kind, target, &last)? != *fault {
            return Err("the leader or the copies keep changing".to_owned());
        }
        last.unrest().map_or(Ok(last), Err)
    }

    /// Ends the drill's own maintenance. If that fails, it expires.
    pub(crate) async fn end_maintenance(&mut self) {
        if let Some(own) = &self.maintenance {
            _ = self.announce(own.name.clone(), Duration::ZERO).await;
        }
        self.maintenance = None;
    }

    async fn announce(&mut self, name: String, length: Duration) -> Result<(), String> {
        let for_ms = length.as_millis() as u64;
        let owner = self.site.name().to_owned();
        let request =
            v1::AnnounceMaintenanceRequest { name, for_ms, force: false, exclusive: for_ms > 0, owner };
        self.site.request(Request::Maintenance(request)).await
    }

    /// Why a fault that has not begun is no longer safe.
    pub(crate) fn new_danger(&self, fault: &Fault, sight: &Sight) -> Option<String> {
        if let Some(why) = sight.failure_beside(&fault.machine) {
            return Some(why);
        }
        match &self.maintenance {
            Some(own) if own.stands(sight, self.site.name()) => None,
            Some(_) => Some("somebody else has changed its maintenance".to_owned()),
            None => check_no_maintenance(sight).err(),
        }
    }
}
