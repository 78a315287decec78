//! Deletes everything, and checks that all space returns.

use crate::Outcome;
use crate::rack::{NODES, POOL_NODES, Rack};
use crate::site::{Site, find, list, text};
use crate::timeline::require;
use quoin_e2e::{Cluster, files};
use serde_json::Value;
use std::collections::BTreeSet;

pub(crate) fn run(rack: &Rack, site: &Site) -> Outcome {
    site.timeline.note("everything is deleted");
    for policy in list(&site.watch("policy list", Ok)?["policies"]) {
        site.run(&format!("policy delete {}", text(&policy["name"])))?;
    }
    if site.timeline.has_failed() {
        for volume in list(&site.watch("volume list", Ok)?["volumes"]) {
            site.delete(text(&volume["name"]), "--force")?;
        }
    }
    for volume in
        list(&site.watch("volume list --all", Ok)?["volumes"]).iter().filter(|one| !one["bin"].is_null())
    {
        let name = text(&volume["name"]);
        let has_left =
            |all: &Value| list(&all["volumes"]).iter().all(|one| one["name"] != name || one["bin"].is_null());
        site.ensure(&format!("volume delete {name} --now"), "volume list --all", has_left)?;
    }
    until_empty(site, "volume list --all", "volumes")?;
    empty_repository(rack, site)?;
    for node in NODES.into_iter().chain(POOL_NODES) {
        site.watch(&format!("node show {node}"), |shown| {
            require(shown["used_bytes"] == 0 && shown["replicas"] == 0, &shown)?;
            let map = files::find(&rack.roles.beside("data").join(node), |name| name.starts_with("map."));
            require(map.is_none(), format!("{map:?} is left"))
        })?;
    }
    site.collect_events()
}

fn empty_repository(rack: &Rack, site: &Site) -> Outcome {
    until_empty(site, "backup jobs", "jobs")?;
    until_empty(site, "backup list", "pins")?;
    let listed = site.watch("backup list", Ok)?;
    for series in BTreeSet::from_iter(list(&listed["backups"]).iter().map(|backup| text(&backup["series"]))) {
        let line = format!("backup delete --series {series} --yes --no-wait");
        site.ensure(&line, "backup list", |all| find(&all["backups"], "series", series).is_none())?;
    }
    until_empty(site, "backup jobs", "jobs")?;
    site.timeline.until("the repository to have no data", || {
        let data = rack.repository().join("data");
        let object = files::entries(&data).find_map(|series| files::find(&series, |_| true));
        require(object.is_none(), format!("{object:?} is left"))
    })
}

fn until_empty(site: &Site, line: &str, field: &str) -> Outcome {
    site.watch(line, |all| require(list(&all[field]).is_empty(), &all[field][0]))
}
