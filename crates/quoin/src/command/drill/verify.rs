//! `quoin drill --verify`: checks that every flushed write has survived a power cut, and names the disks that lost one.

use super::load::{blocking, trouble};
use super::power_cut::{Index, Part, record_path};
use super::report;
use super::volumes::{self, PATIENCE, failed};
use crate::client::Client;
use crate::command::wait::{Progress, wait_until};
use crate::failure::Failure;
use crate::view::table::table;
use crate::view::{self, words};
use futures_util::future::join_all;
use quoin_api::v1;
use quoin_drill::{Sight, Trouble, Verdict};
use quoin_load::PowerCut;
use quoin_load_shell::{Export, power_cut, read};
use quoin_types::hex;
use serde_json::{Value, json};
use std::path::Path;

/// What has become of one volume's flushed writes.
struct Finding<'a> {
    part: &'a Part,
    flushed: u64,
    /// If all are there, whether they had a cut to survive.
    result: Result<bool, Trouble>,
}

impl Finding<'_> {
    fn data(&self) -> &'static str {
        match &self.result {
            Ok(true) => "right",
            Ok(false) => "untested",
            Err(Trouble { verdict: Verdict::WrongData, .. }) => "wrong",
            Err(_) => "unknown",
        }
    }

    fn trouble(&self) -> Option<Trouble> {
        let Trouble { verdict, text } = self.result.as_ref().err()?;
        Some(verdict.because(match &self.part.node {
            Some(node) if *verdict == Verdict::WrongData => {
                format!("the disk of storage node {node} does not honour flushes: {text}")
            }
            Some(node) => format!("cannot read from storage node {node}: {text}"),
            None => format!("the replicated volume: {text}"),
        }))
    }

    fn row(&self) -> Vec<String> {
        let node = self.part.node.as_deref().unwrap_or("(replicated)");
        vec![node.to_owned(), self.part.volume.clone(), self.flushed.to_string(), self.data().to_owned()]
    }

    fn json(&self) -> Value {
        json!({ "node": self.part.node, "volume": self.part.volume, "flushed_writes": self.flushed, "data": self.data() })
    }
}

pub(super) async fn run(client: &Client, gateway: &str, file: &Path) -> Result<(), Failure> {
    let index = load_index(file)?;
    let status = volumes::status(client).await?;
    if hex::encode(&status.cluster_id) != index.cluster {
        return Err(Failure::bad_usage(format!("{} is from another cluster", file.display()))
            .hint("name that one with --manager"));
    }
    volumes::check_admin(client).await?;
    let mut checks = Vec::new();
    for (number, part) in index.parts.iter().enumerate() {
        let record = load_record(&record_path(file, number))?;
        checks.push(async move {
            Finding { part, flushed: record.flushed(), result: examine(client, gateway, part, record).await }
        });
    }
    let findings =
        Progress::spinner(client.output).during("reading the volumes".to_owned(), join_all(checks)).await;
    let mut troubles: Vec<Trouble> = findings.iter().filter_map(Finding::trouble).collect();
    let tested = findings.iter().filter(|one| one.part.node.is_some() && one.result == Ok(true)).count();
    if troubles.is_empty() && tested == 0 {
        troubles.push(Verdict::Inconclusive.because("no storage node went down while it was written to"));
    }
    if !client.is_json() {
        let rows = findings.iter().map(Finding::row).collect();
        view::print(&table(&["STORAGE NODE", "VOLUME", "FLUSHED WRITES", "DATA"], rows, 0, ""))?;
    }
    if troubles.is_empty() {
        join_all(index.parts.iter().map(|part| volumes::delete(client, &part.volume))).await;
    }
    let proven =
        format!("every flushed write is there, on {} that went down", words::count(tested, "disk", "disks"));
    let json = json!({ "volumes": findings.iter().map(Finding::json).collect::<Vec<_>>() });
    let gaps = report::untested(status.nodes.iter().filter_map(|node| {
        match findings.iter().find(|one| one.part.node.as_ref() == Some(&node.name)) {
            Some(one) => (one.result == Ok(false)).then_some((&node.name, "kept running")),
            None => Some((&node.name, "left out of the power cut")),
        }
    }));
    report::conclude(client.output, &troubles, &proven, &gaps, json).map_err(|failure| {
        failure.hint("the volumes are kept, and hold up maintenance until `quoin volume delete` removes them; `quoin support-bundle` collects a report")
    })
}

fn load_index(file: &Path) -> Result<Index, Failure> {
    let name = file.display();
    let text =
        quoin_input::read_text(file).map_err(|error| Failure::io(format_args!("read {name}"), &error))?;
    serde_json::from_str(&text)
        .map_err(|error| Failure::bad_usage(format!("{name} is not from `quoin drill --power-cut`: {error}")))
}

pub(super) fn load_record(path: &Path) -> Result<PowerCut, Failure> {
    power_cut::load(path).map_err(|error| Failure::failed(error.to_string()))
}

/// Compares an export with the record of its flushed writes.
pub(super) async fn check(export: Export, record: PowerCut) -> Result<(), Trouble> {
    if record.flushed() == 0 {
        return Err(Verdict::Inconclusive.because("no flushed write is on record"));
    }
    blocking(move || {
        let content = export.retry(|disk| read(disk, record.blank())).map_err(trouble)?;
        record.verify(&content).map_err(|wrong| trouble(wrong.into()))
    })
    .await
}

async fn examine(client: &Client, gateway: &str, part: &Part, record: PowerCut) -> Result<bool, Trouble> {
    let export = Export::new(gateway, &part.volume, PATIENCE).map_err(trouble)?;
    let look = async || volumes::look(client, &part.volume).await;
    // A volume that is gone is not worth waiting for.
    look().await.map_err(failed)?;
    let Some(name) = &part.node else {
        check(export, record).await?;
        return volumes::compare_copies(client, &part.volume).await.map(|()| true);
    };
    // W3: a gateway that has kept its power knows of a loss, and serves no read from that copy.
    let given_up = wait_until(async || Ok(look().await.ok().as_ref().and_then(failed_copy)));
    let checked = tokio::select! {
        checked = check(export, record) => checked,
        Ok(why) = given_up => Err(Verdict::WrongData.because(why)),
    };
    let sight = look().await;
    let node = sight.as_ref().ok().and_then(|sight| sight.node(name));
    checked.map_err(|trouble| match node {
        Some(node) if !node.detail.is_empty() => {
            trouble.verdict.because(format!("{} ({})", trouble.text, node.detail))
        }
        _ => trouble,
    })?;
    let has_restarted = node.is_some_and(|node| node.start_count > part.start_count);
    Ok(sight.map_err(failed)?.copy_on(name).is_some() && has_restarted && !part.kept_power)
}

fn failed_copy(sight: &Sight) -> Option<String> {
    sight.copies().find(|copy| copy.health() == v1::ReplicaHealth::Failed).map(|copy| copy.detail.clone())
}
