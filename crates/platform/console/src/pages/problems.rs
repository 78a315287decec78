//! What needs attention: the causes first, each with its consequences folded away.

use super::{FEW_ROWS, count, sentence, to};
use crate::http::link;
use crate::view::{Link, Part, Problem, Prose, Section};
use quoin_api::v1::{Cause, ClusterStatus, Finding, FindingRank, ListManagersReply, Volume};
use quoin_diagnosis::causes::{self, mood};
use quoin_diagnosis::copies::Group;
use quoin_diagnosis::states::Mood;
use quoin_diagnosis::words::capitalised;

pub(super) fn of_cluster(status: &ClusterStatus) -> Option<Section> {
    section(first_few(&status.causes, problem))
}

/// What is worth knowing, but needs no attention.
pub(super) fn notes(status: &ClusterStatus) -> Option<Section> {
    let plain = |note: &Cause| {
        let shown = problem(note);
        Problem { headline: Prose::new(Mood::Plain, shown.headline.text), ..shown }
    };
    (!status.notes.is_empty())
        .then(|| Section::new("Notes", [Part::Problems(first_few(&status.notes, plain))]))
}

pub(super) fn of_volume(status: &ClusterStatus, volume: &Volume) -> Option<Section> {
    let groups = Group::all_of(volume);
    let has_copy_on = |node: u64| groups.iter().any(|group| group.node == node);
    section(of_one(status, |finding| finding.volume == volume.id, has_copy_on))
}

pub(super) fn of_node(status: &ClusterStatus, id: u64) -> Option<Section> {
    let mut shown = of_one(status, |finding| finding.node == id, |_| false);
    for problem in &mut shown {
        problem.headline.link.take_if(|link| link.to == to("node", id));
    }
    section(shown)
}

/// The findings about one volume or storage node, after what has caused them. A finding is listed under only one of its
/// causes, so the others are found through the storage nodes that the subject needs.
fn of_one(
    status: &ClusterStatus,
    is_own: impl Fn(&Finding) -> bool,
    needs: impl Fn(u64) -> bool,
) -> Vec<Problem> {
    let mut findings: Vec<&Finding> = status.findings.iter().filter(|finding| is_own(finding)).collect();
    if findings.is_empty() {
        return Vec::new();
    }
    findings.sort_by_key(|finding| finding.rank);
    let is_behind = |cause: &&Cause| {
        (needs(cause.node) && cause.rank() != FindingRank::Notable)
            || cause.consequences.iter().any(|finding| is_own(finding) || needs(finding.node))
    };
    let behind = status.causes.iter().filter(is_behind).take(FEW_ROWS);
    let mut shown: Vec<Problem> =
        behind.map(|cause| Problem { consequences: Vec::new(), ..problem(cause) }).collect();
    shown.extend(first_few(&findings, |finding| Problem::from(Prose { link: None, ..prose(finding) })));
    shown
}

/// Which managers are down, if that leaves them without a leader.
pub(super) fn without_leader(managers: &ListManagersReply) -> Option<Section> {
    let mut problem = problem(&causes::without_leader(managers)?);
    // The other screens are as old as the last leader.
    problem.headline.link = None;
    Some(Section::new("No leader", [Part::Problems(vec![problem])]))
}

fn section(shown: Vec<Problem>) -> Option<Section> {
    (!shown.is_empty()).then(|| Section::new("Needs attention", [Part::Problems(shown)]))
}

fn first_few<T, U: From<Prose>>(all: &[T], show: impl Fn(&T) -> U) -> Vec<U> {
    let mut shown: Vec<U> = all.iter().take(FEW_ROWS).map(show).collect();
    if all.len() > FEW_ROWS {
        let more = count((all.len() - FEW_ROWS) as u64, "further problem", "further problems");
        shown.push(Prose::new(Mood::Plain, format!("`quoin status --output json` lists {more}.")).into());
    }
    shown
}

fn problem(cause: &Cause) -> Problem {
    let machine = Some(cause.machine.as_str()).filter(|name| !name.is_empty());
    let text = match machine {
        Some(name) if cause.text.starts_with(name) => sentence(&cause.text),
        _ => capitalised(&sentence(&cause.text)),
    };
    let to_machine = machine.map(|name| Link::new("Show the machine", link("machines", &[("q", name)])));
    let advice = Some(&cause.advice).filter(|advice| !advice.is_empty());
    Problem {
        headline: Prose {
            link: subject(cause.volume, cause.node).or(to_machine),
            ..Prose::new(mood(cause.rank()), text)
        },
        advice: advice.map(|advice| Prose::new(Mood::Plain, capitalised(&sentence(advice)))),
        consequences: first_few(&cause.consequences, prose),
    }
}

fn prose(finding: &Finding) -> Prose {
    let text = capitalised(&sentence(&finding.text));
    Prose { link: subject(finding.volume, finding.node), ..Prose::new(mood(finding.rank()), text) }
}

fn subject(volume: u64, node: u64) -> Option<Link> {
    match (volume, node) {
        (0, 0) => None,
        (0, node) => Some(Link::new("Show the storage node", to("node", node))),
        (volume, _) => Some(Link::new("Show the volume", to("volume", volume))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_keeps_its_name_and_many_consequences_are_counted() {
        let shown = problem(&Cause {
            text: "host-3 is down".to_owned(),
            machine: "host-3".to_owned(),
            consequences: vec![Finding::default(); 25],
            ..Cause::default()
        });
        assert_eq!(shown.headline.text, "host-3 is down.");
        assert_eq!(shown.headline.link.unwrap().to, "machines?q=host-3");
        assert!(shown.consequences[FEW_ROWS].text.ends_with("15 further problems."));
    }
}
