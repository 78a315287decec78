//! What is wrong with the cluster managers.

use super::{Finding, Rank, Subject};
use quoin_api::v1;
use quoin_diagnosis::causes::WITHOUT_LEADER;
use quoin_types::quorum::majority;
use std::collections::BTreeMap;

/// What is wrong with a manager. One that is not a member is no problem.
pub(super) fn find(manager: &v1::Manager) -> Option<Finding> {
    let subject = Subject::Manager(manager.address.clone());
    let problem =
        |what: &str| (Rank::Endangered, format!("manager {} ({}){what}", manager.id, manager.address).into());
    match manager.role() {
        v1::ManagerRole::Waiting => None,
        _ if !manager.reachable => {
            let why = if manager.detail.is_empty() { String::new() } else { format!(": {}", manager.detail) };
            Some(subject.has_while_absent(problem(&format!(" does not answer{why}"))))
        }
        v1::ManagerRole::Joining => {
            Some(subject.has(problem(" is joining the cluster, and has no vote yet")))
        }
        _ if !manager.detail.is_empty() => Some(subject.has(problem(&format!(": {}", manager.detail)))),
        _ => None,
    }
}

/// The number of votes, and the votes of each machine without which there is no majority.
fn needed_votes(managers: &[v1::Manager]) -> (usize, BTreeMap<&str, usize>) {
    let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
    for voter in managers.iter().filter(|manager| manager.role() == v1::ManagerRole::Voter) {
        *votes.entry(voter.machine.as_str()).or_default() += 1;
    }
    let voters: usize = votes.values().sum();
    votes.retain(|_, here| voters - *here < majority(voters));
    (voters, votes)
}

/// The names of those machines.
pub(super) fn needed_machines(managers: &[v1::Manager]) -> Vec<&str> {
    needed_votes(managers).1.into_keys().collect()
}

/// What the failure of one machine would cost, if the managers' majority depends on it. This is no finding: a cluster
/// may be small on purpose, and scripts expect no `problems` while nothing has failed.
pub(super) fn weakness(managers: &[v1::Manager]) -> Option<v1::Cause> {
    let (voters, votes) = needed_votes(managers);
    let most = *votes.values().max()?;
    let needed = votes.into_keys().collect::<Vec<_>>().join(" or ");
    let why = match voters {
        1 => "there is only one cluster manager".to_owned(),
        2 => "there are only two cluster managers, and both are needed".to_owned(),
        _ => format!("{most} of {voters} cluster managers share a machine"),
    };
    let mut text = format!("{why}: if {needed} fails, {WITHOUT_LEADER}");
    if most == voters {
        text += "; if it is lost, the cluster's records must be rebuilt from the storage nodes";
    }
    let advice = format!(
        "run three managers on different machines: `quoin join` adds one with a token from \
         `quoin token create --machine --managers {}`, and `quoin manager add` one that was set up by hand",
        if most == voters { 2 } else { 1 }
    );
    Some(v1::Cause {
        rank: Rank::Notable.to_message(),
        text,
        advice,
        key: "cluster/few managers".to_owned(),
        ..v1::Cause::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_wrong_with_a_manager_is_a_problem_unless_it_only_waits() {
        let manager = |role: v1::ManagerRole| v1::Manager {
            id: 2,
            address: "m2:1".into(),
            reachable: true,
            role: role.into(),
            detail: "its disk is full".into(),
            ..v1::Manager::default()
        };
        let Finding { rank, remark, .. } = find(&manager(v1::ManagerRole::Voter)).unwrap();
        assert_eq!((rank, remark.text.as_str()), (Rank::Endangered, "manager 2 (m2:1): its disk is full"));
        assert!(find(&manager(v1::ManagerRole::Waiting)).is_none());
    }

    #[test]
    fn the_cost_of_a_failure_is_told_until_the_managers_can_lose_any_machine() {
        let voter = |machine: char| v1::Manager {
            machine: machine.into(),
            role: v1::ManagerRole::Voter.into(),
            ..v1::Manager::default()
        };
        let told =
            |machines: &str| weakness(&Vec::from_iter(machines.chars().map(voter))).unwrap_or_default().text;
        assert!(told("a").contains("only one cluster manager: if a fails") && told("a").contains("rebuilt"));
        assert!(told("ab").contains("both are needed: if a or b fails") && !told("ab").contains("rebuilt"));
        assert!(told("abb").starts_with("2 of 3 cluster managers share a machine: if b fails"));
        assert_eq!([told("abc"), told("aabbc")], ["", ""]);
    }
}
