//! The answer of `quoin df`: what is left, and what takes the space.

use super::paint::{Mood, Paint};
use super::table::table;
use super::{Report, json, lists, words};
use crate::units::size::Size;
use quoin_api::v1::{ClusterStatus, Node, Pool, Volume};
use quoin_diagnosis::space::{full_in, growth, is_full_soon};
use serde_json::json;
use std::cmp::Reverse;

/// How many volumes, and how many snapshots, are listed.
const LARGEST_MAX: usize = 10;

/// `volumes` include the deleted ones.
pub(crate) fn report(status: &ClusterStatus, volumes: &[Volume], paint: Paint) -> Report {
    let used = |volume: &Volume| volume.space.as_ref().map_or(0, |space| space.used_bytes);
    let (bin, others): (Vec<&Volume>, Vec<&Volume>) = volumes.iter().partition(|volume| volume.bin.is_some());
    let bin_bytes: u64 = bin.iter().copied().map(used).sum();
    let snapshots = others.iter().flat_map(|&volume| {
        let figure = move |snapshot| Some(((volume, snapshot), volume.space_of(snapshot)?.freed_bytes));
        volume.snapshots.iter().filter_map(figure)
    });
    let snapshots = largest(snapshots);
    let largest = largest(others.iter().map(|&volume| (volume, used(volume))));

    let heading = ["POOL", "ROOM FOR VOLUMES", "FULL IN", "GROWTH", "USED", "FREE", "PROVISIONED"];
    let pools = status.pools.iter().map(|pool| pool_row(pool, paint)).collect();
    let mut text = table(&heading, pools, 0, "there are no disks: `quoin disk add DEVICE` adds one");
    let mut section = |heading: &[&str], rows: Vec<Vec<String>>| {
        text.extend((!rows.is_empty()).then(|| format!("\n{}", table(heading, rows, 0, ""))));
    };
    let heading = ["DISK", "POOL", "MACHINE", "DEVICE", "SERIAL", "USED", "FREE", "HEALTH"];
    section(&heading, status.nodes.iter().map(|node| disk_row(node, paint)).collect());
    let heading = ["LARGEST VOLUMES", "POOL", "SIZE", "COPIES", "USED", "BY SNAPSHOTS"];
    section(&heading, largest.iter().copied().map(volume_row).collect());
    let rows = snapshots.iter().map(|&(volume, snapshot)| {
        let freed = lists::known(volume.space_of(snapshot).map(|space| space.freed_bytes));
        let taken = words::time(snapshot.created_unix_ms).unwrap_or_else(|| "unknown".to_owned());
        vec![format!("{}@{}", volume.name, snapshot.name), taken, freed]
    });
    section(&["LARGEST SNAPSHOTS", "TAKEN", "FREES"], rows.collect());

    text += &match bin.len() {
        0 => "\nThe bin is empty.\n".to_owned(),
        count => format!(
            "\nThe bin has {}, with {}. `quoin volume list --all` shows what is in it.\n",
            words::count(count, "volume", "volumes"),
            Size(bin_bytes)
        ),
    };
    let unknown = volumes.iter().filter(|volume| volume.space.is_none()).count();
    if unknown > 0 {
        text += &format!(
            "The space of {} has not been reported yet.\n",
            words::count(unknown, "volume", "volumes")
        );
    }
    text +=
        "ROOM FOR VOLUMES is what clients can still write. GROWTH, USED, FREE and FREES count every copy.\n";
    let json = json!({
        "pools": Vec::from_iter(status.pools.iter().cloned().map(json::Pool::from)),
        "disks": Vec::from_iter(status.nodes.iter().map(json::Node::from)),
        "volumes": Vec::from_iter(largest.iter().copied().map(json::Volume::from)),
        "snapshots": Vec::from_iter(snapshots.iter().map(|(volume, one)| json::Snapshot::within(volume, one))),
        "bin": { "volumes": bin.len(), "used_bytes": bin_bytes },
        "volumes_unknown": unknown,
    });
    Report { text, json }
}

/// Those that take the most bytes, and at least one, in that order.
fn largest<T>(all: impl Iterator<Item = (T, u64)>) -> Vec<T> {
    let mut all: Vec<(T, u64)> = all.filter(|(_, bytes)| *bytes > 0).collect();
    all.sort_by_key(|(_, bytes)| Reverse(*bytes));
    all.into_iter().take(LARGEST_MAX).map(|(one, _)| one).collect()
}

fn pool_row(pool: &Pool, paint: Paint) -> Vec<String> {
    let copies = words::count(pool.copies as usize, "copy", "copies");
    let room = pool
        .room_bytes
        .map_or_else(|| "unknown".to_owned(), |bytes| format!("{} with {copies}", Size(bytes)));
    let full = match full_in(pool) {
        Some(time) if is_full_soon(pool) => paint.mood(Mood::Bad, &time),
        time => time.unwrap_or_else(|| "-".to_owned()),
    };
    let mut row =
        vec![pool.name.clone(), room, full, growth(pool).unwrap_or_else(|| "not known yet".to_owned())];
    row.extend(
        [pool.used_bytes, pool.free_bytes, pool.provisioned_bytes].map(|bytes| Size(bytes).to_string()),
    );
    row
}

fn disk_row(node: &Node, paint: Paint) -> Vec<String> {
    let mut row = vec![node.name.clone(), node.pool().to_owned()];
    row.extend([&node.machine, &node.device, &node.serial].map(|text| lists::reported(text)));
    row.extend([words::node_space(node), lists::known(node.free_bytes), lists::node_health(node, paint)]);
    row
}

fn volume_row(volume: &Volume) -> Vec<String> {
    let space = volume.space.clone().unwrap_or_default();
    let mut row = vec![volume.name.clone(), volume.pool().to_owned(), Size(volume.size_bytes).to_string()];
    row.push(volume.replicas.to_string());
    row.extend([space.used_bytes, space.snapshot_bytes].map(|bytes| Size(bytes).to_string()));
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::examples::{a_status, a_volume};
    use quoin_api::v1::{Bin, SnapshotSpace, VolumeSpace};

    #[test]
    fn the_largest_come_first_and_the_bin_is_counted_apart() {
        let volume = |number: u64| {
            let snapshots = vec![SnapshotSpace { id: 6, freed_bytes: (20 - number) << 20, changed_bytes: 0 }];
            let space = Some(VolumeSpace { used_bytes: number << 30, snapshot_bytes: 0, snapshots });
            Volume { name: format!("v{number}"), space, bin: (number > 12).then(Bin::default), ..a_volume() }
        };
        let mut status = a_status();
        (status.nodes[0].device, status.nodes[0].serial) = ("/dev/sdb".to_owned(), "WD-1\x1b".to_owned());
        status.pools = vec![Pool {
            name: "default".to_owned(),
            copies: 3,
            room_bytes: Some(4 << 30),
            growth_bytes_per_day: Some(3 << 30),
            full_in_ms: Some(4 * 86_400_000),
            ..Pool::default()
        }];
        let volumes = Vec::from_iter((1..=14).map(volume).chain([Volume { space: None, ..a_volume() }]));
        let Report { text, json } = report(&status, &volumes, Paint::none());
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [
            "default 4 GiB with 3 copies about 4 days +3 GiB a day",
            r"/dev/sdb WD-1\u{1b}",
            "BY SNAPSHOTS v12 default",
            "FREES v1@monday",
            "The bin has 2 volumes, with 27 GiB.",
            "The space of 1 volume has not been reported yet.",
        ] {
            assert!(words.contains(part), "{part} in {text}");
        }
        assert_eq!((&json["volumes"][9]["name"], json["volumes"].get(10)), (&json!("v3"), None));
    }
}
