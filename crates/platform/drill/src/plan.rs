//! Which steps a drill takes, and whom its faults hit.

use crate::{Fault, Kind, Member, Sight, is_host};
use quoin_api::v1;
use std::time::Duration;

/// What the user has asked for.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The kinds of faults. Without any, the drill breaks nothing.
    pub kinds: Vec<Kind>,
    /// The only machines to hit; all if it is empty.
    pub machines: Vec<String>,
    /// Whether a person causes the faults, so that only their effect shows when they begin.
    pub is_by_hand: bool,
    /// Whether the user's own load would not survive the gateway.
    pub spares_gateway: bool,
    /// The host name of the machine that the drill runs on.
    pub host: String,
    /// How long a fault lasts, and the step without one.
    pub step_time: Duration,
    /// Steps are repeated until this time has passed.
    pub repeat_for: Duration,
    /// The longest that a request may take.
    pub pause_max: Option<Duration>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Task {
    Load,
    Snapshot,
    Grow,
    Move,
    /// Drops a copy and makes it again, where no node is free to take one.
    Rebuild,
    /// Moves a copy to this storage node, which no other step has used.
    Visit(String),
    Break(Kind, Target),
}

/// Who leads or serves may change, so a target only becomes a [`Fault`] at the last moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Target {
    Node { machine: String, name: String },
    Leader,
    Gateway,
}

impl Task {
    pub(crate) fn title(&self) -> String {
        match self {
            Self::Load => "no fault".to_owned(),
            Self::Snapshot => "take a snapshot".to_owned(),
            Self::Grow => "grow the volume".to_owned(),
            Self::Move => "move a copy".to_owned(),
            Self::Rebuild => "rebuild a copy".to_owned(),
            Self::Visit(name) => format!("test the disk of {name}"),
            Self::Break(Kind::Cut, Target::Node { machine, .. }) => format!("cut off machine {machine}"),
            Self::Break(Kind::Reboot, Target::Node { machine, .. }) => format!("reboot machine {machine}"),
            Self::Break(kind, Target::Node { name, .. }) => format!("{} storage node {name}", kind.name()),
            Self::Break(kind, Target::Leader) => format!("{} the leading manager", kind.name()),
            Self::Break(kind, Target::Gateway) => format!("{} this gateway", kind.name()),
        }
    }
}

impl Settings {
    /// The machines that may be hit.
    pub fn chosen<'a>(&self, status: &'a v1::ClusterStatus) -> Vec<&'a v1::Machine> {
        let is_chosen =
            |machine: &&v1::Machine| self.machines.is_empty() || self.machines.contains(&machine.name);
        status.machines.iter().filter(is_chosen).collect()
    }

    /// The gateways that may be killed or cut off. The user is warned before the drill has a volume. So unless a gateway
    /// is known to be on this host, any could turn out to be the drill's.
    pub fn gateways_at_risk(&self, status: &v1::ClusterStatus) -> Vec<String> {
        let is_local = |machine: &v1::Machine| !machine.gateways.is_empty() && is_host(machine, &self.host);
        let is_known = status.machines.iter().any(is_local);
        let kills = self.kinds.contains(&Kind::Kill) && !self.spares_gateway;
        let hits_machines = self.kinds.iter().any(|kind| kind.hits_machine());
        let at_risk = self.chosen(status).into_iter().filter(|machine| match is_local(machine) {
            true => kills,
            false => (kills && !is_known) || (hits_machines && !machine.nodes.is_empty()),
        });
        at_risk.flat_map(|machine| machine.gateways.clone()).collect()
    }

    /// The steps of a round, which is counted from 0.
    pub(crate) fn round(&self, round: usize, sight: &Sight) -> Vec<Task> {
        let copy = if sight.spare_node().is_some() { Task::Move } else { Task::Rebuild };
        let mut tasks = match round {
            0 => vec![Task::Load, Task::Snapshot, Task::Grow, copy],
            _ if self.kinds.is_empty() => vec![Task::Load, Task::Snapshot, copy],
            _ => Vec::new(),
        };
        tasks.extend(self.for_nodes(round, sight));
        let of_processes = self.kinds.iter().filter(|kind| !kind.hits_machine());
        tasks.extend(of_processes.map(|kind| Task::Break(*kind, Target::Leader)));
        // Freezing the gateway would only measure how long it was frozen.
        tasks.extend(self.kinds.contains(&Kind::Kill).then_some(Task::Break(Kind::Kill, Target::Gateway)));
        tasks
    }

    /// Deals the kinds out to the machines, until each of both has had a turn. Later rounds pair them differently, and
    /// then go on to other disks.
    fn for_nodes(&self, round: usize, sight: &Sight) -> Vec<Task> {
        let mut machines = self.chosen(&sight.status);
        machines.retain(|machine| !machine.nodes.is_empty());
        // The first kinds are those that the drill's own machine can get.
        machines.sort_by_key(|machine| !self.is_own(machine, sight));
        if machines.is_empty() || self.kinds.is_empty() {
            return Vec::new();
        }
        let mut tasks = Vec::new();
        for turn in 0..machines.len().max(self.kinds.len()) {
            let kind = self.kinds[(turn + round) % self.kinds.len()];
            let mut in_turn = (turn..turn + machines.len()).map(|index| machines[index % machines.len()]);
            let machine =
                in_turn.find(|one| !kind.hits_machine() || !self.is_own(one, sight)).unwrap_or(machines[0]);
            let name = machine.nodes[round / self.kinds.len() % machine.nodes.len()].clone();
            tasks.push(Task::Break(kind, Target::Node { machine: machine.name.clone(), name }));
        }
        tasks.dedup();
        tasks
    }

    fn is_own(&self, machine: &v1::Machine, sight: &Sight) -> bool {
        let serves = |gateway: &String| sight.volume.serving_gateway() == Some(gateway.as_str());
        machine.gateways.iter().any(serves) || is_host(machine, &self.host)
    }

    /// The fault for a target as things are now, or why there must be none.
    pub(crate) fn aim(&self, kind: Kind, target: &Target, sight: &Sight) -> Result<Fault, String> {
        let (member, machine) = find(target, sight).ok_or("the managers do not know its machine")?;
        let name = &machine.name;
        if !self.machines.is_empty() && !self.machines.contains(name) {
            return Err(format!("it is on {name}, which --machines leaves out"));
        }
        if kind.hits_machine() && self.is_own(machine, sight) {
            return Err(format!("the drill itself needs {name}"));
        }
        // The managers allow that, since clients do not wait for them. But the drill would be blind.
        let voters = sight.status.managers.iter().filter(|one| one.role() == v1::ManagerRole::Voter).count();
        let lost =
            if kind.hits_machine() { machine.managers.len() } else { usize::from(*target == Target::Leader) };
        if lost > 0 && 2 * lost >= voters {
            return Err("the cluster managers would have no majority".to_owned());
        }
        if let Member::Gateway(gateway) = &member {
            if self.spares_gateway {
                return Err("only a --run command that uses $DEVICE survives that".to_owned());
            }
            if !self.gateways_at_risk(&sight.status).contains(gateway) {
                return Err(format!("it is on {name}, and not on this machine"));
            }
        }
        let restarts_at_once = kind == Kind::Reboot || *target == Target::Gateway;
        let length = if restarts_at_once { Duration::ZERO } else { self.step_time };
        Ok(Fault { kind, machine: name.clone(), member, length })
    }
}

fn find<'a>(target: &Target, sight: &'a Sight) -> Option<(Member, &'a v1::Machine)> {
    let member = match target {
        Target::Node { name, .. } => Member::Node(name.clone()),
        Target::Leader => Member::Manager(sight.status.managers.iter().find(|one| one.leader)?.id),
        Target::Gateway => Member::Gateway(sight.volume.serving_gateway()?.to_owned()),
    };
    let machine = sight.machine(|machine| match &member {
        Member::Node(name) => machine.nodes.contains(name),
        Member::Manager(number) => machine.managers.contains(number),
        Member::Gateway(name) => machine.gateways.contains(name),
    })?;
    Some((member, machine))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sight::tests::three_machines;

    fn with(kinds: &[Kind]) -> Settings {
        let step_time = Duration::from_secs(7);
        Settings {
            kinds: kinds.to_vec(),
            host: "host-3.example.net".to_owned(),
            step_time,
            ..Settings::default()
        }
    }

    /// The arguments of each fault, or why it is skipped.
    fn faults(settings: &Settings, round: usize, sight: &Sight) -> Vec<String> {
        let aimed = settings.round(round, sight).into_iter().filter_map(|task| match task {
            Task::Break(kind, target) => Some(settings.aim(kind, &target, sight)),
            _ => None,
        });
        aimed.map(|aimed| aimed.map_or_else(|why| why, |fault| fault.arguments().join(" "))).collect()
    }

    #[test]
    fn a_round_has_every_kind_and_every_machine() {
        let expected = [
            "kill host-3 storage-node/host-3-a 7",
            "freeze host-1 storage-node/host-1-a 7",
            "cut host-2 storage-node/host-2-a 7",
            "reboot host-1 storage-node/host-1-a 0",
            "kill host-2 cluster-manager/2 7",
            "freeze host-2 cluster-manager/2 7",
            "kill host-3 gateway/host-3 0",
        ];
        assert_eq!(faults(&with(&Kind::ALL), 0, &three_machines()), expected);
        assert_eq!(faults(&with(&Kind::ALL), 4, &three_machines())[0], "kill host-3 storage-node/host-3-b 7");
        assert!(faults(&with(&[]), 0, &three_machines()).is_empty());
    }

    #[test]
    fn neither_the_drills_machine_nor_its_gateways_is_cut_off() {
        let mut settings = Settings { host: "host-1".to_owned(), ..with(&[Kind::Cut]) };
        assert_eq!(faults(&settings, 0, &three_machines()), ["cut host-2 storage-node/host-2-a 7"]);
        settings.machines = vec!["host-3".to_owned()];
        assert_eq!(faults(&settings, 0, &three_machines()), ["the drill itself needs host-3"]);
    }

    #[test]
    fn the_managers_keep_their_majority() {
        let mut sight = three_machines();
        sight.status.managers.truncate(2);
        let settings = Settings { machines: vec!["host-2".to_owned()], ..with(&[Kind::Freeze, Kind::Cut]) };
        assert_eq!(faults(&settings, 0, &sight)[1..], ["the cluster managers would have no majority"; 2]);
    }

    #[test]
    fn no_gateway_is_hit_without_a_warning() {
        let sight = three_machines();
        let on = |host: &str| Settings { host: host.to_owned(), ..with(&[Kind::Kill]) };
        assert!(with(&[Kind::Freeze]).gateways_at_risk(&sight.status).is_empty());
        assert_eq!(with(&[Kind::Cut]).gateways_at_risk(&sight.status), ["host-1", "host-2"]);
        assert_eq!(on("host-3").gateways_at_risk(&sight.status), ["host-3"]);
        assert_eq!(on("a-pod").gateways_at_risk(&sight.status).len(), 3);
        assert!(on("host-1").aim(Kind::Kill, &Target::Gateway, &sight).is_err());
    }
}
