//! `quoin csi manifest`: makes a snapshot or a volume known to Kubernetes, which did not create it.

use super::objects::{self, fitted};
use crate::client::Client;
use crate::command::answer;
use crate::command::volume::lookup;
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::view::Report;
use quoin_api::v1::{Snapshot, SnapshotState, Volume};
use quoin_csi::{CLAIM_LABEL, DRIVER, NAMESPACE_LABEL, SnapshotHandle};
use quoin_types::SnapshotId;
use serde_json::json;

const API_VERSION: &str = "snapshot.storage.k8s.io/v1";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The snapshot, or a volume that had a claim when it was backed up
    #[arg(value_name = "VOLUME[@SNAPSHOT]")]
    subject: String,
    /// The namespace of the VolumeSnapshot or the claim [default: that of the volume's claim, or `default`]
    #[arg(long, short, value_parser = checked)]
    namespace: Option<String>,
    /// Its name [default: that of the claim, and that of the snapshot]
    #[arg(long, value_parser = checked)]
    name: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let Some((volume, name)) = args.subject.split_once('@') else {
        return answer(&args.client, async |client: &Client| of_volume(client, args).await);
    };
    answer(&args.client, async |client: &Client| {
        let volume = lookup::get(client, volume).await?;
        let hint = format!("see `quoin snapshot list {}`", volume.name);
        match volume.snapshots.iter().find(|snapshot| snapshot.name == name && !snapshot.hidden) {
            Some(snapshot) if snapshot.state() == SnapshotState::Ready => Ok(report(args, &volume, snapshot)),
            Some(_) => Err(Failure::unavailable(format!("snapshot {name} is not ready yet")).hint(hint)),
            None => {
                let message = format!("volume {} has no snapshot {}", volume.name, name.escape_debug());
                Err(Failure::not_found(message).hint(hint))
            }
        }
    })
}

async fn of_volume(client: &Client, args: &Args) -> Result<Report, Failure> {
    let volume = lookup::get(client, &args.subject).await?;
    let mut claim = objects::claim(&volume.labels)?.ok_or_else(|| {
        Failure::failed(format!("volume {} has never had a claim", volume.name))
            .hint("for a snapshot, write VOLUME@SNAPSHOT, as in db@monday")
    })?;
    claim.namespace = args.namespace.clone().unwrap_or(claim.namespace);
    claim.name = args.name.clone().unwrap_or(claim.name);
    Ok(objects::report(String::new(), &[objects::persistent_volume(&volume, &claim)]))
}

fn report(args: &Args, volume: &Volume, snapshot: &Snapshot) -> Report {
    let label = |key: &str| volume.labels.get(key).map(String::as_str);
    let namespace =
        args.namespace.clone().unwrap_or_else(|| fitted(label(NAMESPACE_LABEL).unwrap_or("default")));
    let owner = label(CLAIM_LABEL).unwrap_or(&volume.name);
    let name = args.name.clone().unwrap_or_else(|| fitted(&format!("{owner}-{}", snapshot.name)));
    let handle = SnapshotHandle { volume: volume.reference().into(), snapshot: SnapshotId(snapshot.id) };
    // Contents belong to no namespace, and each VolumeSnapshot needs its own.
    let content = format!("quoin-{}.{namespace}.{name}", snapshot.id);
    let all = [
        json!({
            "apiVersion": API_VERSION,
            "kind": "VolumeSnapshotContent",
            "metadata": { "name": content },
            "spec": {
                "driver": DRIVER,
                "deletionPolicy": "Retain",
                "source": { "snapshotHandle": handle.to_string() },
                "volumeSnapshotRef": { "namespace": namespace, "name": name },
            },
        }),
        json!({
            "apiVersion": API_VERSION,
            "kind": "VolumeSnapshot",
            "metadata": { "namespace": namespace, "name": name },
            "spec": { "source": { "volumeSnapshotContentName": content } },
        }),
    ];
    let mut text = format!("# Deleting these objects does not delete {}@{}.\n", volume.name, snapshot.name);
    if !snapshot.policy.is_empty() {
        text += &format!("# They keep it from expiring under policy {}.\n", snapshot.policy);
    }
    objects::report(text, &all)
}

fn checked(name: &str) -> Result<String, String> {
    let why =
        "a name has 1 to 63 lower-case letters, digits and -, and begins and ends with a letter or digit";
    Some(fitted(name)).filter(|fitted| fitted == name).ok_or_else(|| why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_objects_name_each_other_and_go_to_the_namespace_of_the_claim() {
        let labels = [("namespace", "2027"), ("claim", "db")].map(|(key, value)| (key.into(), value.into()));
        let volume = Volume { id: 2, cluster_id: vec![1; 16], labels: labels.into(), ..Volume::default() };
        let snapshot = Snapshot { id: 7, name: "Monday_1".to_owned(), ..Snapshot::default() };
        let client = ClientArgs::default();
        let args = Args { subject: String::new(), namespace: None, name: None, client };
        let Report { text, json } = report(&args, &volume, &snapshot);
        let (content, object) = (&json["items"][0], &json["items"][1]);
        assert_eq!(object["metadata"], json!({ "namespace": "2027", "name": "db-monday-1" }));
        assert_eq!(content["spec"]["volumeSnapshotRef"], object["metadata"]);
        assert_eq!(object["spec"]["source"]["volumeSnapshotContentName"], content["metadata"]["name"]);
        assert_eq!(content["spec"]["source"]["snapshotHandle"], format!("{}.2.7", "01".repeat(16)));
        assert!(text.contains("\nmetadata:\n") && text.contains("\n  namespace: \"2027\"\n"), "{text}");
    }

    #[test]
    fn names_are_made_to_fit() {
        let long = fitted(&format!("team/{}-hourly-20270105-0200", "x".repeat(100)));
        assert!(long.len() == 63 && long.ends_with("-20270105-0200"));
        assert!(
            checked(&long).is_ok() && ["", "A", "a_b", "-a", "ä"].iter().all(|name| checked(name).is_err())
        );
    }
}
