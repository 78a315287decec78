//! A CSI client, and a controller plugin for it.

use crate::roles::free_address;
use crate::{Background, Cluster, http, quoin, until};
use quoin_csi::v1::controller_client::ControllerClient;
use quoin_csi::v1::snapshot_metadata_client::SnapshotMetadataClient;
use quoin_csi::v1::volume_capability::access_mode::Mode;
use quoin_csi::v1::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};
use quoin_csi::v1::*;
use std::process::Stdio;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Result};

/// As long as kubelet waits for a call.
const CALL_MAX: Duration = Duration::from_secs(120);

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime"));

/// Waits for the answer to a call.
pub fn call<T>(call: impl Future<Output = Result<Response<T>>>) -> Result<T> {
    RUNTIME.block_on(call).map(Response::into_inner)
}

/// Waits until a plugin answers at `unix:///PATH` or `http://HOST:PORT`.
pub fn connect(uri: &str) -> Channel {
    let endpoint = Endpoint::from_shared(uri.to_owned()).expect("a URI").timeout(CALL_MAX);
    until("a CSI plugin to answer", CALL_MAX, || {
        let channel = RUNTIME.block_on(endpoint.connect()).map_err(|error| error.to_string())?;
        call(identity_client::IdentityClient::new(channel.clone()).probe(ProbeRequest {}))
            .map_err(|status| status.to_string())?;
        Ok(channel)
    })
}

/// A capability with a filesystem, or for a block device.
pub fn capability(filesystem: Option<&str>, mode: Mode) -> VolumeCapability {
    let mount =
        |name: &str| AccessType::Mount(MountVolume { fs_type: name.to_owned(), ..Default::default() });
    VolumeCapability {
        access_type: Some(filesystem.map_or(AccessType::Block(BlockVolume {}), mount)),
        access_mode: Some(AccessMode { mode: mode.into() }),
    }
}

/// A size without an upper limit.
pub fn at_least(required_bytes: i64) -> Option<CapacityRange> {
    Some(CapacityRange { required_bytes, limit_bytes: 0 })
}

/// The snapshot or the volume with this id, as the source of a volume.
pub fn content_source(id: &str) -> Option<VolumeContentSource> {
    use volume_content_source::{SnapshotSource, Type, VolumeSource};
    let kind = match id.matches('.').count() {
        dots if dots == 2 || id.starts_with("backup/") => {
            Type::Snapshot(SnapshotSource { snapshot_id: id.to_owned() })
        }
        _ => Type::Volume(VolumeSource { volume_id: id.to_owned() }),
    };
    Some(VolumeContentSource { r#type: Some(kind) })
}

/// A running `quoin csi controller`. It is killed when this is dropped.
pub struct Controller {
    channel: Channel,
    process: Background,
}

impl Controller {
    /// Starts it with further `options`.
    pub fn start(cluster: &impl Cluster, options: &[&str]) -> Self {
        Self::start_through(cluster, &cluster.managers(), options)
    }

    /// The same, but it reaches the managers at this address.
    pub fn start_through(cluster: &impl Cluster, managers: &str, options: &[&str]) -> Self {
        let uri = format!("unix://{}", cluster.beside("csi.sock").display());
        let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let admin = free_address();
        let mut command =
            quoin(&["csi", "controller", "--endpoint", &uri, "--admin-listen", &admin.to_string()]);
        let mut flags = cluster.member_flags("controller", &name);
        flags.retain(|flag| !flag.starts_with("--managers="));
        command.args(["--managers", managers]).args(flags).args(options);
        let mut process = Background::start_with_stderr(&mut command, Stdio::inherit());
        until("the controller to join", CALL_MAX, || {
            assert!(process.is_running(), "the controller has ended");
            http::ready(admin)
        });
        Self { channel: connect(&uri), process }
    }

    /// The pid of its process.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// A client, for [`call`].
    pub fn client(&self) -> ControllerClient<Channel> {
        ControllerClient::new(self.channel.clone())
    }

    /// A client of its service for groups of snapshots.
    pub fn group_client(&self) -> group_controller_client::GroupControllerClient<Channel> {
        group_controller_client::GroupControllerClient::new(self.channel.clone())
    }

    /// Creates a volume, and returns its id.
    pub fn create(&self, name: &str, bytes: i64, capability: &VolumeCapability) -> Result<String> {
        let request = CreateVolumeRequest {
            name: name.to_owned(),
            capacity_range: at_least(bytes),
            volume_capabilities: vec![capability.clone()],
            ..Default::default()
        };
        Ok(call(self.client().create_volume(request))?.volume.expect("a volume").volume_id)
    }

    /// Creates a volume from a snapshot or a volume, whichever has the id `source`.
    pub fn create_from(
        &self,
        name: &str,
        bytes: i64,
        capability: &VolumeCapability,
        source: &str,
    ) -> Result<Volume> {
        let request = CreateVolumeRequest {
            name: name.to_owned(),
            capacity_range: at_least(bytes),
            volume_capabilities: vec![capability.clone()],
            volume_content_source: content_source(source),
            ..Default::default()
        };
        Ok(call(self.client().create_volume(request))?.volume.expect("a volume"))
    }

    /// Takes a snapshot, and returns its id.
    pub fn snapshot(&self, id: &str, name: &str) -> Result<String> {
        let request = CreateSnapshotRequest {
            source_volume_id: id.to_owned(),
            name: name.to_owned(),
            ..Default::default()
        };
        Ok(call(self.client().create_snapshot(request))?.snapshot.expect("a snapshot").snapshot_id)
    }

    /// Deletes a snapshot.
    pub fn delete_snapshot(&self, id: &str) -> Result<()> {
        call(self.client().delete_snapshot(DeleteSnapshotRequest { snapshot_id: id.to_owned() })).map(drop)
    }

    /// The offsets and lengths in each message about a snapshot: what has data, or what has changed since a base.
    pub fn ranges(
        &self,
        base: Option<&str>,
        id: &str,
        starting_offset: i64,
        max_results: i32,
    ) -> Result<Vec<Vec<(i64, i64)>>> {
        let (mut client, mut messages) = (SnapshotMetadataClient::new(self.channel.clone()), Vec::new());
        let mut note = |blocks: Vec<BlockMetadata>| {
            messages.push(blocks.iter().map(|block| (block.byte_offset, block.size_bytes)).collect());
        };
        RUNTIME.block_on(async {
            if let Some(base) = base {
                let (base_snapshot_id, target_snapshot_id) = (base.to_owned(), id.to_owned());
                let request = GetMetadataDeltaRequest {
                    base_snapshot_id,
                    target_snapshot_id,
                    starting_offset,
                    max_results,
                };
                let mut stream = client.get_metadata_delta(request).await?.into_inner();
                while let Some(message) = stream.message().await? {
                    note(message.block_metadata);
                }
            } else {
                let request =
                    GetMetadataAllocatedRequest { snapshot_id: id.to_owned(), starting_offset, max_results };
                let mut stream = client.get_metadata_allocated(request).await?.into_inner();
                while let Some(message) = stream.message().await? {
                    note(message.block_metadata);
                }
            }
            Result::<()>::Ok(())
        })?;
        Ok(messages)
    }

    /// Gives a volume to a node.
    pub fn publish(&self, id: &str, node: &str, capability: &VolumeCapability) -> Result<()> {
        let request = ControllerPublishVolumeRequest {
            volume_id: id.to_owned(),
            node_id: node.to_owned(),
            volume_capability: Some(capability.clone()),
            ..Default::default()
        };
        call(self.client().controller_publish_volume(request)).map(drop)
    }

    /// Takes a volume from a node.
    pub fn unpublish(&self, id: &str, node: &str) -> Result<()> {
        let request = ControllerUnpublishVolumeRequest { volume_id: id.to_owned(), node_id: node.to_owned() };
        call(self.client().controller_unpublish_volume(request)).map(drop)
    }

    /// Grows a volume, and returns its size.
    pub fn expand(&self, id: &str, bytes: i64) -> Result<i64> {
        let request = ControllerExpandVolumeRequest {
            volume_id: id.to_owned(),
            capacity_range: at_least(bytes),
            volume_capability: None,
        };
        Ok(call(self.client().controller_expand_volume(request))?.capacity_bytes)
    }

    /// Deletes a volume.
    pub fn delete(&self, id: &str) -> Result<()> {
        call(self.client().delete_volume(DeleteVolumeRequest { volume_id: id.to_owned() })).map(drop)
    }
}
