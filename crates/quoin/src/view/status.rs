//! `quoin status` for people: first the problems, then the machines and their processes, then every copy.

use super::paint::{Mood, Paint};
use super::{causes, lists, table, words};
use quoin_api::v1::{
    ClusterSpace, ClusterStatus, Machine, MachineState, ManagerRole, MoverStatus, Node, NodeHealth, Volume,
};
use quoin_diagnosis::copies::Group;
use quoin_types::hex;
use quoin_types::units::size::Size;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// A longer list of machines, storage nodes, gateways or movers shows only the first few that need attention.
const LISTED_MAX: usize = 32;
const TROUBLED_MAX: usize = 10;

/// The whole status.
pub(crate) fn render(status: &ClusterStatus, paint: Paint) -> String {
    let names = node_names(status);
    let mut text = cluster(status, paint);
    push_machines(&mut text, &status.machines, paint);
    push_section(&mut text, paint, "managers", &managers_summary(status), &managers(status, paint));
    let online = status.nodes.iter().filter(|node| node.health() == NodeHealth::Online).count();
    let space = ClusterSpace::of(&status.nodes);
    let mut summary = format!("{online} of {} online", status.nodes.len());
    if space.used_bytes > 0 || space.free_bytes > 0 {
        summary += &format!(", {} used, {} free", Size(space.used_bytes), Size(space.free_bytes));
    }
    let is_troubled = |node: &Node| node.health() != NodeHealth::Online || node.drain.is_some();
    let nodes =
        shortened(&status.nodes, is_troubled, "quoin node list", |nodes| lists::nodes(nodes, paint, 2));
    push_section(&mut text, paint, "storage nodes", &summary, &nodes);
    if status.pools.len() > 1 {
        push_section(&mut text, paint, "pools", "", &lists::pools(&status.pools, 2));
    }
    let online = status.gateways.iter().filter(|gateway| gateway.online).count();
    let listed = shortened(
        &status.gateways,
        |gateway| !gateway.online,
        "quoin gateway list",
        |some| lists::gateways(some, paint, 2),
    );
    push_section(
        &mut text,
        paint,
        "gateways",
        &format!("{online} of {} online", status.gateways.len()),
        &listed,
    );
    push_movers(&mut text, &status.movers, paint);
    if !status.repositories.is_empty() {
        push_section(&mut text, paint, "repositories", "", &lists::repositories(&status.repositories, 2));
    }
    let volumes = partial(&status.volumes, status.volumes_left_out as usize, "quoin volume list", |some| {
        lists::volumes(some, false, paint, 2)
    });
    push_section(&mut text, paint, "volumes", "", &volumes);
    if status.volumes_left_out > 0 {
        return text;
    }
    for volume in &status.volumes {
        let change = change(volume).map(|words| format!("  {}", paint.mood(Mood::Watch, &words)));
        let heading = paint.heading(&format!("copies of {}", volume.name));
        writeln!(text, "\n{heading}{}", change.unwrap_or_default()).expect("writing to a String cannot fail");
        for line in copies(volume, &names, paint) {
            writeln!(text, "  {line}").expect("writing to a String cannot fail");
        }
    }
    text
}

/// If every process has a machine of its own, the other tables say it all.
fn push_machines(text: &mut String, machines: &[Machine], paint: Paint) {
    let processes =
        |one: &Machine| one.managers.len() + one.nodes.len() + one.gateways.len() + one.movers.len();
    if machines.iter().all(|machine| processes(machine) == 1) {
        return;
    }
    let is_troubled = |machine: &Machine| machine.state() != MachineState::Up;
    let up = machines.iter().filter(|machine| !is_troubled(machine)).count();
    let listed = shortened(machines, is_troubled, "quoin status --output json", |some| {
        lists::machines(some, paint, 2)
    });
    push_section(text, paint, "machines", &format!("{up} of {} up", machines.len()), &listed);
}

/// Not every cluster has movers.
fn push_movers(text: &mut String, movers: &[MoverStatus], paint: Paint) {
    if movers.is_empty() {
        return;
    }
    let online = movers.iter().filter(|mover| mover.online).count();
    let is_troubled = |mover: &MoverStatus| {
        !mover.online || mover.repositories.iter().any(|one| words::repository_state(one).0 != Mood::Good)
    };
    let listed =
        shortened(movers, is_troubled, "quoin status --output json", |some| lists::movers(some, paint, 2));
    push_section(text, paint, "movers", &format!("{online} of {} online", movers.len()), &listed);
}

fn shortened<T: Clone>(
    all: &[T],
    is_troubled: impl Fn(&T) -> bool,
    command: &str,
    table: impl Fn(&[T]) -> String,
) -> String {
    if all.len() <= LISTED_MAX {
        return table(all);
    }
    let shown: Vec<T> = all.iter().filter(|one| is_troubled(one)).take(TROUBLED_MAX).cloned().collect();
    partial(&shown, all.len() - shown.len(), command, table)
}

/// A table, and a line about what is left out of it.
fn partial<T>(shown: &[T], left_out: usize, command: &str, table: impl Fn(&[T]) -> String) -> String {
    match (shown.len(), left_out) {
        (_, 0) => table(shown),
        (0, all) => format!("  `{command}` shows all {all}\n"),
        (_, more) => format!("{}  and {more} more: `{command}` shows all\n", table(shown)),
    }
}

/// The names of the storage nodes by id.
pub(crate) fn node_names(status: &ClusterStatus) -> BTreeMap<u64, String> {
    status.nodes.iter().map(|node| (node.id, node.name.clone())).collect()
}

fn push_section(text: &mut String, paint: Paint, title: &str, summary: &str, body: &str) {
    let gap = if summary.is_empty() { "" } else { "  " };
    write!(text, "\n{}{gap}{summary}\n{body}", paint.heading(title))
        .expect("writing to a String cannot fail");
}

fn cluster(status: &ClusterStatus, paint: Paint) -> String {
    let id = format!("{} ({})", status.cluster_name, hex::encode(&status.cluster_id));
    let mut text = format!("{} {id}  {}", paint.heading("cluster"), causes::render(status, paint));
    if !status.secure {
        text.push_str(
            "  it is open: anybody who can reach its ports may use it; see `quoin identity --help`\n",
        );
    }
    text
}

fn managers_summary(status: &ClusterStatus) -> String {
    let members = || status.managers.iter().filter(|manager| manager.role() != ManagerRole::Waiting);
    let reachable = members().filter(|manager| manager.reachable).count();
    let leader = match status.managers.iter().find(|manager| manager.leader) {
        Some(manager) => format!("the leader is manager {} (term {})", manager.id, status.raft_term),
        None => "no leader".to_owned(),
    };
    format!("{reachable} of {} reachable, {leader}", members().count())
}

fn managers(status: &ClusterStatus, paint: Paint) -> String {
    let rows = status
        .managers
        .iter()
        .map(|manager| {
            let (mood, state) = words::manager_state(manager);
            let applied = manager.applied_index.to_string();
            vec![
                manager.id.to_string(),
                paint.mood(mood, state),
                applied,
                manager.address.clone(),
                words::build(&manager.version),
            ]
        })
        .collect();
    table::table(&["ID", "STATE", "APPLIED", "ADDRESS", "VERSION"], rows, 2, "no manager is known")
}

/// How far a change of the volume's copies has come, if there is one.
pub(crate) fn change(volume: &Volume) -> Option<String> {
    let (mut filling, mut joint) = (0, 0);
    for change in volume.segments.iter().filter_map(|segment| segment.change.as_ref()) {
        if change.joint { joint += 1 } else { filling += 1 }
    }
    let segments = |count| words::count(count, "segment", "segments");
    match (filling, joint) {
        (0, 0) => None,
        (_, 0) => Some(format!("copying {}", segments(filling))),
        (0, _) => Some(format!("switching over {}", segments(joint))),
        _ => Some(format!("copying {}, switching over {joint}", segments(filling))),
    }
}

/// One line for each node, role and health, worst first. So a volume of 4,000 segments still fits a screen.
pub(crate) fn copies(volume: &Volume, names: &BTreeMap<u64, String>, paint: Paint) -> Vec<String> {
    let name =
        |group: &Group| names.get(&group.node).cloned().unwrap_or_else(|| format!("node {}", group.node));
    let groups = Group::all_of(volume);
    let width = groups.iter().map(|group| name(group).len()).max().unwrap_or(0);
    let line = |group: Group| {
        let (mood, state) = group.describe(volume.attachment.is_some());
        let part = group.part.map(|part| format!("{part}, ")).unwrap_or_default();
        let count = match volume.segments.len() > 1 {
            true => format!("  {}", words::count(group.replicas, "segment", "segments")),
            false => String::new(),
        };
        format!("{:width$}{count}  {part}{}", name(&group), paint.mood(mood, &state))
    };
    groups.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::examples::{a_changing_volume, a_mover, a_status, a_volume};
    use quoin_api::v1::ReplicaRole;

    #[test]
    fn copies_are_described_worst_first() {
        let names = node_names(&a_status());
        assert_eq!(
            copies(&a_volume(), &names, Paint::none()),
            [
                "node-3  missing: connection refused",
                "node-2  catching up 43 % (43 MiB of 100 MiB, 19 MiB/s, 3 s left)",
                "node-1  in sync",
            ]
        );
    }

    #[test]
    fn the_states_of_copies_line_up() {
        let names = BTreeMap::from([(3, "host-3-nvme0n1".to_owned())]);
        let lines = copies(&a_volume(), &names, Paint::none());
        assert_eq!(lines[0], "host-3-nvme0n1  missing: connection refused");
        assert_eq!(lines[2], "node 1          in sync");
    }

    #[test]
    fn a_change_is_shown_with_its_progress() {
        let mut volume = a_changing_volume();
        let lines = copies(&volume, &BTreeMap::new(), Paint::none());
        assert_eq!(lines[2], "node 4  new, catching up 25 % (25 MiB of 100 MiB, 19 MiB/s, 4 s left)");
        let mut outdated = volume.clone();
        outdated.segments[0].replicas[3].set_reason(quoin_api::v1::ReplicaReason::Outdated);
        assert!(
            copies(&outdated, &BTreeMap::new(), Paint::none())[2]
                .starts_with("node 4  outdated, catching up")
        );
        assert_eq!(change(&volume).unwrap(), "copying 1 segment");
        volume.segments[0].change.as_mut().unwrap().joint = true;
        volume.segments[0].replicas[2].set_role(ReplicaRole::Outgoing);
        assert_eq!(change(&volume).unwrap(), "switching over 1 segment");
        let lines = copies(&volume, &BTreeMap::new(), Paint::none());
        assert_eq!(lines[0], "node 3  leaving, missing: connection refused");
        assert_eq!(change(&a_volume()), None);
        let status = ClusterStatus { volumes: vec![volume], ..a_status() };
        let text = render(&status, Paint::none());
        assert!(text.contains("copies of vol1  switching over 1 segment"), "{text}");
    }

    #[test]
    fn many_segments_are_one_line_for_each_node() {
        let mut volume = a_volume();
        let mut second = volume.segments[0].clone();
        second.index = 1;
        volume.segments.push(second);
        let lines = copies(&volume, &BTreeMap::new(), Paint::none());
        assert_eq!(lines[0], "node 3  2 segments  missing: connection refused");
        assert_eq!(lines[1], "node 2  2 segments  catching up 43 % (86 MiB of 200 MiB, 38 MiB/s, 3 s left)");
    }

    #[test]
    fn problems_come_before_everything_else() {
        let text = render(&a_status(), Paint::none());
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], format!("cluster shop ({})  1 problem", "01".repeat(16)));
        assert_eq!(lines[1], "  ! node-3 is unreachable");
        assert!(text.contains("managers  2 of 2 reachable, the leader is manager 1 (term 4)"), "{text}");
        assert!(text.contains("storage nodes  2 of 3 online, 2 GiB used, 18 GiB free"), "{text}");
        assert!(text.contains("copies of vol1"), "{text}");
        let healthy = ClusterStatus { healthy: true, causes: Vec::new(), ..a_status() };
        assert!(render(&healthy, Paint::none()).lines().next().unwrap().ends_with("  healthy"));
    }

    #[test]
    fn machines_are_listed_with_what_they_run() {
        let machine = Machine {
            name: "host-3".into(),
            state: MachineState::Down.into(),
            managers: vec![3],
            nodes: vec!["host-3-sdb".into()],
            ..Machine::default()
        };
        let text = render(&ClusterStatus { machines: vec![machine], ..a_status() }, Paint::none());
        let row = text.lines().skip_while(|line| *line != "machines  0 of 1 up").nth(2).unwrap();
        assert!(row.split_whitespace().eq(["host-3", "down", "3", "host-3-sdb", "-", "-"]), "{text}");
    }

    #[test]
    fn a_manager_that_waits_to_join_is_not_counted() {
        let mut status = a_status();
        status.managers[0].version = "0.3.0+abc".to_owned();
        status.managers[1].set_role(ManagerRole::Waiting);
        let text = render(&status, Paint::none());
        for words in ["1 of 1 reachable", "not a member", "0.3.0+abc"] {
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn a_manager_that_has_no_vote_yet_is_not_called_a_follower() {
        let mut status = a_status();
        status.managers[1].set_role(ManagerRole::Joining);
        let text = render(&status, Paint::none());
        assert!(text.contains("joining") && !text.contains("follower"), "{text}");
    }

    #[test]
    fn movers_are_listed_with_their_repositories_if_there_are_any() {
        assert!(!render(&a_status(), Paint::none()).contains("movers"));
        let silent = MoverStatus { online: false, silent_ms: 12_000, jobs: 0, ..a_mover() };
        let text = render(&ClusterStatus { movers: vec![a_mover(), silent], ..a_status() }, Paint::none());
        for words in [
            "movers  1 of 2 online",
            "mover-1  online       1/2   now        127.0.0.1:7470  main, new (opening), offsite (unusable)",
            "mover-1  unreachable  0/2   12 s ago",
        ] {
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn a_large_cluster_fits_a_screen() {
        let mut status = ClusterStatus { volumes_left_out: 99_999, ..a_status() };
        status.nodes = status.nodes.iter().cycle().take(999).cloned().collect();
        status.gateways = vec![status.gateways[0].clone(); 1000];
        let text = render(&status, Paint::none());
        for words in ["666 of 999 online", "and 989 more", "shows all 1000", "and 99999 more"] {
            assert!(text.contains(words), "{text}");
        }
        assert!(text.lines().count() < 40 && !text.contains("node-1"), "{text}");
    }
}
