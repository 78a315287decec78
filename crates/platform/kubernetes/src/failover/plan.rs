//! Which pods leave a dead node, and which volumes are fenced for that.

use super::marks;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeSpec, Pod, Volume};
use kube::ResourceExt;
use quoin_csi::{DRIVER, VolumeHandle};
use std::collections::{BTreeMap, BTreeSet};

/// What one of a pod's volumes means for failover.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Disk {
    /// A Quoin volume, with its handle.
    Ours(String),
    /// It is made for one writer, and we cannot fence it.
    Foreign,
    /// It exists only on this machine.
    Local,
    /// We cannot fence it, but it is made for many writers. A virtual machine's disk on it is not.
    ManyWriters,
    /// It is read-only, or ends with its pod.
    Harmless,
}

impl Disk {
    pub(super) fn persistent(volume: &PersistentVolumeSpec) -> Self {
        let has = |mode: &str| volume.access_modes.iter().flatten().any(|offered| offered == mode);
        match &volume.csi {
            Some(csi) if csi.driver == DRIVER => Self::Ours(csi.volume_handle.clone()),
            _ if volume.local.is_some() || volume.host_path.is_some() => Self::Local,
            _ if has("ReadWriteMany") => Self::ManyWriters,
            _ if !(has("ReadWriteOnce") || has("ReadWriteOncePod")) => Self::Harmless,
            _ => Self::Foreign,
        }
    }

    /// A volume without a claim. Kinds that are not known to be harmless count as foreign.
    pub(super) fn inline(volume: &Volume) -> Self {
        let harmless = volume.config_map.is_some()
            || volume.secret.is_some()
            || volume.projected.is_some()
            || volume.downward_api.is_some()
            || volume.empty_dir.is_some()
            || volume.host_path.is_some()
            || volume.image.is_some()
            || volume.nfs.is_some()
            || volume.csi.is_some();
        if harmless { Self::Harmless } else { Self::Foreign }
    }
}

/// A pod on the node that has not finished.
pub(super) struct Workload {
    pub(super) pod: Pod,
    pub(super) disks: Vec<Disk>,
}

impl Workload {
    /// The handles of its Quoin volumes.
    pub(super) fn volumes(&self) -> impl Iterator<Item = &str> {
        self.disks
            .iter()
            .filter_map(|disk| if let Disk::Ours(handle) = disk { Some(handle.as_str()) } else { None })
    }

    /// Whether it runs a virtual machine of KubeVirt.
    fn is_guest(&self) -> bool {
        self.pod.owner_references().iter().any(|owner| owner.kind == "VirtualMachineInstance")
    }

    fn reason_to_stay(&self, node: &Node) -> Option<&'static str> {
        let owner = self.pod.owner_references().iter().find(|owner| owner.controller == Some(true));
        let is_guest = self.is_guest();
        if marks::is_exempt(&self.pod) || marks::is_exempt(node) {
            Some("the annotation csi.quoin.io/failover forbids it")
        } else if self.disks.contains(&Disk::Foreign) || (is_guest && self.disks.contains(&Disk::ManyWriters))
        {
            Some("it also has a disk of another driver, which Quoin cannot fence")
        } else if self.pod.metadata.deletion_timestamp.is_some() {
            None
        } else if self.disks.contains(&Disk::Local) || owner.is_some_and(|owner| owner.kind == "DaemonSet") {
            Some("it can only run on this node")
        } else {
            owner.is_none().then_some("it has no controller that would recreate it")
        }
    }
}

/// KubeVirt names the claims of hot-plugged disks in another pod, which the guest's pod owns. They count as the guest's
/// too, so that it neither loses them while it stays, nor starts elsewhere before they are fenced.
pub(super) fn add_hot_plugged(workloads: &mut [Workload]) {
    let mut by_owner = BTreeMap::<String, Vec<Disk>>::new();
    for workload in workloads.iter() {
        for owner in workload.pod.owner_references() {
            by_owner.entry(owner.uid.clone()).or_default().extend_from_slice(&workload.disks);
        }
    }
    for guest in workloads.iter_mut().filter(|workload| workload.is_guest()) {
        let plugged = guest.pod.uid().and_then(|uid| by_owner.remove(&uid));
        guest.disks.extend(plugged.unwrap_or_default());
    }
}

pub(super) struct Plan<'a> {
    pub(super) leaving: Vec<&'a Workload>,
    /// Pods with Quoin volumes that stay, and why. Their volumes are not fenced, so they resume if the machine returns.
    pub(super) staying: Vec<(&'a Workload, &'static str)>,
    pub(super) fence: BTreeSet<&'a str>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(node: &'a Node, workloads: &'a [Workload]) -> Self {
        let (mut leaving, mut staying, mut kept) = (Vec::from_iter(workloads), Vec::new(), BTreeSet::new());
        leaving.retain(|workload| workload.volumes().next().is_some());
        // A pod that stays keeps its volumes. So pods that share one of them stay too, with all their volumes.
        // A `ReadOnlyMany` volume has another kind of handle, and can be read on both nodes.
        while let Some((index, reason)) = leaving.iter().enumerate().find_map(|(index, workload)| {
            let shares = workload.volumes().any(|volume| kept.contains(volume));
            Some((
                index,
                workload
                    .reason_to_stay(node)
                    .or(shares.then_some("it shares a volume with a pod that stays"))?,
            ))
        }) {
            kept.extend(leaving[index].volumes().filter(|volume| VolumeHandle::parse(volume).is_some()));
            staying.push((leaving.remove(index), reason));
        }
        // The node's own list also has the volumes whose pods are gone already.
        let all = workloads.iter().flat_map(Workload::volumes).chain(marks::volumes(node));
        let fence = all.filter(|volume| !kept.contains(volume) && !marks::is_exempt(node)).collect();
        Self { leaving, staying, fence }
    }

    /// The pods to delete once these volumes are fenced.
    pub(super) fn deletable(&self, fenced: &BTreeSet<&str>) -> impl Iterator<Item = &'a Pod> {
        let free =
            self.leaving.iter().filter(|workload| workload.volumes().all(|volume| fenced.contains(volume)));
        free.map(|workload| &workload.pod)
    }
}
