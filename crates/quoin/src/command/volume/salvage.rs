//! `quoin volume salvage`: continues a volume that has lost its majority from the best copies left.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::confirm::confirm;
use crate::failure::Failure;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::{SalvageLoss, SalvagePlan, SalvageSource, SalvageVolumeRequest, Volume};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

/// The most segments that one line names.
const NAMED_MAX: usize = 8;

#[derive(Debug, Args)]
pub(crate) struct SalvageArgs {
    /// The volume's name
    name: String,
    /// Accept the loss without asking for confirmation
    #[arg(long)]
    yes: bool,
    /// Only show what may be lost
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

pub(crate) async fn run(client: &Client, args: SalvageArgs) -> Result<Report, Failure> {
    let volume = lookup::get(client, &args.name).await?;
    let name = &volume.name;
    let plan = ask(client, &volume, None).await?;
    let summary = in_words(&plan);
    if args.dry_run {
        return Ok(Report::new(format!("{summary}nothing was changed\n"), to_json(&volume, &plan, false)));
    }
    if !args.yes {
        if !io::stdin().is_terminal() {
            let hint = "--dry-run shows what may be lost, and --yes accepts the loss";
            return Err(Failure::failed(format!("not confirmed, volume {name} was not salvaged")).hint(hint));
        }
        confirm(&format!("{summary}Salvage {name}? This cannot be undone. [y/N] "), "nothing was changed")
            .await?;
    }
    ask(client, &volume, Some(plan.clone())).await?;
    let check = if is_lossy(&plan) { "; check what is stored on it before you rely on it" } else { "" };
    let text = format!(
        "{}salvaged {name}: clients can open it again, and new copies are being made{check}\n",
        if args.yes { summary.as_str() } else { "" }
    );
    Ok(Report::new(text, to_json(&volume, &plan, true)))
}

async fn ask(
    client: &Client,
    volume: &Volume,
    accepted: Option<SalvagePlan>,
) -> Result<SalvagePlan, Failure> {
    let request = SalvageVolumeRequest { volume: Some(volume.reference()), accepted };
    Ok(client.ask(Cluster::salvage_volume, request).await?)
}

fn is_lossy(plan: &SalvagePlan) -> bool {
    plan.sources.iter().any(|source| source.loss() != SalvageLoss::Nothing)
}

/// A loss as a word for programs, and in words for people.
const fn loss(loss: SalvageLoss) -> (&'static str, &'static str) {
    match loss {
        SalvageLoss::Nothing => ("nothing", "has every acknowledged write"),
        SalvageLoss::LastWrites | SalvageLoss::Unspecified => {
            ("last_writes", "may lack the last writes, or all writes since its node was last offline")
        }
        SalvageLoss::Outdated => {
            ("outdated", "is outdated: it lacks the writes since the volume continued without it")
        }
        SalvageLoss::Mixed => {
            ("mixed", "was catching up: it lacks writes, and some blocks are older than others")
        }
        SalvageLoss::Everything => ("everything", "is empty: whatever was written there is lost"),
    }
}

/// One line for all segments with the same fate, and one for each other consequence.
fn in_words(plan: &SalvagePlan) -> String {
    let mut alike: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for source in &plan.sources {
        alike.entry((source.loss(), &source.node)).or_default().push(source.segment.to_string());
    }
    let mut lines = Vec::new();
    for ((lacks, node), segments) in alike.into_iter().rev() {
        let which = match segments.len() {
            1 => format!("segment {} continues", segments[0]),
            2..=NAMED_MAX => format!("segments {} continue", segments.join(", ")),
            many => format!("{many} segments continue"),
        };
        lines.push(format!("{which} from the copy on {node}, which {}", loss(lacks).1));
    }
    let mut missing: Vec<&str> =
        plan.sources.iter().flat_map(|source| &source.missing).map(String::as_str).collect();
    missing.sort_unstable();
    missing.dedup();
    lines.push(match missing.as_slice() {
        [] => "the other copies are overwritten with that data".to_owned(),
        _ => format!(
            "the copies on {} are abandoned, and will be overwritten if they come back",
            missing.join(", ")
        ),
    });
    if !plan.lost_snapshots.is_empty() {
        let names: Vec<&str> = plan.lost_snapshots.iter().map(|snapshot| snapshot.name.as_str()).collect();
        lines.push(format!("these snapshots are incomplete and will be deleted: {}", names.join(", ")));
    }
    lines.push(match plan.silent_gateway.as_str() {
        "" => "any clients are disconnected".to_owned(),
        gateway => format!(
            "gateway {gateway} has the volume but is not reporting: if it is still running, stop it, or its clients' writes will be lost"
        ),
    });
    lines.join("\n") + "\n"
}

fn to_json(volume: &Volume, plan: &SalvagePlan, is_done: bool) -> Value {
    let segment = |source: &SalvageSource| {
        let offset = u64::from(source.segment) * volume.segment_bytes;
        json!({
            "index": source.segment,
            "offset_bytes": offset,
            "length_bytes": volume.segment_bytes.min(volume.size_bytes.saturating_sub(offset)),
            "node": source.node,
            "loss": loss(source.loss()).0,
            "given_up": source.missing,
        })
    };
    json!({
        "volume": volume.name,
        "salvaged": is_done,
        "lossy": is_lossy(plan),
        "segments": plan.sources.iter().map(segment).collect::<Vec<_>>(),
        "lost_snapshots": plan.lost_snapshots.iter().map(|snapshot| &snapshot.name).collect::<Vec<_>>(),
        "silent_gateway": Some(&plan.silent_gateway).filter(|gateway| !gateway.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::Snapshot;

    #[test]
    fn the_worst_loss_is_named_first_and_every_consequence_is_listed() {
        let source = |segment, node: &str, loss: SalvageLoss| SalvageSource {
            segment,
            node: node.to_owned(),
            loss: loss.into(),
            missing: vec!["node-3".to_owned(), "node-2".to_owned()],
            ..SalvageSource::default()
        };
        let plan = SalvagePlan {
            sources: vec![
                source(0, "node-1", SalvageLoss::Nothing),
                source(1, "node-4", SalvageLoss::Mixed),
                source(2, "node-1", SalvageLoss::Nothing),
            ],
            lost_snapshots: vec![Snapshot { name: "monday".to_owned(), ..Snapshot::default() }],
            silent_gateway: "gateway-2".to_owned(),
        };
        let summary = in_words(&plan);
        let lines: Vec<&str> = summary.lines().collect();
        assert!(lines[0].starts_with("segment 1 continues from the copy on node-4, which was catching up"));
        assert_eq!(
            lines[1],
            "segments 0, 2 continue from the copy on node-1, which has every acknowledged write"
        );
        assert!(lines[2].starts_with("the copies on node-2, node-3 are abandoned"));
        assert!(lines[3].ends_with("deleted: monday") && lines[4].contains("gateway-2"), "{summary}");

        let json =
            to_json(&Volume { size_bytes: 250, segment_bytes: 100, ..Volume::default() }, &plan, false);
        let last = &json["segments"][2];
        assert_eq!(json!([last["offset_bytes"], last["length_bytes"]]), json!([200, 50]));
        assert_eq!(json!([json["lost_snapshots"], json["silent_gateway"]]), json!([["monday"], "gateway-2"]));
    }
}
