//! Staging and unstaging: from a publication to a mount, and back.

use super::disk::{self, DEVICE_FILE, Disk};
use super::{rules, usage};
use crate::node::{self, Node, block_on, cannot, failed, refused, with_retries, with_timeout};
use crate::v1::*;
use crate::{Access, Claim, READAHEAD_LABEL, VolumeHandle, required};
use quoin_api::v1::{Content, SetContentRequest, Volume};
use quoin_attach::device::Attached;
use quoin_attach::filesystem::{self, Plan};
use quoin_attach::freeze::Target;
use quoin_attach::mounts::{self, Mount, bound_device};
use quoin_attach::{Options, Readahead, State, TIMEOUT_DEFAULT, Tools, daemon};
use std::path::Path;
use tonic::{Code, Result, Status};

/// For how many volumes the reason of a failure is kept.
const FAILURES_MAX: usize = 1024;

pub(super) fn stage(node: &Node, request: &NodeStageVolumeRequest) -> Result<NodeStageVolumeResponse> {
    let path = &disk::mount_point(&request.staging_target_path, "staging_target_path")?;
    let access = &rules::access(&request.volume_id, request.volume_capability.as_ref())?;
    let handle = &Claim::of_request(&request.volume_id)?;
    let (disk, mount) = Staging { node, tools: &node.lock(handle)?, handle, path, access }.ensure()?;
    let read_only = rules::is_read_only(access) || (disk.attached.read_only && mount.has("ro"));
    match rules::difference(&mount, access, read_only) {
        Some(how) => Err(Status::already_exists(format!("the volume is already staged {how}"))),
        None => Ok(NodeStageVolumeResponse {}),
    }
}

/// Does not ask the managers. The staging directory stays, because the caller created it.
pub(super) fn unstage(node: &Node, request: &NodeUnstageVolumeRequest) -> Result<NodeUnstageVolumeResponse> {
    let path = disk::resolve(required(&request.staging_target_path, "staging_target_path")?);
    let Some(handle) = &Claim::parse(required(&request.volume_id, "volume_id")?) else {
        return Ok(NodeUnstageVolumeResponse {});
    };
    let _tools = node.lock(handle)?;
    node.failures.lock().remove(&request.volume_id);
    if let Some(disk) = Disk::find(node, handle)? {
        let staged = disk.staged(&path);
        match (staged, disk.target(staged)) {
            (_, None) => remove(&disk, Some(&path), false)?,
            // It is staged elsewhere.
            (None, Some(other)) if other.point != path => {}
            (_, Some(target)) => {
                let message = format!("the volume is still mounted on {}", target.point.display());
                return Err(Status::failed_precondition(message));
            }
        }
    }
    if disk::table(node)?.at(&path).is_none() {
        clear_point(node, &path.join(DEVICE_FILE))?;
    }
    Ok(NodeUnstageVolumeResponse {})
}

/// Removes a mount point that no volume uses. A device that was detached by hand leaves its file bound there.
pub(super) fn clear_point(node: &Node, path: &Path) -> Result<()> {
    while let Some(mount) = disk::table(node)?.at(path) {
        if bound_device(mount).is_none_or(|device| node.places.backend(device).is_some()) {
            return Ok(());
        }
        mounts::unmount(path, true).map_err(failed)?;
    }
    disk::remove_point(path)
}

/// Unmounts and detaches a disk that has no targets, and is or was staged on `path`. It uses force only if the disk can
/// no longer write.
pub(super) fn remove(disk: &Disk, path: Option<&Path>, is_stale: bool) -> Result<()> {
    let attached = &disk.attached;
    if is_stale {
        with_retries(|| block_on(daemon::fail(&attached.backend)).map_err(refused))?;
    }
    attached.device.set_read_only(false).map_err(failed)?;
    let is_dead = || Ok(is_stale || node::state(attached)? == State::Failed);
    if let Some(mount) = path.and_then(|path| disk.staged(path)) {
        let is_lazy = with_retries(is_dead)?;
        // If this fails, unmounting or detaching says what is in the way.
        let _thawed = Target::from(attached).keep_thawed();
        mounts::unmount(&mount.point, is_lazy).map_err(failed)?;
        if bound_device(mount).is_some() {
            disk::remove_point(&mount.point)?;
        }
    }
    if let (Some(path), Ok(false)) = (path, attached.device.is_free()) {
        disk::renew_point(path)?;
    }
    let detach = |force| block_on(daemon::detach(&attached.backend, force)).map_err(refused);
    with_retries(|| match detach(is_dead()?) {
        // It has failed while its cache was being written.
        Err(_) if is_dead()? => detach(true),
        detached => detached,
    })
}

/// A mistyped label must not keep a pod from starting.
fn readahead(volume: &Volume) -> Option<Readahead> {
    let read = volume.labels.get(READAHEAD_LABEL)?.parse();
    read.inspect_err(|error| tracing::warn!(volume = volume.name, %error, "ignoring {READAHEAD_LABEL}")).ok()
}

/// A volume that has to be staged.
pub(super) struct Staging<'a> {
    pub(super) node: &'a Node,
    pub(super) tools: &'a Tools,
    pub(super) handle: &'a Claim,
    pub(super) path: &'a Path,
    pub(super) access: &'a Access,
}

impl Staging<'_> {
    /// Stages the volume unless it is staged and works. The mount may have other options than the requested ones.
    pub(super) fn ensure(&self) -> Result<(Disk, Mount)> {
        let staged = self.existing().and_then(|found| found.map_or_else(|| self.stage_new(), Ok));
        let mut failures = self.node.failures.lock();
        match &staged {
            Err(status) if status.code() != Code::NotFound => {
                failures.insert(self.handle.to_string(), status.message().to_owned())
            }
            _ => failures.remove(&self.handle.to_string()),
        };
        // Kubelet does not unstage a volume that it has given up on. It soon tries the others again.
        if failures.len() > FAILURES_MAX {
            failures.clear();
        }
        staged
    }

    /// The staged mount, if there is one and it works. Removes a broken device.
    fn existing(&self) -> Result<Option<(Disk, Mount)>> {
        let Some(disk) = Disk::find(self.node, self.handle)? else { return Ok(None) };
        let is_dead = with_retries(|| self.is_dead(&disk.attached))?;
        let is_broken = is_dead || usage::has_stopped(self.node, self.handle, &disk);
        let staged = disk.staged(self.path).cloned();
        match disk.target(staged.as_ref()).map(|target| target.point.display()) {
            Some(target) if is_broken => Err(Status::failed_precondition(format!(
                "the volume's disk on this node has failed; it will be replaced once the pod that uses {target} is gone"
            ))),
            Some(target) if staged.is_none() => Err(Status::failed_precondition(format!(
                "the volume is not staged on {}, but mounted on {target}",
                self.path.display()
            ))),
            None if is_broken => remove(&disk, Some(self.path), is_dead).map(|()| None),
            _ => Ok(staged.map(|mount| (disk, mount))),
        }
    }

    fn is_dead(&self, attached: &Attached) -> Result<bool> {
        // The managers may know it before the gateway does. But a staged volume stays usable without them.
        let known = match self.handle {
            Claim::Volume(handle) => block_on(with_timeout(handle.get(&self.node.managers))).ok(),
            Claim::ReadOnly(_) => None,
        };
        let known = known.zip(attached.backend.origin);
        let is_stale =
            known.is_some_and(|(volume, origin)| rules::is_stale(origin, &volume, &self.node.config.name));
        match node::state(attached)? {
            State::Waiting if !is_stale => Err(Status::unavailable(format!(
                "the gateway at {} does not serve the volume",
                attached.backend.gateway
            ))),
            state => Ok(is_stale || state == State::Failed),
        }
    }

    fn stage_new(&self) -> Result<(Disk, Mount)> {
        let disk = with_retries(|| self.attach())?;
        self.node.offers.add(&disk.attached);
        if let Err(status) = self.mount(&disk.attached) {
            if let Err(second) = remove(&disk, None, false) {
                tracing::warn!(device = %disk.attached.device, error = second.message(), "cannot detach the device");
            }
            return Err(status);
        }
        let disk = Disk::find(self.node, self.handle)?;
        let mount = disk.as_ref().and_then(|disk| disk.staged(self.path)).cloned();
        disk.zip(mount)
            .ok_or_else(|| Status::unavailable(format!("the mount on {} has vanished", self.path.display())))
    }

    /// The volume, if it suits the request and is published to this node.
    fn published(&self, handle: VolumeHandle) -> Result<Volume> {
        let (volume, name) = (block_on(handle.get(&self.node.managers))?, &self.node.config.name);
        if let Some(why) = self.access.conflict(volume.shared) {
            return Err(Status::failed_precondition(why));
        }
        if !volume.is_published_to(name) {
            return Err(Status::failed_precondition(format!(
                "volume {} is not published to node {name}",
                volume.name
            )));
        }
        Ok(volume)
    }

    fn attach(&self) -> Result<Disk> {
        let (readahead, export, read_only) = match self.handle {
            Claim::Volume(handle) => {
                let volume = self.published(*handle)?;
                let read_only = rules::is_published_read_only(&volume, &self.node.config.name);
                (readahead(&volume), volume.name, read_only)
            }
            Claim::ReadOnly(hold) => {
                block_on(hold.get(&self.node.managers)).map(|_| (None, hold.export(), true))?
            }
        };
        node::require_nbd()?;
        if Disk::find(self.node, self.handle)?.is_none() {
            let options = Options {
                volume: export,
                gateway: self.node.config.gateway.clone(),
                device: None,
                connections: None,
                read_only,
                block_bytes: 512,
                timeout: TIMEOUT_DEFAULT,
                dead_timeout: self.node.config.dead_timeout,
                opaque: self.access.is_shared(),
                readahead,
            };
            block_on(daemon::attach(&options)).map_err(refused)?.set_read_only(false).map_err(failed)?;
        }
        // The gateway knows volumes by name. Finding the device by id proves that it is the right one.
        let Some(disk) = Disk::find(self.node, self.handle)? else {
            return Err(Status::unavailable("the gateway has opened another volume of the same name"));
        };
        match node::state(&disk.attached)? {
            State::Failed => Err(Status::unavailable(format!(
                "a program still has the volume's old disk {} open",
                disk.attached.device
            ))),
            _ => Ok(disk),
        }
    }

    fn mount(&self, attached: &Attached) -> Result<()> {
        let (device, file) = (attached.device.path(), self.path.join(DEVICE_FILE));
        disk::require_vacant(self.node, self.path)?;
        clear_point(self.node, &file)?;
        disk::require_vacant(self.node, &file)?;
        let Claim::Volume(handle) = self.handle else { return self.mount_snapshot(&device, &file) };
        // Checked after attaching: if another node gets the volume from now on, this device fails. So the answer holds
        // for as long as the device can write.
        let volume = with_retries(|| self.published(*handle))?;
        let read_only = attached.read_only || rules::is_read_only(self.access);
        let Some(wanted) = &self.access.mount else {
            self.record(&volume, Content::HandedOut)?;
            disk::make_point(&file, true)?;
            return mounts::bind(&device, &file, read_only).map_err(failed);
        };
        disk::make_point(self.path, false)?;
        let filesystem = self.prepare(&volume, attached, &wanted.filesystem)?;
        self.record(&volume, Content::HandedOut)?;
        self.tools.mount(&device, &filesystem, self.path, read_only, &wanted.flags).map_err(failed)?;
        // A filesystem that cannot grow is still usable, and `NodeExpandVolume` reports the error.
        if !read_only && let Err(error) = self.tools.grow(&device, &filesystem, self.path) {
            tracing::warn!(volume = volume.name, %error, "cannot grow the filesystem");
        }
        Ok(())
    }

    /// A snapshot is never formatted, checked or grown.
    fn mount_snapshot(&self, device: &Path, file: &Path) -> Result<()> {
        let Some(wanted) = &self.access.mount else {
            disk::make_point(file, true)?;
            return mounts::bind(device, file, true).map_err(failed);
        };
        disk::make_point(self.path, false)?;
        let found = filesystem::look(device).map_err(failed)?;
        let filesystem = match rules::plan_for(&found, wanted.filesystem.parse().ok(), true) {
            Ok(Plan::Mount(filesystem)) => filesystem,
            Ok(Plan::Format(_)) => unreachable!("nothing read-only is formatted"),
            Err(why) => {
                return Err(Status::failed_precondition(format!("the snapshot cannot be mounted: {why}")));
            }
        };
        let mounted = self.tools.mount(device, &filesystem, self.path, true, &wanted.flags);
        mounted.map_err(|error| rules::snapshot_not_mounted(self.access, &error.to_string()))
    }

    /// Creates or checks the filesystem, and returns its type.
    fn prepare(&self, volume: &Volume, attached: &Attached, wanted: &str) -> Result<String> {
        let device = attached.device.path();
        let probe = || filesystem::look(&device).map_err(failed);
        match rules::plan(volume, wanted.parse().ok(), attached.read_only, probe)? {
            Plan::Format(kind) => {
                self.record(volume, Content::Formatting)?;
                tracing::info!(volume = volume.name, %kind, "formatting");
                self.tools.format(&device, kind, volume.content() == Content::Formatting).map_err(failed)?;
                Ok(kind.to_string())
            }
            Plan::Mount(filesystem) => {
                // It may still be mounted in another mount namespace.
                if !attached.read_only && attached.device.is_free().map_err(cannot("open", &device))? {
                    self.tools.check(&device, &filesystem).map_err(failed)?;
                }
                Ok(filesystem)
            }
        }
    }

    /// Commits what the volume contains (rule P3). A read-only publication changes nothing about that.
    fn record(&self, volume: &Volume, content: Content) -> Result<()> {
        let read_only = rules::is_published_read_only(volume, &self.node.config.name);
        if content == Content::HandedOut && (read_only || volume.content() == content) {
            return Ok(());
        }
        let (volume, gateway) = (Some(volume.reference()), self.node.config.name.clone());
        let request = SetContentRequest { volume, gateway, content: content.into() };
        let set = || quoin_rpc::ask!(self.node.managers, set_content, request.clone());
        with_retries(|| block_on(set())).map(drop)
    }
}
