//! The screens. Each turns what is known about the cluster into a [`Page`].

pub(crate) mod action;
mod activity;
mod backups;
mod connect;
mod machines;
mod members;
mod node;
mod overview;
mod performance;
mod problems;
mod schedules;
mod space;
mod standbys;
mod usage;
mod volume;
mod volumes;

use crate::cache::Known;
use crate::http::{Params, link};
use crate::sessions::Session;
use crate::source::Source;
use crate::view::{Cell, Form, FormKind, Input, Link, Page, Part, Prose, Section};
use hyper::StatusCode;
use parking_lot::Mutex;
use quoin_api::v1::{ClusterStatus, Condition, ListManagersReply, Manager, Node};
use quoin_diagnosis::states::{self, Mood};
use quoin_os::clock;
use quoin_types::units::duration::human;
use std::collections::BTreeMap;
use std::time::Duration;

/// The most rows of a table.
const ROWS_MAX: usize = 50;
/// The same for one that is not the main part of its screen.
const FEW_ROWS: usize = 10;

/// One request for a screen.
pub(crate) struct Visit<'a> {
    source: &'a Source,
    pub(crate) params: &'a Params,
    pub(crate) is_admin: bool,
    status: Known<ClusterStatus>,
    /// Only asked for while there is no current status.
    managers: Option<Known<ListManagersReply>>,
    /// The names of the machines, by their ids.
    machines: BTreeMap<String, String>,
    warnings: Mutex<Vec<String>>,
}

impl<'a> Visit<'a> {
    pub(crate) async fn begin(source: &'a Source, params: &'a Params, is_admin: bool) -> Self {
        let status = source.status().await;
        let managers = if status.fresh().is_some() { None } else { Some(source.manager_list().await) };
        let machines = status.last().into_iter().flat_map(|status| &status.machines);
        let machines = machines.map(|machine| (machine.id.clone(), machine.name.clone())).collect();
        Self { source, params, is_admin, status, managers, machines, warnings: Mutex::default() }
    }

    pub(crate) fn cluster_name(&self) -> String {
        match self.status.last() {
            Some(status) => status.cluster_name.clone(),
            None => self.managers().map(|reply| reply.cluster_name.clone()).unwrap_or_default(),
        }
    }

    pub(crate) fn current_status(&self) -> Option<&ClusterStatus> {
        self.status.fresh()
    }

    /// The managers as they are now. Without a leader, the status is old, but any manager knows that.
    fn current_managers(&self) -> Option<&[Manager]> {
        self.current_status()
            .map(|status| &status.managers[..])
            .or(self.managers().map(|reply| &reply.managers[..]))
    }

    fn managers(&self) -> Option<&ListManagersReply> {
        self.managers.as_ref()?.fresh()
    }

    fn lacks_leader(&self) -> bool {
        self.managers().and_then(quoin_diagnosis::causes::without_leader).is_some()
    }

    /// What people call the machine with this id.
    fn machine<'n>(&'n self, id: &'n str) -> &'n str {
        self.machines.get(id).map_or(id, String::as_str)
    }

    pub(crate) fn verdict(&self) -> Prose {
        match self.status.fresh().and_then(|status| status.verdict.as_ref()) {
            Some(verdict) => Prose::new(condition(verdict.condition()).0, &verdict.text),
            None if self.lacks_leader() => Prose::new(
                Mood::Watch,
                "It is not known whether your data is safe, because the managers have no leader.",
            ),
            None => Prose::new(
                Mood::Watch,
                "It is not known whether your data is safe, because the managers do not answer.",
            ),
        }
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        if self.lacks_leader() {
            // A section of its own says why.
            let age = self.status.last().map(|_| roughly(self.status.age));
            return Vec::from_iter(
                age.map(|age| format!("The state of the cluster is {age} old, and may have changed.")),
            );
        }
        // If the managers do not answer at all, that explains everything else.
        warning(&self.status, "The state of the cluster")
            .map_or_else(|| self.warnings.lock().clone(), |warning| vec![warning])
    }

    /// The last answer. The page gets a warning if that is stale or missing.
    fn last<'k, V>(&self, known: &'k Known<V>, what: &str) -> Option<&'k V> {
        self.warnings.lock().extend(warning(known, what));
        known.last()
    }

    fn node(&self, id: u64) -> Option<&Node> {
        self.status.last()?.nodes.iter().find(|node| node.id == id)
    }

    fn node_cell(&self, id: u64) -> Cell {
        self.node(id)
            .map_or_else(|| Cell::new(format!("node {id}")), |node| Cell::new(&node.name).to(to("node", id)))
    }

    /// The link to an action, for those who may use it.
    fn action(&self, text: &str, action: &str, subject: &[(&str, &str)]) -> Option<Link> {
        self.is_admin.then(|| Link::new(text, link("do", &[&[("action", action)], subject].concat())))
    }

    /// Whether each word that is searched for is in one of these texts.
    fn finds(&self) -> impl Fn(&[&str]) -> bool + use<'a> {
        let wanted: Vec<&[u8]> = self.params.text("q").split_whitespace().map(str::as_bytes).collect();
        let has = |text: &str, word: &[u8]| {
            text.as_bytes().windows(word.len()).any(|some| some.eq_ignore_ascii_case(word))
        };
        move |texts| wanted.iter().all(|word| texts.iter().any(|text| has(text, word)))
    }

    fn search(&self, screen: &str, label: &str) -> Part {
        let (value, sort) = (self.params.text("q").to_owned(), self.params.text("sort"));
        Part::Form(Form {
            kind: FormKind::Search,
            hidden: (!sort.is_empty()).then(|| ("sort", sort.to_owned())).into_iter().collect(),
            others: (!value.is_empty()).then(|| Link::new("Show all", screen)).into_iter().collect(),
            inputs: vec![Input { key: "q", label: label.to_owned(), help: "", value, is_optional: true }],
            submit: Link::new("Search", screen),
        })
    }

    /// The rows that the parameter `key` chooses, and the links to the others.
    fn paged<'r, T>(&self, screen: &str, key: &str, all: &'r [T], rows: usize) -> (&'r [T], Option<Part>) {
        let last = all.len().div_ceil(rows).max(1);
        let page = usize::try_from(self.params.number(key)).unwrap_or(last).clamp(1, last);
        let (from, until) = ((page - 1) * rows, all.len().min(page * rows));
        let step = |text, page: usize| {
            Link::new(text, self.params.link(screen, &["id", "q", "sort", "last"], (key, &page.to_string())))
        };
        let links =
            [(page > 1).then(|| step("Previous", page - 1)), (page < last).then(|| step("Next", page + 1))];
        let pager = || {
            Part::Pager(
                format!("{} to {until} of {}", from + 1, all.len()),
                links.into_iter().flatten().collect(),
            )
        };
        (&all[from..until], (last > 1).then(pager))
    }
}

fn warning<V>(known: &Known<V>, what: &str) -> Option<String> {
    let reason = known.trouble.as_deref().unwrap_or("there is no answer yet");
    match known.last() {
        None => Some(format!("{what} is not known: {reason}.")),
        Some(_) => known
            .is_stale
            .then(|| format!("{what} is {} old, and may have changed: {reason}.", roughly(known.age))),
    }
}

pub(crate) async fn show(screen: &str, visit: &Visit<'_>, session: &Session) -> (StatusCode, Page) {
    let (code, mut page) = match visit.status.last() {
        Some(status) => with_status(screen, visit, status, session).await,
        None => (StatusCode::OK, without_status(visit).await),
    };
    if let Some(cause) = visit.managers().and_then(problems::without_leader) {
        page.sections.insert(0, cause);
    }
    (code, page)
}

/// For a console that was opened during an outage of the managers. Any one of them still knows the last hours.
async fn without_status(visit: &Visit<'_>) -> Page {
    let hint = "The rest appears as soon as a majority of the managers answers. Volumes that are in use do not need them.";
    let mut page =
        Page { lead: Some(Prose::new(Mood::Plain, hint)), ..Page::new("", "Waiting for the managers") };
    if visit.managers().is_some() {
        page.sections.push(usage::of_all(visit).await);
    }
    page
}

async fn with_status(
    screen: &str,
    visit: &Visit<'_>,
    status: &ClusterStatus,
    session: &Session,
) -> (StatusCode, Page) {
    let page = match screen {
        "" => Ok(overview::show(visit, status).await),
        "volumes" => Ok(volumes::show(visit, status).await),
        "volume" => {
            volume::show(visit, status).await.ok_or("There is no such volume. It may have been deleted.")
        }
        "machines" => Ok(machines::show(visit, status).await),
        "node" => {
            node::show(visit, status).await.ok_or("There is no such storage node. It may have been removed.")
        }
        "space" => Ok(space::show(visit, status).await),
        "backups" => Ok(backups::show(visit, status).await),
        "schedules" => Ok(schedules::show(visit).await),
        "standbys" => Ok(standbys::show(visit).await),
        "members" => Ok(members::show(visit, status, session).await),
        "activity" => Ok(activity::show(visit, status).await),
        _ => Err("There is no such screen."),
    };
    page.map_or_else(not_found, |page| (StatusCode::OK, page))
}

pub(crate) fn not_found(reason: &str) -> (StatusCode, Page) {
    (
        StatusCode::NOT_FOUND,
        Page { sections: vec![Section::new("", [Part::empty(reason)])], ..Page::new("", "Not found") },
    )
}

const fn condition(condition: Condition) -> (Mood, &'static str) {
    match condition {
        Condition::Stalled => (Mood::Bad, "unavailable"),
        Condition::AtRisk => (Mood::Watch, "at risk"),
        Condition::Unknown | Condition::Unspecified => (Mood::Watch, "unknown"),
        Condition::Degraded => (Mood::Watch, "degraded"),
        Condition::Creating => (Mood::Plain, "creating"),
        Condition::Unprotected => (Mood::Plain, "no redundancy"),
        Condition::Safe => (Mood::Good, "safe"),
    }
}

/// The link to the screen of a volume or a storage node.
fn to(screen: &str, id: u64) -> String {
    link(screen, &[("id", &id.to_string())])
}

fn count(number: u64, one: &str, many: &str) -> String {
    states::count(usize::try_from(number).unwrap_or(usize::MAX), one, many)
}

/// A length of time in its largest unit.
fn roughly(duration: Duration) -> String {
    human(duration.max(Duration::from_secs(1))).split(' ').take(2).collect::<Vec<_>>().join(" ")
}

fn when(unix_ms: u64) -> Cell {
    let Some(time) = states::time(unix_ms) else { return Cell::faint("unknown") };
    let age = Duration::from_millis(clock::unix_ms().saturating_sub(unix_ms));
    Cell::new(format!("{} ago", roughly(age))).note(time.replace('T', "\u{a0}").replace('Z', "\u{a0}UTC"))
}

/// Makes a sentence of what the managers or the command line say.
fn sentence(text: &str) -> String {
    if text.ends_with('.') { text.to_owned() } else { format!("{text}.") }
}
