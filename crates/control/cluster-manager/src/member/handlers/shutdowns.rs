//! Tells a machine that is shutting down whether its roles may stop.
//!
//! When all machines shut down together, the idle ones are done first. If they stopped, the others could not write their
//! filesystems back. So they wait for the clients of every machine that is shutting down, too. A machine that shuts down
//! alone does not wait, unless clients need it. This is only advice: the machine limits its wait itself.

use crate::live::Presence;
use crate::machines::{Machine, Machines};
use crate::member::step::{Context, Next, Step};
use crate::stopping::Stopping;
use crate::view::excluded::first_few;
use quoin_api::v1;
use quoin_cluster::{Process, Volume};
use quoin_types::GatewayId;
use quoin_types::identity::{Principal, Role};
use std::time::Duration;

/// How much later than the first machine the last one may get the order to shut down. A UPS tells them one after the
/// other.
const SPREAD_MAX: Duration = Duration::from_secs(60);
/// How long a machine that clients need waits for a sign that it is not shutting down alone.
const ALONE_AFTER: Duration = Duration::from_secs(5);

/// Records that a machine is shutting down, and answers what it should wait for.
pub(crate) fn report(
    request: &v1::ReportShutdownRequest,
    cx: &mut Context<'_>,
) -> Next<v1::ReportShutdownReply> {
    let machines = Machines::from_reports(cx.state, cx.live);
    let named = || request.names.iter().find_map(|name| machines.called(name));
    // A machine that runs no role is in nobody's way.
    let wait_for = caller(cx).and_then(|process| machines.of(&process)).or_else(named).and_then(|own| {
        let waited = cx.live.record_shutdown(&own.id, request.has_disks);
        Leaving { cx, machines: &machines, own }.obstacle(waited)
    });
    Ok(Step::Answer(v1::ReportShutdownReply { wait_for: wait_for.unwrap_or_default() }))
}

/// The process whose identity the caller has. It speaks only for the machine that it is known to run on.
fn caller(cx: &Context<'_>) -> Option<Process> {
    let Principal { role, name } = cx.caller.principal()?;
    match role {
        Role::StorageNode => Some(Process::Node(cx.state.node_named(name)?.id)),
        Role::Gateway => Some(Process::Gateway(GatewayId(name.clone()))),
        Role::Mover => Some(Process::Mover(name.clone())),
        _ => None,
    }
}

/// A machine that is shutting down.
struct Leaving<'a> {
    cx: &'a Context<'a>,
    machines: &'a Machines,
    own: &'a Machine,
}

impl Leaving<'_> {
    fn obstacle(&self, waited: Duration) -> Option<String> {
        let live = &*self.cx.live;
        let is_other = |machine: &&Machine| machine.id != self.own.id;
        let leaving = self.machines.all().iter().filter(|machine| live.shutdown_of(&machine.id).is_some());
        let is_joint = leaving.clone().any(|machine| is_other(&machine));
        // Its own gateway counts, too: the clients that are left there run on other computers, with the same UPS.
        if is_joint && let Some(names) = names(leaving.filter(|machine| self.has_clients(machine))) {
            return Some(format!("volumes are still in use on {names}"));
        }
        let users = names(self.machines.all().iter().filter(is_other).filter(|one| self.has_clients(one)))?;
        if is_joint {
            return (waited < SPREAD_MAX)
                .then(|| format!("volumes are in use on {users}, which may shut down, too"));
        }
        let patience = if self.may_follow_another() { SPREAD_MAX } else { ALONE_AFTER };
        (waited < patience).then(|| self.harm()).flatten()
    }

    fn has_clients(&self, machine: &Machine) -> bool {
        let (state, live) = (self.cx.state, &*self.cx.live);
        let serves = |process: &Process| match process {
            Process::Gateway(id) => state.volumes_attached_to(id).any(|volume| self.is_used(volume)),
            _ => false,
        };
        // A disk is no client while its process is being replaced.
        live.shutdown_of(&machine.id).is_some_and(|shutdown| shutdown.has_disks)
            || machine.processes.iter().any(serves)
    }

    /// A machine that begins to shut down can be too busy to report, just when its clients have the most to write.
    fn is_used(&self, volume: &Volume) -> bool {
        let live = &*self.cx.live;
        let silence = volume.serving().and_then(|attachment| live.gateway_silence(&attachment.gateway));
        live.in_use(volume, None).is_some() || silence.is_some_and(|silence| silence < SPREAD_MAX)
    }

    /// Whether another machine has gone lately. If that had the leader, its report has gone with it.
    fn may_follow_another(&self) -> bool {
        let live = &*self.cx.live;
        let mut absent =
            self.cx.state.nodes().values().filter(|node| live.node_presence(node) != Presence::Online);
        live.led_for() < SPREAD_MAX || absent.any(|node| live.node_silence(node) < SPREAD_MAX)
    }

    /// Why the clients of other machines need this one.
    fn harm(&self) -> Option<String> {
        let cx = self.cx;
        let is_used_elsewhere = |volume: &Volume| {
            let is_here = |gateway| self.own.processes.contains(&Process::Gateway(gateway));
            self.is_used(volume) && volume.serving().is_some_and(|at| !is_here(at.gateway.clone()))
        };
        let stopping = Stopping::new(cx.view(), &self.own.processes);
        let voters = cx.consensus.voters_heard(cx.live.patience(), cx.now);
        stopping.harms_volumes(is_used_elsewhere).or_else(|| stopping.stalls_managers(&voters))
    }
}

/// A few of the machines' names, if there are any.
fn names<'a>(machines: impl Iterator<Item = &'a Machine>) -> Option<String> {
    let names: Vec<String> = machines.map(|machine| machine.name.clone()).collect();
    (!names.is_empty()).then(|| first_few(&names))
}
