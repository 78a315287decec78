//! The tables of nodes, managers, gateways, movers, volumes and snapshots, and the cells that `show` commands share.

use super::paint::{Mood, Paint};
use super::table::table;
use super::{lineage, placement, words};
use crate::units::duration::human;
use crate::units::size::Size;
use quoin_api::v1;
use std::time::Duration;

/// A table of machines.
pub(crate) fn machines(machines: &[v1::Machine], paint: Paint, indent: usize) -> String {
    let cell = |names: &[String]| {
        if names.is_empty() { "-".to_owned() } else { quoin_diagnosis::words::list(names) }
    };
    let row = |machine: &v1::Machine| {
        let (mood, state) = words::machine_state(machine.state());
        let managers: Vec<String> = machine.managers.iter().map(u64::to_string).collect();
        vec![
            machine.name.clone(),
            paint.mood(mood, state),
            cell(&managers),
            cell(&machine.nodes),
            cell(&machine.gateways),
            cell(&machine.movers),
        ]
    };
    let heading = ["NAME", "STATE", "MANAGER", "STORAGE NODES", "GATEWAY", "MOVER"];
    table(&heading, machines.iter().map(row).collect(), indent, "no machine is known")
}

/// A table of storage nodes.
pub(crate) fn nodes(nodes: &[v1::Node], paint: Paint, indent: usize) -> String {
    let has_pools = nodes.iter().any(|node| node.pool() != quoin_api::pools::DEFAULT);
    let rows = nodes
        .iter()
        .map(|node| {
            let used = words::node_space(node);
            let mut row = vec![
                node.id.to_string(),
                node.name.clone(),
                node_health(node, paint),
                node.replicas.to_string(),
                used,
                node.zone.clone(),
                node.data_address.clone(),
                words::build(&node.version),
            ];
            row.extend(has_pools.then(|| node.pool().to_owned()));
            row
        })
        .collect();
    let mut heading = vec!["ID", "NAME", "HEALTH", "COPIES", "USED", "ZONE", "ADDRESS", "VERSION"];
    heading.extend(has_pools.then_some("POOL"));
    table(&heading, rows, indent, "no storage node has registered yet: `quoin disk add DEVICE` starts one")
}

/// A table of pools.
pub(crate) fn pools(pools: &[v1::Pool], indent: usize) -> String {
    let row = |pool: &v1::Pool| {
        let mut row = vec![pool.name.clone(), pool.machines.to_string(), pool.nodes.to_string()];
        row.extend(
            [pool.used_bytes, pool.free_bytes, pool.provisioned_bytes].map(|bytes| Size(bytes).to_string()),
        );
        row
    };
    let heading = ["NAME", "MACHINES", "DISKS", "USED", "FREE", "PROVISIONED"];
    table(&heading, pools.iter().map(row).collect(), indent, "there are no pools")
}

/// A table of cluster managers.
pub(crate) fn managers(managers: &[v1::Manager], paint: Paint, indent: usize) -> String {
    let short = |directory: &str| directory.chars().take(8).collect::<String>();
    let row = |manager: &v1::Manager| {
        let role = words::manager_role(manager.role());
        let role = match (manager.leader, manager.reachable) {
            (true, _) => "leader".to_owned(),
            (false, true) => role.to_owned(),
            (false, false) => format!("{role}, unreachable"),
        };
        let mut directory = short(&manager.directory);
        if !manager.replaces.is_empty() {
            directory = format!("{directory}, replacing {}", short(&manager.replaces));
        }
        if !manager.detail.is_empty() {
            directory = format!("{directory}: {}", manager.detail);
        }
        let (id, behind) = (manager.id.to_string(), manager.behind.to_string());
        vec![
            id,
            manager.address.clone(),
            paint.mood(words::manager_state(manager).0, &role),
            last_seen(manager.silent_ms),
            behind,
            words::build(&manager.version),
            directory,
        ]
    };
    let heading = ["MANAGER", "ADDRESS", "ROLE", "LAST SEEN", "BEHIND", "VERSION", "DIRECTORY"];
    table(&heading, managers.iter().map(row).collect(), indent, "no manager is known")
}

/// A node's health, coloured, and what else keeps new copies away.
pub(crate) fn node_health(node: &v1::Node, paint: Paint) -> String {
    let (mood, word) = words::node_health(node.health());
    let has_caveat = node.health() == v1::NodeHealth::Online && !node.detail.is_empty();
    let mood = if has_caveat { Mood::Watch } else { mood };
    let text = match node.health() {
        _ if has_caveat => format!("{word}, {}", node.detail),
        v1::NodeHealth::Online | v1::NodeHealth::Unspecified => word.to_owned(),
        v1::NodeHealth::Unreachable => {
            format!("{word} for {}", human(Duration::from_millis(node.last_heartbeat_age_ms)))
        }
        v1::NodeHealth::Refused | v1::NodeHealth::Faulty => format!("{word}: {}", node.detail),
    };
    let mut health = paint.mood(mood, &text);
    if quoin_diagnosis::states::has_failing_disk(node) {
        health = format!("{health}, {}", paint.mood(Mood::Bad, "disk failing"));
    }
    let mode = match (&node.drain, node.mode()) {
        (Some(drain), _) if drain.copies > 0 => format!("draining, {} left", drain.copies),
        (Some(_), _) => "drained".to_owned(),
        (None, v1::NodeMode::Cordoned) => words::node_mode(node.mode()).to_owned(),
        (None, _) => return health,
    };
    format!("{health}, {}", paint.mood(Mood::Watch, &mode))
}

/// A table of volumes.
pub(crate) fn volumes(volumes: &[v1::Volume], with_labels: bool, paint: Paint, indent: usize) -> String {
    let has_shared = volumes.iter().any(|volume| volume.shared);
    let has_pools = volumes.iter().any(|volume| volume.pool() != quoin_api::pools::DEFAULT);
    let has_retained = volumes.iter().any(|volume| volume.retained);
    let has_claims = volumes.iter().any(|volume| words::claim(&volume.labels).is_some());
    let row = |volume: &v1::Volume| {
        let mut row = vec![
            volume.id.to_string(),
            volume.name.clone(),
            Size(volume.size_bytes).to_string(),
            volume.replicas.to_string(),
            known(volume.space.as_ref().map(|space| space.used_bytes)),
            known(volume.space.as_ref().map(|space| space.snapshot_bytes)),
            volume.durability().or_default().to_string(),
            volume_state(volume, paint),
            attachment(volume, paint),
            words::time(volume.backed_up_unix_ms).unwrap_or_else(|| "never".to_owned()),
        ];
        row.extend(has_claims.then(|| reported(&words::claim(&volume.labels).unwrap_or_default())));
        row.extend(has_pools.then(|| volume.pool().to_owned()));
        row.extend(has_shared.then(|| match volume.shared {
            true => words::count(volume.publications.len(), "gateway", "gateways"),
            false => "-".to_owned(),
        }));
        row.extend(with_labels.then(|| placement::labels(&volume.labels)));
        row.extend(
            has_retained.then(|| if volume.retained { lineage::kept_for(volume) } else { "-".to_owned() }),
        );
        row
    };
    let mut heading = vec![
        "ID",
        "NAME",
        "SIZE",
        "COPIES",
        "USED",
        "BY SNAPSHOTS",
        "DURABILITY",
        "STATE",
        "ATTACHED TO",
        "LAST BACKUP",
    ];
    heading.extend(has_claims.then_some("CLAIM"));
    heading.extend(has_pools.then_some("POOL"));
    heading.extend(has_shared.then_some("SHARED BY"));
    heading.extend(with_labels.then_some("LABELS"));
    heading.extend(has_retained.then_some("RETAINED FOR"));
    let empty = "no volumes: `quoin volume create NAME --size 10GiB` creates one";
    table(&heading, volumes.iter().map(row).collect(), indent, empty)
}

/// A text that a machine or a user has chosen, which must not control the terminal.
pub(crate) fn reported(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.escape_debug().to_string() }
}

/// A figure that storage nodes may not have reported yet.
pub(super) fn known(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "unknown".to_owned(), |bytes| Size(bytes).to_string())
}

/// What all copies of a volume take.
pub(crate) fn space(volume: &v1::Volume) -> String {
    let Some(space) = &volume.space else {
        return "unknown: not all of its storage nodes have reported it".to_owned();
    };
    match space.snapshot_bytes {
        0 => format!("{} in all copies", Size(space.used_bytes)),
        kept => {
            format!("{} in all copies, of which only snapshots keep {}", Size(space.used_bytes), Size(kept))
        }
    }
}

/// A table of a volume's clients. They choose their own names, so these are escaped.
pub(crate) fn clients(clients: &[v1::Client], indent: usize) -> String {
    let row = |client: &v1::Client| {
        let [name, protocol] = [&client.name, &client.protocol].map(|text| text.escape_debug().to_string());
        vec![name, protocol, client.connections.to_string()]
    };
    table(&["NAME", "PROTOCOL", "CONNECTIONS"], clients.iter().map(row).collect(), indent, "none")
}

/// A table of gateways.
pub(crate) fn gateways(gateways: &[v1::Gateway], paint: Paint, indent: usize) -> String {
    let has_iscsi = gateways.iter().any(|gateway| !gateway.iscsi_addresses.is_empty());
    let row = |gateway: &v1::Gateway| {
        let has_reported = words::has_reported(gateway);
        let (mood, state) = words::gateway_state(gateway);
        let mut row = vec![
            gateway.id.clone(),
            paint.mood(mood, state),
            reported(&gateway.host),
            gateway.attached_volumes.to_string(),
            if mood == Mood::Good { gateway.clients.to_string() } else { "-".to_owned() },
            if has_reported { last_seen(gateway.silent_ms) } else { "-".to_owned() },
            reported(&gateway.nbd_address),
        ];
        row.extend(has_iscsi.then(|| reported(&gateway.iscsi_addresses.join(", "))));
        row.push(reported(&gateway.version));
        row
    };
    let mut heading = vec!["NAME", "STATE", "HOST", "VOLUMES", "CLIENTS", "LAST SEEN", "NBD"];
    heading.extend(has_iscsi.then_some("ISCSI"));
    heading.push("VERSION");
    table(&heading, gateways.iter().map(row).collect(), indent, "no gateways are known")
}

/// A table of movers. Why one cannot use a repository is among the cluster's problems.
pub(crate) fn movers(movers: &[v1::MoverStatus], paint: Paint, indent: usize) -> String {
    let row = |mover: &v1::MoverStatus| {
        let repositories = mover.repositories.iter().map(|one| match words::repository_state(one) {
            (Mood::Good, _) => one.name.clone(),
            (mood, state) => format!("{} ({})", one.name, paint.mood(mood, state)),
        });
        let (mood, state) = words::mover_state(mover);
        vec![
            mover.name.clone(),
            paint.mood(mood, state),
            format!("{}/{}", mover.jobs, mover.jobs_max),
            last_seen(mover.silent_ms),
            mover.address.clone(),
            repositories.collect::<Vec<_>>().join(", "),
        ]
    };
    let heading = ["NAME", "STATE", "JOBS", "LAST SEEN", "ADDRESS", "REPOSITORIES"];
    table(&heading, movers.iter().map(row).collect(), indent, "no movers are known")
}

/// A table of the repositories that the cluster uses.
pub(crate) fn repositories(all: &[v1::RepositoryStatus], indent: usize) -> String {
    let row = |one: &v1::RepositoryStatus| {
        let period = human(Duration::from_millis(one.period_ms));
        let read_back = match one.terms {
            None => "not now".to_owned(),
            Some(terms) if terms.every_ms == 0 => "never".to_owned(),
            Some(terms) if one.period_ms > terms.every_ms => {
                format!("every {period}, as `read_back_rate` allows")
            }
            Some(_) => format!("every {period}"),
        };
        let size = match one.unmeasured {
            0 => Size(one.bytes).to_string(),
            all if all == one.series => "-".to_owned(),
            _ => format!("over {}", Size(one.bytes)),
        };
        vec![one.name.clone(), one.series.to_string(), size, read_back]
    };
    table(&["NAME", "VOLUMES", "SIZE", "READ BACK"], all.iter().map(row).collect(), indent, "none is used")
}

fn last_seen(silent_ms: u64) -> String {
    match silent_ms {
        u64::MAX => "never".to_owned(),
        0..1000 => "now".to_owned(),
        silent => format!("{} ago", human(Duration::from_millis(silent))),
    }
}

/// A table of the snapshots of these volumes.
pub(crate) fn snapshots(volumes: &[v1::Volume], paint: Paint, indent: usize) -> String {
    let row = |volume: &v1::Volume, snapshot: &v1::Snapshot| {
        vec![
            snapshot.id.to_string(),
            volume.name.clone(),
            snapshot.name.clone(),
            Size(snapshot.size_bytes).to_string(),
            known(volume.space_of(snapshot).map(|space| space.freed_bytes)),
            snapshot_state(volume, snapshot, paint) + &snapshot.group.map(group).unwrap_or_default(),
        ]
    };
    let of = |volume: &v1::Volume| -> Vec<Vec<String>> {
        volume.snapshots.iter().map(|snapshot| row(volume, snapshot)).collect()
    };
    let rows = volumes.iter().flat_map(of).collect();
    let empty = "no snapshots: `quoin snapshot create VOLUME NAME` takes one";
    let mut text = table(&["ID", "VOLUME", "NAME", "SIZE", "FREES", "STATE"], rows, indent, empty);
    if volumes.iter().any(|volume| volume.space.is_some() && volume.snapshots.len() > 1) {
        let note = "FREES is what deleting only that snapshot would free. Snapshots share data, so several may free more.";
        text.push_str(&format!("{:indent$}{note}\n", ""));
    }
    text
}

/// A snapshot's state, coloured, and who needs it.
fn snapshot_state(volume: &v1::Volume, snapshot: &v1::Snapshot, paint: Paint) -> String {
    let state = match snapshot.state() {
        _ if snapshot.hidden => paint.mood(Mood::Watch, "hidden"),
        _ if snapshot.incomplete => paint.mood(Mood::Bad, "incomplete: its source is lost"),
        _ if snapshot.freeze().failure().is_some() => paint.mood(Mood::Watch, "ready, not frozen"),
        v1::SnapshotState::Ready => paint.mood(Mood::Good, words::snapshot_state(snapshot)),
        _ => paint.mood(Mood::Watch, words::snapshot_state(snapshot)),
    };
    match lineage::needed_by(volume, snapshot).as_str() {
        "" => state,
        others => format!("{state}, needed by {others}"),
    }
}

/// What follows the state of a snapshot that belongs to a group.
fn group(group: v1::SnapshotGroup) -> String {
    format!(", in group {} ({})", group.id, words::count(group.members as usize, "volume", "volumes"))
}

/// A volume's state, coloured.
pub(crate) fn volume_state(volume: &v1::Volume, paint: Paint) -> String {
    // A missing source has its own words.
    if volume.state() == v1::VolumeState::Ready && volume.source_trouble.is_empty() && is_stalled(volume) {
        return paint.mood(Mood::Bad, "unavailable");
    }
    if let Some(activity) = words::activity(volume).filter(|_| volume.state() == v1::VolumeState::Ready) {
        return paint.mood(if volume.source_trouble.is_empty() { Mood::Watch } else { Mood::Bad }, &activity);
    }
    let mood = if volume.state() == v1::VolumeState::Ready { Mood::Good } else { Mood::Watch };
    paint.mood(mood, words::volume_state(volume.state()))
}

/// Whether clients have to wait. Those of a silent gateway may well be working.
fn is_stalled(volume: &v1::Volume) -> bool {
    match &volume.attachment {
        Some(attachment) if !attachment.steward => !attachment.available && !attachment.silent,
        _ => volume.remedy() != v1::Remedy::Unspecified && !volume.continues_on_demand,
    }
}

/// Which gateway has the volume, and whether it can serve it.
pub(crate) fn attachment(volume: &v1::Volume, paint: Paint) -> String {
    let Some(attachment) = &volume.attachment else { return "-".to_owned() };
    if attachment.steward {
        let is_repair = volume.fill.is_none() && volume.rollback.is_none();
        return format!(
            "{} ({})",
            attachment.gateway,
            if is_repair { "for repairs only" } else { "no clients" }
        );
    }
    if attachment.silent {
        return paint.mood(Mood::Watch, &format!("{} (not reporting)", attachment.gateway));
    }
    let clients = words::count(attachment.clients as usize, "client", "clients");
    let mut text = format!("{} ({clients})", attachment.gateway);
    if !attachment.available {
        let reason = if attachment.detail.is_empty() { "too few copies answer" } else { &attachment.detail };
        text = paint.mood(Mood::Bad, &format!("{text}, waiting: {reason}"));
    }
    if attachment.at_limit {
        text.push_str(&paint.mood(Mood::Watch, ", at its limit"));
    }
    if attachment.lossy {
        text.push_str(&paint.mood(Mood::Watch, ", lossy"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::examples::{a_node, a_status};

    #[test]
    fn tables_have_a_heading_and_columns_without_borders() {
        let text = nodes(&a_status().nodes, Paint::none(), 2);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 4);
        assert!(lines[0].starts_with("  ID  NAME"), "{text}");
        assert!(lines[1].contains("node-1") && lines[1].contains("1 GiB of 10 GiB"), "{text}");
        assert!(lines[3].contains("unreachable for 12 s"), "{text}");
        assert!(volumes(&[], false, Paint::none(), 0).contains("no volumes"));
    }

    #[test]
    fn a_node_without_new_copies_says_so() {
        let node = |mode: v1::NodeMode, copies: Option<u32>| {
            let drain = copies.map(|copies| v1::NodeDrain { copies, ..v1::NodeDrain::default() });
            node_health(&v1::Node { mode: mode.into(), drain, ..a_node(1) }, Paint::none())
        };
        assert_eq!(node(v1::NodeMode::Open, None), "online");
        assert_eq!(node(v1::NodeMode::Cordoned, None), "online, cordoned");
        assert_eq!(node(v1::NodeMode::Draining, Some(7)), "online, draining, 7 left");
        assert_eq!(node(v1::NodeMode::Draining, Some(0)), "online, drained");
    }

    #[test]
    fn a_volume_that_cannot_be_used_is_not_ready() {
        let state = |volume: &v1::Volume| volume_state(volume, Paint::none());
        let mut volume = a_status().volumes.remove(0);
        assert_eq!(state(&volume), "ready");
        volume.attachment.as_mut().unwrap().available = false;
        assert_eq!(state(&volume), "unavailable");
        volume.attachment.as_mut().unwrap().silent = true;
        assert_eq!(state(&volume), "ready", "its clients may well be working");
        volume.attachment = None;
        assert_eq!(state(&volume), "ready");
        volume.set_remedy(v1::Remedy::Salvage);
        assert_eq!(state(&volume), "unavailable");
    }

    #[test]
    fn a_volume_that_waits_says_why() {
        let mut status = a_status();
        let volume = &mut status.volumes[0];
        assert_eq!(attachment(volume, Paint::none()), "gateway-1 (1 client)");
        let attached = volume.attachment.as_mut().unwrap();
        attached.available = false;
        attached.detail = "node-2 and node-3 are missing".to_owned();
        let text = attachment(volume, Paint::none());
        assert_eq!(text, "gateway-1 (1 client), waiting: node-2 and node-3 are missing");
        volume.attachment.as_mut().unwrap().steward = true;
        assert_eq!(attachment(volume, Paint::none()), "gateway-1 (for repairs only)");
    }

    #[test]
    fn a_gateway_is_not_shown_as_online_before_it_has_reported() {
        let cells = |gateway: v1::Gateway| {
            let text = gateways(&[gateway], Paint::none(), 0);
            text.lines().last().unwrap().split_whitespace().skip(1).take(5).collect::<Vec<_>>().join(" ")
        };
        let gateway = a_status().gateways.remove(0);
        assert_eq!(cells(gateway.clone()), "online - 1 1 now");
        assert_eq!(cells(v1::Gateway { instance: Vec::new(), ..gateway }), "unknown - 1 - -");
    }

    #[test]
    fn names_of_clients_and_hosts_cannot_control_the_terminal() {
        let name = "a\x1b[2J\nb\u{9b}".to_owned();
        let client = v1::Client { protocol: "iscsi".to_owned(), name: name.clone(), connections: 2 };
        let gateway = v1::Gateway { host: name, ..v1::Gateway::default() };
        for text in [clients(&[client], 0), gateways(&[gateway], Paint::none(), 0)] {
            assert!(text.contains(r"a\u{1b}[2J\nb\u{9b}") && text.lines().count() == 2, "{text}");
        }
    }

    #[test]
    fn a_snapshot_whose_source_is_lost_is_not_ready() {
        let mut volumes = a_status().volumes;
        volumes[0].snapshots[0].incomplete = true;
        assert!(snapshots(&volumes, Paint::none(), 0).contains("incomplete: its source is lost"));
        assert_eq!(words::snapshot_state(&volumes[0].snapshots[0]), "incomplete");
    }

    #[test]
    fn snapshots_are_listed_with_their_volume() {
        let text = snapshots(&a_status().volumes, Paint::none(), 0);
        let last = text.lines().last().unwrap().split_whitespace().collect::<Vec<_>>();
        assert_eq!(last, ["6", "vol1", "monday", "4", "GiB", "unknown", "ready"]);
        assert!(snapshots(&[], Paint::none(), 0).contains("quoin snapshot create"));
    }
}
