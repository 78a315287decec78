//! What happens to a gateway during a migration.

use quoin_e2e::network::Link;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Roles};

#[derive(Clone, Copy, Debug)]
enum Kind {
    Killed,
    Frozen,
    /// Only its clients still reach it.
    CutOff,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    Source,
    Destination,
}

/// When a fault begins, relative to the switch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Moment {
    /// The destination has opened the disk and has the turn. The source needs it back.
    Before,
    /// The guest is stopped, and the source has the turn.
    At,
    /// The guest writes at the destination, and the source has yet to flush and end.
    After,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    kind: Kind,
    side: Side,
    pub(super) moment: Moment,
}

impl Fault {
    pub(super) fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for kind in [Kind::Killed, Kind::Frozen, Kind::CutOff] {
            for side in [Side::Source, Side::Destination] {
                all.extend([Moment::Before, Moment::At, Moment::After].map(|moment| Self {
                    kind,
                    side,
                    moment,
                }));
            }
        }
        all
    }
}

/// Begins and ends the fault of one migration, if it has one.
pub(super) struct Injector<'a> {
    roles: &'a mut Roles,
    /// In the order of [`Side`].
    gateways: [&'static str; 2],
    planned: Option<Fault>,
    active: Option<Fault>,
}

impl<'a> Injector<'a> {
    pub(super) fn new(roles: &'a mut Roles, gateways: [&'static str; 2], planned: Option<Fault>) -> Self {
        Self { roles, gateways, planned, active: None }
    }

    /// Begins the fault if it is planned for this moment.
    pub(super) fn reach(&mut self, moment: Moment) {
        let Some(fault) = self.planned.take_if(|fault| fault.moment == moment) else { return };
        let gateway = self.gateways[fault.side as usize];
        match fault.kind {
            Kind::Killed => self.roles.kill(gateway),
            Kind::Frozen => self.roles.signal(gateway, Signal::STOP),
            Kind::CutOff => {
                for process in ["manager-1", "node-1", "node-2", "node-3"] {
                    self.roles.network().set(gateway, process, Link::PARTITION);
                }
            }
        }
        self.active = Some(fault);
    }

    /// Ends the fault if it is on this side, but not before the managers have noticed it.
    pub(super) fn mend(&mut self, side: Side) {
        let Some(fault) = self.active.take_if(|fault| fault.side == side) else { return };
        let gateway = self.gateways[side as usize];
        self.roles.until_gateway_is(gateway, "unreachable");
        match fault.kind {
            Kind::Killed => self.roles.start_again("gateway", gateway),
            Kind::Frozen => self.roles.signal(gateway, Signal::CONT),
            Kind::CutOff => self.roles.network().heal(),
        }
        self.roles.until_gateway_is(gateway, "online");
    }
}
