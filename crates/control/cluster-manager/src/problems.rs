//! What is wrong with the cluster, in words, worst first: as a flat list of findings, and folded by `causes`.

mod backups;
mod blame;
mod causes;
mod disks;
mod headline;
mod identity;
mod initiators;
mod keys;
mod limits;
mod links;
mod losses;
mod lost_blocks;
mod managers;
mod nodes;
mod outside;
pub(crate) mod safety;
mod sources;
mod triage;
mod turns;
mod useless;
mod volumes;

pub(crate) use blame::Blame;
pub(crate) use keys::lacks_key;
pub use losses::advice;
pub(crate) use outside::notes;
pub(crate) use triage::Triage;

use crate::live::Presence;
use crate::machines::Machines;
use crate::remark::Remark;
use crate::view::{View, excluded::first_few};
use causes::Causes;
use quoin_api::v1;
use quoin_cluster::planner::repair::Outage;
use quoin_cluster::{Process, Volume};
use quoin_diagnosis::causes::alone;
use quoin_types::{GatewayId, NodeId, VolumeId};
use safety::Census;
use std::time::Duration;

/// How bad a problem is, worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Rank {
    /// Clients are waiting.
    Stalled,
    /// The next failure may make clients wait.
    Endangered,
    /// Somebody should look at it.
    Notable,
}

impl Rank {
    fn to_message(self) -> i32 {
        let rank = match self {
            Self::Stalled => v1::FindingRank::Stalled,
            Self::Endangered => v1::FindingRank::Endangered,
            Self::Notable => v1::FindingRank::Notable,
        };
        rank.into()
    }
}

type Problem = (Rank, Remark);

/// What a problem is about.
#[derive(Clone, Debug)]
enum Subject {
    Cluster,
    Volume(VolumeId),
    Node(NodeId),
    /// The links to these storage nodes.
    Links(Vec<NodeId>),
    /// The one with this address.
    Manager(String),
    Gateway(GatewayId),
    Mover(String),
}

impl Subject {
    fn has(self, (rank, remark): Problem) -> Finding {
        Finding { rank, subject: self, topic: "", remark, blamed: Vec::new() }
    }

    /// For a problem of a process that is absent, which is shown as a detail of that absence.
    fn has_while_absent(self, problem: Problem) -> Finding {
        let process = self.process();
        self.has(problem).because_of(process.as_slice())
    }

    fn process(&self) -> Option<Process> {
        match self {
            Self::Cluster | Self::Volume(_) | Self::Links(_) => None,
            Self::Node(id) => Some(Process::Node(*id)),
            Self::Manager(address) => Some(Process::Manager(address.clone())),
            Self::Gateway(id) => Some(Process::Gateway(id.clone())),
            Self::Mover(name) => Some(Process::Mover(name.clone())),
        }
    }
}

#[derive(Clone, Debug)]
struct Finding {
    rank: Rank,
    subject: Subject,
    /// What kind of problem it is, if its subject is the whole cluster.
    topic: &'static str,
    remark: Remark,
    /// The processes whose trouble it follows from. Without any, it is a cause itself.
    blamed: Vec<Process>,
}

impl Finding {
    fn because_of(self, blamed: &[Process]) -> Self {
        Self { blamed: blamed.to_vec(), ..self }
    }

    fn into_message(self) -> v1::Finding {
        let (volume, node) = match self.subject {
            Subject::Volume(id) => (id.0, 0),
            Subject::Node(id) => (0, id.0),
            Subject::Cluster
            | Subject::Links(_)
            | Subject::Manager(_)
            | Subject::Gateway(_)
            | Subject::Mover(_) => (0, 0),
        };
        let text = self.remark.in_full();
        v1::Finding { rank: self.rank.to_message(), volume, node, command: self.remark.command, text }
    }

    /// As a cause, without what follows from it.
    fn into_cause(mut self) -> v1::Cause {
        let key = match &self.subject {
            Subject::Cluster => format!("cluster/{}", self.topic),
            Subject::Links(_) => "network".to_owned(),
            Subject::Volume(id) => format!("volume/{id}"),
            Subject::Node(id) => format!("node/{id}"),
            Subject::Manager(address) => format!("manager/{address}"),
            Subject::Gateway(id) => format!("gateway/{id}"),
            Subject::Mover(name) => format!("mover/{name}"),
        };
        let advice = std::mem::take(&mut self.remark.advice);
        v1::Cause { key, advice, ..alone(self.into_message()) }
    }
}

/// What is wrong with the cluster.
pub(crate) struct Problems {
    /// Worst first.
    pub(crate) findings: Vec<v1::Finding>,
    /// Likewise.
    pub(crate) causes: Vec<v1::Cause>,
    pub(crate) machines: Vec<v1::Machine>,
    /// Whether any one machine may stop now without clients noticing, as far as the volumes' numbers of copies allow
    /// it: nothing is missing, behind, full or unknown.
    pub(crate) healthy: bool,
    pub(crate) verdict: v1::Verdict,
    /// The volumes that the findings are about.
    pub(crate) volumes: Vec<v1::Volume>,
}

/// Which problems are put in words.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    /// The worst few of volumes, of storage nodes and of gateways. The others are counted.
    Worst,
}

/// How many are the worst few.
const NAMED_MAX: usize = 5;

/// Finds the problems.
pub(crate) fn find(view: &View<'_>, managers: &[v1::Manager], scope: Scope) -> Problems {
    let triage = Triage::new(view);
    let suspects = triage.suspects();
    let endangered = suspects.iter().filter(|(rank, _)| *rank < Rank::Notable);
    let endangered: Vec<&Volume> = endangered.map(|(_, volume)| *volume).collect();
    let machines = Machines::from_reports(view.state, view.live);
    let (of_volumes, volumes) = volumes::find(view, suspects, scope);
    let mut found: Vec<Finding> = links::find(view, &machines).into_iter().collect();
    found.extend(about("volumes", of_volumes));
    found.extend(of_all_else(view, scope));
    // The causes get all findings about processes, because one machine may account for any number of them.
    let mut to_fold = found.clone();
    for (whose, all) in of_processes(view, managers) {
        to_fold.extend(about(whose, all.clone()));
        found.extend(worst(all, whose, scope));
    }
    found.sort_by_key(|finding| finding.rank);
    let healthy = found.iter().all(|finding| finding.rank == Rank::Notable);

    let absences = view.absences(&machines, managers);
    let census = Census::of(view, &triage, &machines, &endangered);
    let folded = Causes::fold(view, &machines, &absences, &census, to_fold);
    let verdict =
        safety::verdict(view, &census, folded.lead(), healthy, &managers::needed_machines(managers));
    let mut causes = folded.into_messages(scope);
    causes.extend(managers::weakness(managers));
    Problems {
        findings: found.into_iter().map(Finding::into_message).collect(),
        causes,
        machines: machines.all().iter().map(|machine| view.machine(machine, &absences)).collect(),
        healthy,
        verdict,
        volumes,
    }
}

/// What is wrong, apart from copies and processes.
fn of_all_else(view: &View<'_>, scope: Scope) -> Vec<Finding> {
    let notable = |all: Vec<Remark>| of_cluster(all.into_iter().map(|remark| (Rank::Notable, remark)));
    let strangers = view.live.refused_strangers(view.state).into_iter();
    let refused = strangers.map(|(who, why)| why.prefixed(&format!("{who} is refused: ")));
    let topics = [
        ("recovery", of_cluster(view.unfinished_recovery().map(|why| (Rank::Stalled, why)))),
        ("outage", of_cluster(outage(view))),
        ("no storage nodes", of_cluster(no_nodes(view))),
        ("keys", keys::find(view)),
        ("slow disks", of_cluster(disks::slow(view))),
        ("filling disks", of_cluster(disks::filling(view))),
        ("filling pools", notable(view.filling_pools())),
        ("copying filesystems", of_cluster(disks::copying(view))),
        ("shared filesystems", of_cluster(disks::sharing(view))),
        ("limits of copies", of_cluster(disks::at_limit(view))),
        ("pools", notable(view.pool_problems())),
        ("policies", notable(view.policy_problems())),
        ("limits", of_cluster(limits::find(view))),
        ("initiators", of_cluster(initiators::find(view))),
        ("turns", of_cluster(turns::find(view))),
        ("standbys", notable(view.standby_problems())),
        ("repositories", notable(view.repository_problems())),
        ("damaged backups", notable(view.damage_problems())),
        ("claims", of_cluster(outside::claims(view))),
        ("backups", of_cluster(backups::find(view))),
        ("refused processes", notable(refused.collect())),
    ];
    topics.into_iter().flat_map(|(topic, found)| about(topic, worst(found, topic, scope))).collect()
}

fn about(topic: &'static str, found: Vec<Finding>) -> impl Iterator<Item = Finding> {
    found.into_iter().map(move |finding| Finding { topic, ..finding })
}

/// What is wrong with the processes of each role, and with their identities.
fn of_processes(view: &View<'_>, managers: &[v1::Manager]) -> [(&'static str, Vec<Finding>); 5] {
    [
        ("storage nodes", [nodes::find(view), useless::find(view)].concat()),
        ("managers", managers.iter().filter_map(managers::find).collect()),
        ("gateways", [stranded(view), gateways(view)].concat()),
        ("movers", backups::silent_movers(view)),
        ("identities", identity::find(view)),
    ]
}

fn of_cluster(problems: impl IntoIterator<Item = Problem>) -> Vec<Finding> {
    problems.into_iter().map(|problem| Subject::Cluster.has(problem)).collect()
}

fn worst(mut found: Vec<Finding>, whose: &str, scope: Scope) -> Vec<Finding> {
    if scope == Scope::Worst && found.len() > NAMED_MAX + 1 {
        found.sort_by_key(|finding| finding.rank);
        let others = found.split_off(NAMED_MAX);
        let text = format!("{} more problems with {whose} are not shown", others.len());
        found.push(Subject::Cluster.has((others[0].rank, text.into())));
    }
    found
}

/// `1 copy` or `3 copies`.
pub(crate) fn copies(count: usize) -> String {
    format!("{count} {}", if count == 1 { "copy" } else { "copies" })
}

/// A length of time: in seconds, or in minutes if it is at least two.
fn in_words(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds => format!("{} minutes", seconds.div_ceil(60)),
    }
}

/// Without this, a cluster that can store nothing would have nothing wrong with it.
fn no_nodes(view: &View<'_>) -> Option<Problem> {
    let has_none = view.state.nodes().keys().all(|node| view.presence(*node) == Presence::Unreachable);
    has_none.then(|| (Rank::Endangered, "no storage node is online".into()))
}

/// Nothing is rebuilt while too many machines are silent at once.
fn outage(view: &View<'_>) -> Option<Problem> {
    let Outage { silent, of, zone } = view.duties.repair.outage()?;
    let zone = zone.as_ref().map_or(String::new(), |zone| format!(", all of zone {zone} among them"));
    let cause = match view.nodes_shut_out().is_empty() {
        true => "this looks like a network or power failure",
        false => "some of them lack a valid certificate, and all may come back",
    };
    let text = format!(
        "{silent} of {of} machines with storage nodes are silent{zone}: {cause}, so no copies are rebuilt"
    );
    if !view.state.nodes().values().any(|node| view.is_long_gone(node)) {
        return Some((Rank::Endangered, text.into()));
    }
    let after = " rebuilds those of a node that is gone for good";
    Some((Rank::Endangered, Remark::suggest("; ", "quoin node remove", after).prefixed(&text)))
}

fn gateways(view: &View<'_>) -> Vec<Finding> {
    let gateways = view.live.gateways().iter().filter(|(_, report)| !report.left);
    let gone = gateways.filter(|(id, _)| view.live.gateway_presence(id) == Presence::Unreachable);
    let problem = |id: &GatewayId| (Rank::Endangered, format!("gateway {id} no longer reports").into());
    gone.map(|(id, _)| Subject::Gateway(id.clone()).has_while_absent(problem(id))).collect()
}

/// H4: the gateways that were stopped under their clients.
fn stranded(view: &View<'_>) -> Vec<Finding> {
    let found = view.stranded().into_iter().map(|(id, volumes)| {
        let names: Vec<String> = volumes.iter().map(|id| view.state.volumes()[id].name.clone()).collect();
        let fact = format!("gateway {id} was stopped while clients were using {}", first_few(&names));
        let advice = Remark::suggest(
            "they wait until it is started again, or connect to another gateway; if it is gone for good, ",
            &format!("quoin gateway forget {id}"),
            " removes it",
        );
        Subject::Gateway(id.clone()).has((Rank::Stalled, advice.as_advice_for(fact)))
    });
    found.collect()
}
