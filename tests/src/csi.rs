//! A CSI client, and a controller plugin for it.

use crate::{Background, quoin, until};
use quoin_csi::v1::controller_client::ControllerClient;
use quoin_csi::v1::volume_capability::access_mode::Mode;
use quoin_csi::v1::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};
use quoin_csi::v1::*;
use std::path::Path;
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

/// A running `quoin csi controller`. It is killed when this is dropped.
pub struct Controller {
    channel: Channel,
    process: Background,
}

impl Controller {
    /// Starts it with further `options`.
    pub fn start(managers: &str, socket: &Path, options: &[&str]) -> Self {
        let uri = format!("unix://{}", socket.display());
        let process = Background::start(
            quoin(&["csi", "controller", "--endpoint", &uri, "--managers", managers]).args(options),
        );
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
