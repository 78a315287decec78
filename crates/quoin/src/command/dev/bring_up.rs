//! Brings a dev cluster up, step by step: from started processes to a volume that clients can use.

use super::probe;
use super::say::Say;
use super::secure;
use crate::client::{Client, Cluster};
use crate::dev_cluster::layout::Layout;
use crate::dev_cluster::member::{Member, Role};
use crate::dev_cluster::state::{State, reachable};
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::words;
use quoin_api::v1::{self, ClusterStatus, CreateVolumeRequest, GetStatusRequest, GetVolumeRequest};
use quoin_api::v1::{NodeHealth, Volume, VolumeState};
use quoin_cluster::rules::REPLICAS_DEFAULT;
use quoin_rpc::Refusal;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Code;

/// The whole start must be done within this time.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A step that takes longer than this says what it waits for.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Brings the cluster up; its processes have been started.
pub(crate) struct BringUp {
    layout: Layout,
    state: State,
    client: Client,
    size: Size,
    size_was_given: bool,
    say: Say,
    deadline: Instant,
}

/// A cluster that is up.
pub(crate) struct Ready {
    pub(crate) volume: Volume,
    /// The number of a storage node with a copy of it.
    pub(crate) holder: u32,
}

impl BringUp {
    pub(crate) fn new(
        layout: &Layout,
        state: State,
        size: Size,
        size_was_given: bool,
        say: Say,
    ) -> Result<Self, Failure> {
        let client = secure::client(layout, &state)?;
        let layout = layout.clone();
        Ok(Self { layout, state, client, size, size_was_given, say, deadline: Instant::now() + TIMEOUT })
    }

    /// Returns when a client can use the volume, and back it up.
    pub(crate) async fn run(&self) -> Result<Ready, Failure> {
        let leader = self.wait("a leader among the cluster managers", async || self.leader().await).await?;
        self.say.progress(&format!("cluster managers: the leader is {leader}"));
        self.wait("the storage nodes", async || self.nodes().await).await?;
        let nodes = self.state.of(Role::StorageNode).count();
        self.say.progress(&format!("storage nodes: {nodes} online"));
        for gateway in self.state.of(Role::Gateway) {
            self.wait("the gateway's identity", async || self.invite_gateway(gateway.member()).await).await?;
            self.wait("the gateway", async || probe::http(gateway.admin, "/readyz").await).await?;
            match gateway.n {
                1 => self.say.progress("gateway: ready"),
                _ => self.say.progress(&format!("{}: ready at nbd://{}", gateway.name, gateway.listen)),
            }
        }
        let volume = self.wait("the volume", async || self.volume().await).await?;
        self.announce_volume(&volume);
        let name = &self.state.volume;
        let export = async || probe::nbd(reachable(self.state.gateway().listen), name).await;
        self.wait("the volume's NBD export", export).await?;
        self.wait("a majority of the volume's copies", async || self.available().await).await?;
        for mover in self.state.of(Role::Mover) {
            self.wait("the mover", async || probe::http(mover.admin, "/readyz").await).await?;
        }
        let holder = self.wait("the storage nodes", async || self.holder(&volume).await).await?;
        Ok(Ready { volume, holder })
    }

    /// Nodes get their ids in the order in which they register, so only their names lead to their numbers.
    async fn holder(&self, volume: &Volume) -> Result<u32, String> {
        let copies = || volume.segments.iter().take(1).flat_map(|segment| &segment.replicas);
        let mut nodes = self.status().await?.nodes;
        nodes.retain(|node| copies().any(|copy| copy.node == node.id));
        let members = self.state.of(Role::StorageNode);
        let holders = members.filter(|member| nodes.iter().any(|node| node.name == member.name));
        Ok(holders.map(|member| member.n).max().unwrap_or(1))
    }

    /// Asks until the answer is yes. If that takes long, it says why not; if it takes too long, that is the error.
    async fn wait<T>(
        &self,
        what: &str,
        mut ask: impl AsyncFnMut() -> Result<T, String>,
    ) -> Result<T, Failure> {
        let mut next_notice = Instant::now() + SILENCE_MAX;
        loop {
            let reason = match ask().await {
                Ok(answer) => return Ok(answer),
                Err(reason) => reason,
            };
            let now = Instant::now();
            if now >= self.deadline {
                return Err(Failure::unavailable(format!("timed out waiting for {what}: {reason}"))
                    .hint("see the logs in log/ in the cluster's directory; --reset starts afresh"));
            }
            if now >= next_notice {
                self.say.progress(&format!("waiting for {what}: {reason}"));
                next_notice = now + SILENCE_MAX;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn status(&self) -> Result<ClusterStatus, String> {
        self.client
            .ask(Cluster::get_status, GetStatusRequest { brief: false })
            .await
            .map_err(|status| reason(&status))
    }

    async fn leader(&self) -> Result<String, String> {
        let status = self.status().await?;
        let leader = status.managers.iter().find(|manager| manager.leader);
        leader.map(|manager| format!("manager-{}", manager.id)).ok_or_else(|| "no leader yet".to_owned())
    }

    async fn nodes(&self) -> Result<(), String> {
        let status = self.status().await?;
        let is_online = |name: &str| {
            status.nodes.iter().any(|node| node.name == name && node.health() == NodeHealth::Online)
        };
        for member in self.state.of(Role::StorageNode) {
            if !is_online(&member.name) {
                let refused = status.nodes.iter().find(|node| node.name == member.name);
                let detail = refused.map_or("", |node| node.detail.as_str());
                let gap = if detail.is_empty() { "" } else { ": " };
                return Err(format!("{} is not online yet{gap}{detail}", member.name));
            }
            // The managers may remember the node from an earlier run, so it must answer now, too.
            let answer = probe::http(member.admin, "/readyz").await;
            answer.map_err(|reason| format!("{} is not ready: {reason}", member.name))?;
        }
        Ok(())
    }

    async fn invite_gateway(&self, gateway: Member) -> Result<(), String> {
        secure::invite_gateway(&self.client, &self.layout, &self.state, gateway)
            .await
            .map_err(|failure| failure.message)
    }

    async fn get_volume(&self) -> Result<Volume, tonic::Status> {
        self.client
            .ask(Cluster::get_volume, GetVolumeRequest { name: self.state.volume.clone(), volume: None })
            .await
    }

    /// Whether the gateway has told the managers that the volume is available: `status` then shows it, too.
    async fn available(&self) -> Result<(), String> {
        let volume = self.get_volume().await.map_err(|status| reason(&status))?;
        match volume.attachment {
            Some(attachment) if attachment.available => Ok(()),
            Some(attachment) => Err(attachment.detail),
            None => Err("no gateway has it".to_owned()),
        }
    }

    /// The volume, created if it is missing.
    async fn volume(&self) -> Result<Volume, String> {
        let volume = match self.get_volume().await {
            Err(status) if status.code() == Code::NotFound => self.create().await?,
            answer => answer.map_err(|status| reason(&status))?,
        };
        match volume.state() {
            VolumeState::Ready => Ok(volume),
            state => Err(format!("{} is {}", volume.name, words::volume_state(state))),
        }
    }

    async fn create(&self) -> Result<Volume, String> {
        let nodes = self.state.of(Role::StorageNode).count();
        let request = CreateVolumeRequest {
            name: self.state.volume.clone(),
            size_bytes: self.size.0,
            replicas: REPLICAS_DEFAULT.min(u32::try_from(nodes).unwrap_or(u32::MAX)),
            durability: v1::Durability::from(self.state.durability()).into(),
            ..CreateVolumeRequest::default()
        };
        self.client.ask(Cluster::create_volume, request).await.map_err(|status| reason(&status))
    }

    fn announce_volume(&self, volume: &Volume) {
        let copies = words::count(volume.replicas as usize, "copy", "copies");
        let durability = volume.durability().or_default();
        self.say.progress(&format!(
            "volume {}: {}, {copies}, durability {durability}",
            volume.name,
            Size(volume.size_bytes)
        ));
        if self.size_was_given && volume.size_bytes != self.size.0 {
            let name = &volume.name;
            self.say.progress(&format!(
                "note: --size {} has no effect, because {name} exists: `quoin volume resize {name} --size …` grows it",
                self.size
            ));
        }
    }
}

/// Why a manager refused, without its hint, which is meant for somebody who can follow it.
fn reason(status: &tonic::Status) -> String {
    Refusal::from(status).message
}
