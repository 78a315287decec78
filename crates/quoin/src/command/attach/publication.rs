//! The managers' part of `quoin attach --publish` and `quoin detach --unpublish`. Every step may be repeated.

use super::options::GATEWAY_DEFAULT;
use super::temporary::ManagerArgs;
use crate::client::{Client, Cluster};
use crate::command::volume::lookup;
use crate::command::wait::{Deadline, wait_until};
use crate::common_args::Output;
use crate::failure::{Failure, Kind};
use crate::installed;
use crate::units::duration::Period;
use clap::Args;
use quoin_api::v1;
use std::time::Duration;

/// How long both commands may take without `--wait`.
pub(super) const WAIT_DEFAULT: Period = Period(Duration::from_secs(60));

#[derive(Clone, Debug, Args)]
pub(crate) struct GatewayName {
    /// The name of the gateway, so that no other may open the volume [default: as in /etc/quoin/gateway.toml, or found by its address]
    #[arg(long, env = "QUOIN_GATEWAY_NAME", value_name = "NAME")]
    gateway_name: Option<String>,
}

impl GatewayName {
    /// The name of the gateway at this address, if it can be found out.
    pub(crate) async fn find(&self, client: &Client, address: &str) -> Result<Option<String>, Failure> {
        Ok(self.among(&all_gateways(client).await?, address))
    }

    fn among(&self, gateways: &[v1::Gateway], address: &str) -> Option<String> {
        let known = self.gateway_name.clone().or_else(|| installed_name(address));
        let own = known.or_else(|| name_by_address(gateways, &quoin_service::host::name(), address));
        // To the managers, an empty name means whichever gateway has the volume.
        own.filter(|name| !name.is_empty())
    }
}

async fn all_gateways(client: &Client) -> Result<Vec<v1::Gateway>, Failure> {
    let request = v1::ListGatewaysRequest { with_absent: true };
    Ok(client.ask(Cluster::list_gateways, request).await?.gateways)
}

#[derive(Clone, Debug, Args)]
pub(super) struct PublicationArgs {
    #[command(flatten)]
    name: GatewayName,
    #[command(flatten)]
    managers: ManagerArgs,
}

/// A volume as the managers have described it, and this machine's gateway.
pub(super) struct Publisher {
    client: Client,
    volume: v1::Volume,
    gateways: Vec<v1::Gateway>,
    own: String,
}

impl Publisher {
    /// `address` is the gateway's.
    pub(super) async fn find(args: &PublicationArgs, volume: &str, address: &str) -> Result<Self, Failure> {
        let client = args.managers.client(Output::Json)?;
        let volume = lookup::get(&client, volume).await?;
        let gateways = all_gateways(&client).await?;
        let own = args.name.among(&gateways, address).ok_or_else(|| {
            Failure::failed(format!("cannot tell which gateway serves {address}"))
                .hint("name it with --gateway-name; `quoin gateway list` shows the gateways")
        })?;
        Ok(Self { client, volume, gateways, own })
    }

    pub(super) async fn publish(&self, read_only: bool, fence_others: bool) -> Result<(), Failure> {
        let own = &self.own;
        // Nobody is fenced for a machine that cannot take over.
        if !self.gateways.iter().any(|gateway| gateway.id == *own && gateway.online) {
            return Err(Failure::unavailable(format!("gateway {own} is not online"))
                .hint("`quoin gateway list` shows the gateways"));
        }
        let is_shared = self.volume.shared;
        if is_shared && fence_others {
            // One fence may wait for another dead gateway that has the turn, so they all begin together.
            self.fence(v1::FenceRequest { all: true, except: own.clone(), ..Default::default() }).await?;
        }
        let is_in_the_way = |known: &&v1::Publication| match known.gateway == *own {
            true => known.withdrawn,
            false => !is_shared && (fence_others || known.withdrawn),
        };
        if let Some(known) = self.volume.all_publications().iter().find(is_in_the_way) {
            self.fence(v1::FenceRequest { gateway: known.gateway.clone(), ..Default::default() }).await?;
        }
        let request = v1::PublishVolumeRequest {
            volume: Some(self.volume.reference()),
            gateway: own.clone(),
            read_only,
            ..Default::default()
        };
        self.client.ask(Cluster::publish_volume, request).await?;
        Ok(())
    }

    /// Returns the gateways that were fenced.
    pub(super) async fn unpublish(&self, fence_others: bool) -> Result<Vec<String>, Failure> {
        let gateway = if fence_others { String::new() } else { self.own.clone() };
        self.fence(v1::FenceRequest { gateway, all: fence_others, ..Default::default() }).await?;
        let gateways = self.volume.all_publications().iter().map(|known| &known.gateway);
        Ok(gateways.filter(|gateway| fence_others || **gateway == self.own).cloned().collect())
    }

    /// Succeeds only when these publications have ended (rule P2).
    async fn fence(&self, whom: v1::FenceRequest) -> Result<(), Failure> {
        let request = v1::FenceRequest { volume: Some(self.volume.reference()), ..whom };
        let reply = self.client.ask(Cluster::fence, request).await?;
        reply.done.then_some(()).ok_or_else(|| {
            Failure::unavailable(format!("fencing is not finished: {}", reply.detail))
                .hint("the managers keep trying; run this again to wait for them")
        })
    }
}

fn installed_name(address: &str) -> Option<String> {
    let dir = installed::dir();
    let is_installed = installed::gateway(&dir).as_deref().unwrap_or(GATEWAY_DEFAULT) == address;
    installed::gateway_name(&dir).filter(|_| is_installed)
}

/// An address alone says nothing, because most gateways have the same one on their own machine.
fn name_by_address(gateways: &[v1::Gateway], host: &str, address: &str) -> Option<String> {
    let mut found = gateways
        .iter()
        .filter(|gateway| gateway.host == host && gateway.nbd_address.split(", ").any(|own| own == address));
    let first = found.next()?;
    found.next().is_none().then(|| first.id.clone())
}

/// Repeats an attempt while something is unavailable. When the time is up, the last reason is the error.
pub(super) async fn keep_trying<T>(
    deadline: Deadline,
    mut attempt: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut last = Failure::unavailable("the cluster did not answer in time")
        .hint("`quoin status` shows what is missing");
    let attempts = wait_until(async || match attempt().await {
        Err(failure) if failure.kind == Kind::Unavailable => {
            last = failure;
            Ok(None)
        }
        done => done.map(Some),
    });
    let done = deadline.run(attempts).await;
    done.unwrap_or(Err(last))
}

/// Waits for other commands on this volume. Otherwise one could withdraw the publication that another has just made.
pub(super) async fn exclude_others(
    volume: &str,
    deadline: Deadline,
) -> Result<quoin_disk::LockedFile, Failure> {
    keep_trying(deadline, async || {
        let lock = quoin_attach::lock_for_command(volume).map_err(|error| super::error::failure(&error))?;
        lock.ok_or_else(|| {
            Failure::unavailable(format!("another command is attaching or detaching {volume}"))
        })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_machines_gateway_is_never_taken_for_ours() {
        let gateways = [("a", "host-a"), ("b", "twin"), ("c", "twin")].map(|(id, host)| v1::Gateway {
            id: id.into(),
            host: host.into(),
            nbd_address: "127.0.0.1:1, unix:///s".into(),
            ..Default::default()
        });
        assert_eq!(name_by_address(&gateways, "host-a", "unix:///s").as_deref(), Some("a"));
        for (host, address) in [("host-a", "127.0.0.1:2"), ("host-d", "unix:///s"), ("twin", "unix:///s")] {
            assert_eq!(name_by_address(&gateways, host, address), None, "{host}");
        }
    }
}
