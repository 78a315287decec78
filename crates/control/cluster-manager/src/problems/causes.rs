//! Folds findings under their causes.
//!
//! A finding names the processes that it blames. What is wrong with such a process is its *root*: a finding of its own,
//! such as a fault or a refusal; or else its absence, together with that of others on its machine; or else just that its
//! copies are not in sync. A finding without a root is a cause by itself, so no problem is lost.

use super::headline::{Headline, list_titles};
use super::{Finding, Rank, Scope, Subject, worst};
use crate::machines::Machines;
use crate::problems::safety::Census;
use crate::view::View;
use crate::view::absence::Absences;
use quoin_api::v1::{self, Condition};
use quoin_cluster::Process;
use quoin_diagnosis::words::capitalised;
use std::collections::{BTreeMap, BTreeSet};

/// How many roots a brief status names.
const ROOTS_MAX: usize = 8;

/// What is wrong with some processes of one machine.
struct Root {
    /// Without what follows from it.
    cause: v1::Cause,
    /// What is absent, if that is the trouble: the machine, or processes.
    absent: Vec<String>,
    /// Whether the trouble lies between machines.
    is_network: bool,
    /// The worst that it is or leads to; `None` if it bothers nobody.
    rank: Option<Rank>,
    consequences: Vec<Finding>,
    /// How many volumes it has brought into each condition.
    volumes: BTreeMap<Condition, u64>,
}

impl Root {
    fn new(cause: v1::Cause) -> Self {
        Self {
            cause,
            absent: Vec::new(),
            is_network: false,
            rank: None,
            consequences: Vec::new(),
            volumes: BTreeMap::new(),
        }
    }

    fn worsen(&mut self, rank: Rank) {
        self.rank = Some(self.rank.map_or(rank, |known| known.min(rank)));
    }

    fn into_message(self, census: &Census<'_>, scope: Scope) -> Option<v1::Cause> {
        let mut cause = v1::Cause { rank: self.rank?.to_message(), ..self.cause };
        for (condition, count) in self.volumes {
            cause.text += &format!("; {}", census.effect(condition, count));
        }
        let (own, mut others): (Vec<Finding>, Vec<Finding>) =
            self.consequences.into_iter().partition(|finding| finding.subject.process().is_some());
        // A volume's worst line says enough, unless another one says what to do.
        let mut seen = BTreeSet::new();
        others.retain(|finding| match finding.subject {
            Subject::Volume(id) => seen.insert(id) || !finding.remark.command.is_empty(),
            _ => true,
        });
        let all = worst(own, "this machine", scope).into_iter().chain(others);
        cause.consequences = all.map(Finding::into_message).collect();
        Some(cause)
    }
}

/// All findings, by cause.
pub(super) struct Causes<'a> {
    machines: &'a Machines,
    census: &'a Census<'a>,
    roots: Vec<Root>,
    /// Indices of `roots`.
    root_of: BTreeMap<Process, usize>,
    rootless: Vec<Finding>,
}

impl<'a> Causes<'a> {
    pub(super) fn fold(
        view: &View<'_>,
        machines: &'a Machines,
        absences: &Absences,
        census: &'a Census<'a>,
        mut findings: Vec<Finding>,
    ) -> Self {
        let mut causes =
            Self { machines, census, roots: Vec::new(), root_of: BTreeMap::new(), rootless: Vec::new() };
        findings.sort_by_key(|finding| finding.rank);
        let (own, consequences): (Vec<Finding>, Vec<Finding>) =
            findings.into_iter().partition(|finding| finding.blamed.is_empty());
        own.into_iter().for_each(|finding| causes.add_own(finding, absences));
        causes.add_absences(view, absences);
        consequences.into_iter().for_each(|finding| causes.add_consequence(finding));
        causes.count_volumes();
        causes
    }

    /// A process keeps the first root that it gets.
    fn add_root(&mut self, processes: impl IntoIterator<Item = Process>, root: Root) {
        for process in processes {
            self.root_of.entry(process).or_insert(self.roots.len());
        }
        self.roots.push(root);
    }

    /// A mere note about a process that runs, such as that it is cordoned, explains nothing.
    fn add_own(&mut self, finding: Finding, absences: &Absences) {
        if let Subject::Links(nodes) = finding.subject.clone() {
            let root = Root { rank: Some(finding.rank), is_network: true, ..Root::new(finding.into_cause()) };
            return self.add_root(nodes.into_iter().map(Process::Node), root);
        }
        let Some(process) = finding.subject.process() else { return self.rootless.push(finding) };
        let explains = finding.rank < Rank::Notable || absences.contains_key(&process);
        let rank = Some(finding.rank);
        let mut root = Root { rank, ..Root::new(finding.into_cause()) };
        self.machines.name_of(&process).clone_into(&mut root.cause.machine);
        self.add_root(explains.then_some(process), root);
    }

    fn add_absences(&mut self, view: &View<'_>, absences: &Absences) {
        let machines = self.machines;
        for machine in machines.all() {
            let is_unexplained =
                |process: &&Process| absences.contains_key(*process) && !self.root_of.contains_key(*process);
            let processes: Vec<Process> = machine.processes.iter().filter(is_unexplained).cloned().collect();
            if !processes.is_empty() {
                let Headline { cause, absent } = Headline::new(view, machine, &processes, absences);
                self.add_root(processes, Root { absent, ..Root::new(cause) });
            }
        }
    }

    /// Of several roots, the latest gets the finding, because that one has made it as bad as it is.
    fn add_consequence(&mut self, finding: Finding) {
        if self.roots_of(&finding.blamed).is_empty() {
            self.add_lagging(&finding.blamed);
        }
        let roots = self.roots_of(&finding.blamed);
        roots.iter().for_each(|at| self.roots[*at].worsen(finding.rank));
        match roots.into_iter().max_by_key(|at| self.roots[*at].cause.since_unix_ms) {
            Some(at) => self.roots[at].consequences.push(finding),
            None => self.rootless.push(finding),
        }
    }

    /// Adds a root for nodes that seem well, if they share a machine. Otherwise the gateway may as well be at fault.
    fn add_lagging(&mut self, blamed: &[Process]) {
        let machines = self.machines;
        let Some(machine) = blamed.first().and_then(|process| machines.of(process)) else { return };
        let nodes: Vec<Process> = machine.nodes().map(Process::Node).collect();
        if blamed.iter().all(|process| nodes.contains(process)) {
            let text = format!("some copies on {} are not in sync", machine.name);
            self.add_root(
                nodes,
                Root::new(v1::Cause {
                    text,
                    key: format!("machine/{}", machine.name),
                    machine: machine.name.clone(),
                    ..v1::Cause::default()
                }),
            );
        }
    }

    fn roots_of(&self, blamed: &[Process]) -> BTreeSet<usize> {
        blamed.iter().filter_map(|process| self.root_of.get(process).copied()).collect()
    }

    /// A brief status has findings about only a few volumes, but the census has seen the others too.
    fn count_volumes(&mut self) {
        let census = self.census;
        for (condition, blamed) in &census.troubled {
            for at in self.roots_of(blamed) {
                let root = &mut self.roots[at];
                *root.volumes.entry(*condition).or_default() += 1;
                root.worsen(if *condition == Condition::Stalled { Rank::Stalled } else { Rank::Endangered });
            }
        }
    }

    /// The absences or cut links behind the worst condition of any volume, as the beginning of a sentence.
    pub(super) fn lead(&self) -> Option<String> {
        let (worst, _) = self.census.worst()?;
        let mut roots: Vec<&Root> = self
            .roots
            .iter()
            .filter(|root| root.volumes.contains_key(&worst) && !root.absent.is_empty())
            .collect();
        roots.sort_by_key(|root| root.cause.since_unix_ms);
        let Some(first) = roots.first() else {
            let network =
                self.roots.iter().find(|root| root.is_network && root.volumes.contains_key(&worst))?;
            return Some(capitalised(&network.cause.text));
        };
        let absent: Vec<String> = roots.iter().flat_map(|root| root.absent.clone()).collect();
        let text = if roots.len() == 1 {
            first.cause.text.clone()
        } else {
            format!("{} are down", list_titles(&absent))
        };
        // A machine's name keeps its spelling.
        Some(if absent[0] == first.cause.machine { text } else { capitalised(&text) })
    }

    /// Worst first. Among equals, processes come before all else, in the order in which they failed.
    pub(super) fn into_messages(self, scope: Scope) -> Vec<v1::Cause> {
        let census = self.census;
        let mut all: Vec<v1::Cause> =
            self.roots.into_iter().filter_map(|root| root.into_message(census, scope)).collect();
        all.sort_by_key(|cause| (cause.rank, cause.consequences.is_empty(), cause.since_unix_ms));
        if scope == Scope::Worst && all.len() > ROOTS_MAX + 1 {
            let others = all.split_off(ROOTS_MAX);
            let text = format!("{} more problems with machines are not shown", others.len());
            all.push(v1::Cause {
                rank: others[0].rank,
                text,
                key: "cluster/machines".to_owned(),
                ..v1::Cause::default()
            });
        }
        all.extend(self.rootless.into_iter().map(Finding::into_cause));
        all.sort_by_key(|cause| cause.rank);
        all
    }
}
