//! What is wrong with this machine's attached disks. The managers cannot know that one waits for a gateway that is
//! gone, so `quoin status` and the alerts add it. It only reads files, and says nothing where it may not.

use quoin_api::v1::{Cause, ClusterStatus, Condition, Finding, FindingRank};
use quoin_attach::State;
use quoin_attach::device::{Attached, Places};
use quoin_diagnosis::words::capitalised;
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Trouble<'a> {
    WaitsFor(&'a str),
    Unserved,
}

/// Adds the causes of the disks that belong to this status's cluster.
pub(super) fn add_to(status: &mut ClusterStatus) {
    for cause in causes(Some(&status.cluster_id)) {
        add(cause, status);
    }
}

/// The causes of one cluster's disks, or of all.
pub(super) fn causes(cluster: Option<&[u8]>) -> Vec<Cause> {
    causes_in(&Places::default(), cluster)
}

fn causes_in(places: &Places, cluster: Option<&[u8]>) -> Vec<Cause> {
    let mut disks = places.attached().unwrap_or_default();
    disks.retain(|disk| {
        cluster.is_none_or(|id| disk.backend.origin.is_some_and(|origin| origin.cluster.0 == id))
    });
    let mut troubled: BTreeMap<Trouble<'_>, Vec<&Attached>> = BTreeMap::new();
    for disk in &disks {
        let trouble = match places.state(disk) {
            Some(State::Waiting) => Trouble::WaitsFor(&disk.backend.gateway),
            None if places.is_abandoned(&disk.backend.volume) => Trouble::Unserved,
            _ => continue,
        };
        troubled.entry(trouble).or_default().push(disk);
    }
    troubled.into_iter().map(|(trouble, disks)| cause(trouble, disks[0], disks.len() - 1)).collect()
}

fn cause(trouble: Trouble<'_>, first: &Attached, more: usize) -> Cause {
    let place = first.mounted_at.first().map_or_else(|| first.device.path(), Clone::clone);
    let others = if more == 0 { String::new() } else { format!(" and {more} more") };
    let volumes = format!("volume {} ({}){others}", first.backend.volume, place.display());
    let (key, awaited, advice) = match trouble {
        Trouble::WaitsFor(gateway) => (
            format!("disks-waiting/{gateway}"),
            format!("the gateway at {gateway}"),
            "check that the gateway runs, and read its log: `journalctl -u quoin-gateway`",
        ),
        Trouble::Unserved => (
            "disks-unserved".to_owned(),
            "a process to serve the disk".to_owned(),
            "restart its unit, or repeat `quoin attach`; `quoin devices` lists the disks",
        ),
    };
    Cause {
        rank: FindingRank::Stalled.into(),
        key,
        text: format!("on this machine, reads and writes of {volumes} wait for {awaited}"),
        advice: advice.to_owned(),
        ..Cause::default()
    }
}

/// It comes after the managers' own reasons why clients wait, which may be behind it.
fn add(cause: Cause, status: &mut ClusterStatus) {
    status.healthy = false;
    if let Some(verdict) = status.verdict.as_mut().filter(|verdict| verdict.condition() != Condition::Stalled)
    {
        verdict.set_condition(Condition::Stalled);
        verdict.text = format!("{}.", capitalised(&cause.text));
    }
    let at = status.findings.iter().take_while(|finding| finding.rank == cause.rank).count();
    status.findings.insert(at, Finding { rank: cause.rank, text: cause.text.clone(), ..Finding::default() });
    status.problems.insert(at, cause.text.clone());
    let at = status.causes.iter().take_while(|other| other.rank == cause.rank).count();
    status.causes.insert(at, cause);
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::Verdict;
    use std::fs;

    #[test]
    fn a_disk_counts_if_it_is_known_to_wait_and_belongs_to_the_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        let places = Places { sys_block: dir.path().into(), run: dir.path().into(), ..Places::default() };
        let keys =
            |id| causes_in(&places, Some(&[id; 16])).into_iter().map(|cause| cause.key).collect::<String>();
        let backend = format!("quoin:g:1#{}.1.1/db", "07".repeat(16));
        fs::create_dir(dir.path().join("nbd0")).unwrap();
        for (name, text) in [("backend", backend.as_str()), ("dev", "43:0"), ("size", "8"), ("ro", "0")] {
            write(&format!("nbd0/{name}"), text);
        }
        assert_eq!(keys(7), "", "a container sees the disk, but not who serves it");
        write("db.lock", "5");
        assert_eq!(keys(7), "disks-unserved");
        let lock = fs::File::open(dir.path().join("db.lock")).unwrap();
        lock.lock().unwrap();
        for (state, key) in [("serving", ""), ("waiting", "disks-waiting/g:1")] {
            write(
                "db.json",
                &serde_json::json!({ "backend": backend, "pid": 5, "state": state }).to_string(),
            );
            assert_eq!([keys(7), keys(8)], [key, ""]);
        }

        let mut status =
            ClusterStatus { healthy: true, verdict: Some(Verdict::default()), ..Default::default() };
        add(causes_in(&places, None).remove(0), &mut status);
        assert!(!status.healthy && status.verdict.unwrap().text.contains("volume db"));
        assert_eq!([status.causes.len(), status.findings.len(), status.problems.len()], [1; 3]);
    }
}
