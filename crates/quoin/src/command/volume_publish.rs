//! `quoin volume publish` and `quoin volume unpublish`.

use crate::client::Client;
use crate::command::volume_show;
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::{FenceRequest, PublishVolumeRequest};
use tokio::time::Instant;

#[derive(Debug, Args)]
pub(crate) struct PublishArgs {
    /// The volume's name
    name: String,
    /// The gateway's name
    gateway: String,
    /// Refuse writes
    #[arg(long)]
    read_only: bool,
}

#[derive(Debug, Args)]
pub(crate) struct UnpublishArgs {
    /// The volume's name
    name: String,
    /// How long to wait until the gateway can neither read nor write
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    wait: Period,
}

pub(crate) async fn publish(client: &Client, args: PublishArgs) -> Result<Report, Failure> {
    let volume = Some(volume_show::get(client, &args.name).await?.reference());
    let request = PublishVolumeRequest {
        volume,
        gateway: args.gateway,
        read_only: args.read_only,
        ..Default::default()
    };
    let volume = client.ask(async |mut cluster| cluster.publish_volume(request.clone()).await).await?;
    let text = format!("only gateway {} may open {}\n", request.gateway, args.name);
    Ok(Report::new(text, json::Volume::from(volume.get_ref())))
}

pub(crate) async fn unpublish(client: &Client, args: UnpublishArgs) -> Result<Report, Failure> {
    let (name, deadline) = (args.name, Instant::now() + args.wait.0);
    let volume = volume_show::get(client, &name).await?;
    if !volume.guarded {
        return Err(Failure::failed(format!("volume {name} is not guarded, so any gateway may open it"))
            .hint("`quoin volume publish` restricts it to one"));
    }
    let Some(gateway) = volume.publication.as_ref().map(|known| &known.gateway) else {
        return Ok(Report::new(format!("{name} is not published\n"), json::Volume::from(&volume)));
    };
    let request =
        FenceRequest { volume: Some(volume.reference()), gateway: gateway.clone(), if_silent: false };
    loop {
        let reply = client.ask(async |mut cluster| cluster.fence(request.clone()).await).await?.into_inner();
        if reply.done {
            let text = format!("gateway {gateway} can no longer read or write {name}\n");
            return Ok(Report::new(text, json::Volume::from(&volume_show::get(client, &name).await?)));
        }
        if Instant::now() >= deadline {
            return Err(Failure::unavailable(format!(
                "gateway {gateway} is not shut out yet: {}",
                reply.detail
            ))
            .hint("the managers keep trying; run this again to wait for them"));
        }
    }
}
