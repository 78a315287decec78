//! Finds volumes, and helps with a misspelt name.

use crate::client::{Client, Cluster};
use crate::failure::Failure;
use quoin_api::v1::{GetVolumeRequest, ListVolumesRequest, Volume};
use quoin_rpc::Refusal;
use tonic::{Code, Response, Status};

/// How many existing volumes a hint names.
const SUGGESTED_MAX: u32 = 8;

/// The volume with this name.
pub(crate) async fn get(client: &Client, name: &str) -> Result<Volume, Failure> {
    match find(client, name).await? {
        Some(volume) => Ok(volume),
        None => Err(not_found(client, name).await),
    }
}

/// The same, if there is one.
pub(crate) async fn find(client: &Client, name: &str) -> Result<Option<Volume>, Failure> {
    match client.ask(Cluster::get_volume, GetVolumeRequest { name: name.to_owned(), volume: None }).await {
        Err(status) if status.code() == Code::NotFound => Ok(None),
        answer => Ok(Some(answer?)),
    }
}

/// A volume as it is now, even if it was renamed. One that was deleted is an error.
pub(super) async fn get_again(client: &Client, volume: &Volume) -> Result<Volume, Failure> {
    let request = GetVolumeRequest { name: String::new(), volume: Some(volume.reference()) };
    match client.ask(Cluster::get_volume, request).await {
        Ok(now) if !now.retained => Ok(now),
        Err(status) if status.code() != Code::NotFound => Err(status.into()),
        _ => Err(Failure::not_found(format!("volume {} was deleted in the meantime", volume.name))),
    }
}

/// Like [`Client::ask`], for a request that names a volume.
pub(crate) async fn ask_about<Q: Clone, T>(
    client: &Client,
    name: &str,
    method: impl AsyncFn(&mut Cluster, Q) -> Result<Response<T>, Status>,
    request: Q,
) -> Result<T, Failure> {
    match client.ask(method, request).await {
        Err(status) if Refusal::from(&status).code == "volume_unknown" => Err(not_found(client, name).await),
        answer => Ok(answer?),
    }
}

/// Says that there is no such volume, and lists existing ones, because the name is usually misspelt.
pub(super) async fn not_found(client: &Client, name: &str) -> Failure {
    let failure = Failure::not_found(format!("volume {name} does not exist"));
    if name.contains('@') {
        return failure.hint("this takes a volume's name; for snapshots, see `quoin snapshot --help`");
    }
    let request =
        ListVolumesRequest { page_size: SUGGESTED_MAX, without_segments: true, ..Default::default() };
    let page = client.ask(Cluster::list_volumes, request).await.unwrap_or_default();
    let names: Vec<String> =
        page.volumes.into_iter().map(|volume| volume.name).take(SUGGESTED_MAX as usize).collect();
    match names.is_empty() {
        true => failure.hint("`quoin volume list` shows the volumes that exist"),
        false => failure.hint(format!("the volumes include {}; see `quoin volume list`", names.join(", "))),
    }
}

/// All volumes, including retained ones, without their segments.
pub(crate) async fn without_segments(client: &Client) -> Result<Vec<Volume>, Failure> {
    client
        .volumes(
            ListVolumesRequest { without_segments: true, with_retained: true, ..Default::default() },
            |_| true,
        )
        .await
}

/// The volumes with copies on a node.
pub(crate) async fn on_node(client: &Client, node: u64) -> Result<Vec<Volume>, Failure> {
    client.volumes(ListVolumesRequest { node, with_retained: true, ..Default::default() }, |_| true).await
}
