//! Chooses a disk's node, name, ports and filesystem from what this machine and the cluster have. It changes nothing.

use super::source::Source;
use super::{AddArgs, mounts, plan};
use crate::command::install::host::output_of;
use crate::command::install::record::{Disk, Record};
use crate::command::install::service::Service;
use crate::command::install::{address, membership, settings};
use crate::failure::Failure;
use crate::files::{self, cannot};
use crate::units::size::Size;
use quoin_api::v1::Node;
use quoin_attach::filesystem::{Content, Kind};
use quoin_identity::IdentityFile;
use std::path::Path;

/// ext4 has no larger files, so it would limit the node's capacity.
const EXT4_BYTES_MAX: u64 = 16 << 40;

/// What is known before anything is changed.
pub(super) struct Facts<'a> {
    pub(super) args: &'a AddArgs,
    pub(super) record: &'a Record,
    pub(super) source: &'a Source,
    /// The storage nodes of this machine, and of the cluster.
    pub(super) own: &'a [Node],
    pub(super) all: &'a [Node],
}

impl Facts<'_> {
    /// The disk to set up, and those that make way for it.
    pub(super) fn decide(&self) -> Result<(Disk, Vec<Disk>), Failure> {
        let Self { args, record, source, .. } = *self;
        let known = plan::recognise(record, source);
        if let Some(disk) = known {
            let name = record.node(&disk.name);
            let node = self.all.iter().find(|node| node.name == name);
            let is_replaced = args.replace.as_ref() == Some(&name);
            if !plan::is_retired(disk, node, is_replaced) {
                if args.replace.is_some() && !is_replaced {
                    return Err(Failure::failed(format!("{} is already the disk of {name}", source.path)));
                }
                return self.check_same(disk).map(|()| (disk.clone(), Vec::new()));
            }
        } else {
            source.check_unused()?;
        }
        let node = if args.reuse { Some(self.former_node()?) } else { self.replaced_node()? };
        let name = node.and_then(|node| node.name.strip_prefix(&record.node("")));
        let makes_way = |disk: &&Disk| {
            known.is_some_and(|known| known.name == disk.name)
                || (!args.reuse && name == Some(disk.name.as_str()))
        };
        let retired: Vec<Disk> = record.disks.iter().filter(makes_way).cloned().collect();
        let name = self.name(name, &retired)?;
        Ok((self.disk(name, &retired)?, retired))
    }

    /// Refuses flags that would have no effect, because the disk was set up with others.
    fn check_same(&self, disk: &Disk) -> Result<(), Failure> {
        let other = |what| Failure::bad_usage(format!("{} was added with another {what}", self.source.path));
        if self.args.fs.is_some_and(|kind| disk.filesystem != Some(kind.to_string())) {
            return Err(other("filesystem").hint("leave out --fs"));
        }
        if self.args.capacity.is_some_and(|size| disk.capacity_bytes != Some(size.0)) {
            return Err(other("capacity").hint("leave out --capacity"));
        }
        Ok(())
    }

    fn own_node(&self, name: &str) -> Result<&Node, Failure> {
        self.own.iter().find(|node| node.name == name).ok_or_else(|| {
            Failure::not_found(format!("the cluster has no storage node {name} on {}", self.record.name))
                .hint("`quoin node list` shows the nodes; the disk of a removed one can only come back empty")
        })
    }

    /// The node whose data the source has.
    fn former_node(&self) -> Result<&Node, Failure> {
        let path = &self.source.path;
        if !self.source.is_quoins {
            return Err(Failure::failed(format!("{path} was not set up by `quoin disk add`"))
                .hint("leave out --reuse"));
        }
        let file = self.source.identity()?;
        let cluster = |file: &IdentityFile| file.notes.trust.as_ref().map(|trust| trust.cluster_id.clone());
        match file.open()?.0 {
            Some(held) if cluster(&file) == membership::own_identity()?.as_ref().and_then(cluster) => {
                let node = self.own_node(&held.principal().name)?;
                if self.has_other_disk(node) {
                    return Err(Failure::failed(format!(
                        "{path} is a former disk of {}, which has another now",
                        node.name
                    ))
                    .hint("once `quoin status` is healthy, add it with --erase, or empty it if it is a directory"));
                }
                Ok(node)
            }
            _ => Err(Failure::failed(format!("{path} belongs to another cluster"))),
        }
    }

    /// A node keeps its name when its disk is replaced, and a new node can get the name of a removed one. A disk that was
    /// replaced for its damage may not tell its id any more.
    fn has_other_disk(&self, node: &Node) -> bool {
        let is_other = |disk: &Disk| {
            disk.is_added
                && self.record.node(&disk.name) == node.name
                && self.source.id.as_ref() != Some(&disk.source)
        };
        self.source.disk_id().map_or_else(|| self.record.disks.iter().any(is_other), |id| node.disk != id.0)
    }

    /// Checks that the source may become an empty disk, and returns the node that gets it, unless that is a new one.
    fn replaced_node(&self) -> Result<Option<&Node>, Failure> {
        plan::check_new(self.source, self.args.erase)?;
        if !self.args.trial {
            plan::check_filesystem(self.source)?;
        }
        // After a reinstall, a script may repeat the --erase with which it first set up this machine.
        if let Some(node) = self.former_node().ok().filter(|node| node.replicas > 0) {
            let hint =
                format!("--reuse keeps its data; to erase it, run `quoin disk replace {}` first", node.name);
            plan::check_replaceable(node).map_err(|failure| failure.hint(hint))?;
        }
        let node = self.args.replace.as_deref().map(|name| self.own_node(name)).transpose()?;
        node.map_or(Ok(()), plan::check_replaceable).map(|()| node)
    }

    /// `given` is the name of an existing node's disk.
    fn name(&self, given: Option<&str>, retired: &[Disk]) -> Result<String, Failure> {
        let is_new = |name: &String| self.all.iter().all(|node| node.name != self.record.node(name));
        let names: Vec<String> = match given {
            Some(name) => vec![name.to_owned()],
            None => plan::names(&self.source.path).filter(is_new).collect(),
        };
        for name in names {
            if retired.iter().any(|disk| disk.name == name) || self.is_vacant(&name)? {
                return Ok(name);
            }
        }
        Err(Failure::failed("this machine already has a file, a directory or a mount for that storage node")
            .hint("look in /etc/quoin, /var/lib/quoin and /etc/fstab"))
    }

    fn is_vacant(&self, name: &str) -> Result<bool, Failure> {
        let point = mounts::point(name);
        let is_recorded = self.record.disks.iter().any(|disk| disk.name == name && disk.formatting.is_none());
        if is_recorded || Service::Node(name.to_owned()).file().exists() {
            return Ok(false);
        }
        let is_mounted = mounts::table()?.at(&point).is_some();
        if point == Path::new(&self.source.path) {
            return Ok(is_mounted || !mounts::is_listed(name)?);
        }
        Ok(!is_mounted && !mounts::is_listed(name)? && files::entries(&point)?.is_empty())
    }

    fn disk(&self, name: String, retired: &[Disk]) -> Result<Disk, Failure> {
        let Self { args, source, .. } = *self;
        let point = mounts::point(&name);
        let former = retired.iter().find(|disk| disk.name == name);
        let capacity_bytes = args.capacity.map(|size| size.0);
        if capacity_bytes.is_some_and(|bytes| bytes < 64 << 20 || (bytes > source.bytes && !args.reuse)) {
            return Err(Failure::bad_usage(format!(
                "--capacity must be from 64 MiB to {}",
                Size(source.bytes)
            )));
        }
        let port = former.map_or_else(|| self.port(&name), |disk| Ok(disk.port))?;
        let mut disk = Disk {
            name,
            port,
            capacity_bytes,
            source: source.id.clone().unwrap_or_default(),
            ..Disk::default()
        };
        disk.filesystem = match (&source.device, &source.content) {
            (None, _) if args.fs.is_some() => return Err(Failure::bad_usage("--fs is only for devices")),
            (None, _) => {
                let is_in_place = point == Path::new(&source.path) && mounts::table()?.at(&point).is_some();
                let is_operators = is_in_place && former.is_none_or(|disk| disk.filesystem.is_none());
                (!is_operators).then(|| mounts::BIND.to_owned())
            }
            (Some(_), Content::Filesystem(kind)) if args.reuse => Some(kind.clone()),
            (Some(device), _) => {
                let kind =
                    args.fs.unwrap_or(if source.bytes > EXT4_BYTES_MAX { Kind::Xfs } else { Kind::Ext4 });
                output_of(&format!("mkfs.{kind}"), &["-V"])
                    .map_err(|failure| failure.hint("install e2fsprogs for ext4, or xfsprogs for XFS"))?;
                let random = Path::new("/proc/sys/kernel/random/uuid");
                disk.source = format!(
                    "UUID={}",
                    std::fs::read_to_string(random).map_err(cannot("read", random))?.trim()
                );
                disk.formatting = Some(device.instance.clone());
                Some(kind.to_string())
            }
        };
        Ok(disk)
    }

    /// Nodes that do not run now keep their ports.
    fn port(&self, name: &str) -> Result<u16, Failure> {
        let record = self.record;
        let node = record.node(name);
        let is_free = |port: &u16| {
            let at = format!("{}:{port}", record.data_host());
            record.disks.iter().all(|disk| disk.port != *port || disk.formatting.is_some())
                && self.all.iter().all(|other| other.data_address != at || other.name == node)
                && address::is_free(*port)
                && address::is_free(port + 1)
        };
        settings::node_ports()
            .find(is_free)
            .ok_or_else(|| Failure::failed("no port is free for another storage node"))
    }
}
