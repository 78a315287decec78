//! What is wrong with a cluster, by cause. The leader finds the causes; this module stands in where there is none.

use crate::states::Mood;
use crate::words::list;
use quoin_api::v1::{Cause, Finding, FindingRank, ListManagersReply, Manager, ManagerRole};
use quoin_types::quorum::majority;

/// What it costs that the managers have no leader.
pub const WITHOUT_LEADER: &str =
    "volumes in use keep working if they have enough copies, but none can be attached, changed or repaired";

/// A finding as a cause of its own.
pub fn alone(Finding { rank, text, volume, node, command }: Finding) -> Cause {
    Cause { rank, text, volume, node, command, ..Cause::default() }
}

/// How bad a cause or a finding is.
pub const fn mood(rank: FindingRank) -> Mood {
    match rank {
        FindingRank::Stalled => Mood::Bad,
        FindingRank::Endangered | FindingRank::Notable | FindingRank::Unspecified => Mood::Watch,
    }
}

/// Why there is no leader, as one manager sees it; `None` if it knows of one.
pub fn without_leader(reply: &ListManagersReply) -> Option<Cause> {
    if reply.managers.iter().any(|manager| manager.leader) {
        return None;
    }
    let voters = reply.managers.iter().filter(|manager| manager.role() == ManagerRole::Voter);
    let (running, silent): (Vec<&Manager>, Vec<&Manager>) = voters.partition(|manager| manager.reachable);
    let cause = |text: String, advice: &str| Cause {
        rank: FindingRank::Stalled.into(),
        text,
        advice: advice.to_owned(),
        ..Cause::default()
    };
    // The one that answers has no vote, so it cannot tell how the others are.
    if running.is_empty() {
        return Some(cause(reply.detail.clone(), ""));
    }
    let lacking = majority(running.len() + silent.len()).saturating_sub(running.len());
    if lacking == 0 {
        let text = format!("enough managers answer, but there is no leader yet: {WITHOUT_LEADER}");
        return Some(cause(
            text,
            "an election takes seconds; if this lasts, check the managers' logs, disks and network",
        ));
    }
    let names: Vec<String> = silent.iter().copied().map(title).collect();
    let (verb, which) = match names.len() {
        1 => ("does", "it".to_owned()),
        _ => ("do", format!("at least {lacking} of them")),
    };
    let text = format!("{} {verb} not answer, so there is no leader: {WITHOUT_LEADER}", list(&names));
    Some(cause(text, &format!("start {which}, or check the network between the managers")))
}

fn title(Manager { id, machine, address, .. }: &Manager) -> String {
    if machine.is_empty() {
        format!("manager {id} at {address}")
    } else {
        on_machine(&format!("manager {id}"), machine)
    }
}

/// Adds the machine to the title of a process, unless it is named after that process.
pub fn on_machine(title: &str, machine: &str) -> String {
    let is_implied = title.ends_with(&format!(" {machine}")) || title.replace(' ', "-") == machine;
    if is_implied { title.to_owned() } else { format!("{title} on {machine}") }
}

/// `21:42 UTC`, with the date unless that is today's. `None` if the time is unknown.
pub fn time_of_day(unix_ms: u64, now_unix_ms: u64) -> Option<String> {
    const DAY_MS: u64 = 86_400_000;
    let time = jiff::Timestamp::from_millisecond(i64::try_from(unix_ms).ok()?).ok()?;
    let format = if unix_ms / DAY_MS == now_unix_ms / DAY_MS { "%H:%M UTC" } else { "%Y-%m-%d %H:%M UTC" };
    (unix_ms > 0).then(|| time.strftime(format).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn managers_are_only_blamed_if_a_majority_is_missing() {
        let told = |running: u64| {
            let manager = |id: u64| Manager {
                id,
                address: format!("m{id}:1"),
                reachable: id <= running,
                role: ManagerRole::Voter.into(),
                ..Manager::default()
            };
            let reply = ListManagersReply {
                managers: (1..=5).map(manager).collect(),
                detail: "it waits for the others".into(),
                ..Default::default()
            };
            without_leader(&reply).unwrap()
        };
        assert_eq!(told(0).text, "it waits for the others");
        assert!(told(1).advice.starts_with("start at least 2 of them"));
        assert!(
            told(2).text.starts_with("manager 3 at m3:1, manager 4 at m4:1 and manager 5 at m5:1 do not")
        );
        assert!(told(3).text.starts_with("enough managers answer"));
    }

    #[test]
    fn a_machine_is_only_named_if_that_adds_something() {
        assert_eq!(on_machine("manager 1", "host-1"), "manager 1 on host-1");
        assert_eq!(on_machine("manager 1", "manager-1"), "manager 1");
        assert_eq!(on_machine("gateway host-1", "host-1"), "gateway host-1");
    }

    #[test]
    fn a_time_has_its_date_unless_it_is_today() {
        let evening = (21 * 60 + 42) * 60_000;
        assert_eq!(time_of_day(evening, evening + 60_000).unwrap(), "21:42 UTC");
        assert_eq!(time_of_day(evening, 2 * evening).unwrap(), "1970-01-01 21:42 UTC");
        assert_eq!(time_of_day(0, evening), None);
    }
}
