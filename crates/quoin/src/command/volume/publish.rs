//! `quoin volume publish` and `quoin volume unpublish`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::wait::wait_until;
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::{FenceRequest, ListGatewaysRequest, PublishVolumeRequest, Volume};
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
    /// The gateway's name [default: the only one]
    gateway: Option<String>,
    /// Unpublish it from all gateways
    #[arg(long, conflicts_with = "gateway")]
    all: bool,
    /// How long to wait until the gateway can neither read nor write
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    #[arg(num_args = 0..=1, default_missing_value = "30s")]
    wait: Period,
}

pub(crate) async fn publish(client: &Client, args: PublishArgs) -> Result<Report, Failure> {
    let volume = Some(lookup::get(client, &args.name).await?.reference());
    let request = PublishVolumeRequest {
        volume,
        gateway: args.gateway.clone(),
        read_only: args.read_only,
        ..Default::default()
    };
    let volume = client.ask(Cluster::publish_volume, request).await?;
    let mut others = gateways(&volume);
    others.retain(|other| *other != args.gateway && volume.is_published_to(other));
    let effect = match others.is_empty() {
        true if volume.shared => "other gateways can open it once it is published to them too".to_owned(),
        true => "no other gateway can open it".to_owned(),
        false => format!("it takes turns with {}", others.join(", ")),
    };
    let text = format!("published {} to {}: {effect}\n", args.name, args.gateway);
    Ok(Report::new(text, json::Volume::from(&volume)))
}

pub(crate) async fn unpublish(client: &Client, args: UnpublishArgs) -> Result<Report, Failure> {
    let start = Instant::now();
    let name = args.name;
    let volume = lookup::get(client, &name).await?;
    if !volume.guarded {
        return Err(Failure::failed(format!("volume {name} is not guarded, so any gateway may open it"))
            .hint("`quoin volume publish` restricts it to one"));
    }
    let chosen = choose(&volume, args.gateway.as_deref(), args.all)?;
    let mut request = FenceRequest { volume: Some(volume.reference()), ..Default::default() };
    let (who, is) = match chosen.as_slice() {
        [] => return nothing_to_fence(client, &volume, args.gateway.as_deref()).await,
        [only] => {
            request.gateway = (*only).to_owned();
            (format!("gateway {only}"), "is")
        }
        several => {
            request.all = true;
            (format!("gateways {}", several.join(", ")), "are")
        }
    };
    wait_until(async || match client.ask(Cluster::fence, request.clone()).await? {
        reply if reply.done => Ok(Some(())),
        reply if start.elapsed() >= args.wait.0 => {
            Err(Failure::unavailable(format!("{who} {is} not fenced yet: {}", reply.detail))
                .hint("the managers keep trying; run this again to wait for them"))
        }
        _ => Ok(None),
    })
    .await?;
    let text = format!("{who} can no longer read or write {name}\n");
    Ok(Report::new(text, json::Volume::from(&lookup::get(client, &name).await?)))
}

/// Repeating the command is harmless, but a mistyped name must not look like a fence.
async fn nothing_to_fence(client: &Client, volume: &Volume, named: Option<&str>) -> Result<Report, Failure> {
    let name = &volume.name;
    let Some(gateway) = named.filter(|_| volume.publication.is_some()) else {
        return Ok(Report::new(format!("{name} is not published\n"), json::Volume::from(volume)));
    };
    let others = gateways(volume).join(", ");
    let known = client.ask(Cluster::list_gateways, ListGatewaysRequest { with_absent: true }).await?.gateways;
    if known.iter().all(|one| one.id != gateway) {
        return Err(Failure::not_found(format!("there is no gateway {}", gateway.escape_debug()))
            .hint(format!("volume {name} is published to {others}")));
    }
    Ok(Report::new(
        format!("{name} is not published to {gateway}, only to {others}\n"),
        json::Volume::from(volume),
    ))
}

fn gateways(volume: &Volume) -> Vec<&str> {
    volume.all_publications().iter().map(|known| known.gateway.as_str()).collect()
}

/// The gateways to fence. It never guesses among several, because a virtual machine runs behind one of them.
fn choose<'a>(volume: &'a Volume, named: Option<&str>, all: bool) -> Result<Vec<&'a str>, Failure> {
    let mut chosen = gateways(volume);
    chosen.retain(|gateway| named.is_none_or(|named| named == *gateway));
    if chosen.len() > 1 && !all {
        let name = &volume.name;
        return Err(Failure::bad_usage(format!("volume {name} is published to {}", chosen.join(", ")))
            .hint(format!("name one, as in `quoin volume unpublish {name} GATEWAY`, or add --all")));
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::Publication;

    #[test]
    fn one_of_several_gateways_must_be_named() {
        let to = |gateway: &str| Publication { gateway: gateway.to_owned(), ..Default::default() };
        let shared = Volume { publications: vec![to("a"), to("b")], ..Default::default() };
        assert!(choose(&shared, None, false).is_err());
        assert_eq!(choose(&shared, None, true).ok(), Some(vec!["a", "b"]));
        assert_eq!(choose(&shared, Some("b"), false).ok(), Some(vec!["b"]));
        assert_eq!(choose(&shared, Some("c"), false).ok(), Some(Vec::new()));
        let of_older_manager = Volume { publication: Some(to("a")), ..Default::default() };
        assert_eq!(choose(&of_older_manager, None, false).ok(), Some(vec!["a"]));
    }
}
