//! The kernel's NBD devices in `/sys/block`: which of them are volumes, and whether they are in use.
//!
//! The kernel is the only source for this. It keeps the name of the volume and its gateway as each device's backend
//! identifier, so there is no other state that could be wrong after a crash.

use crate::mounts::Table;
use crate::origin::Origin;
use crate::upstream::UNIX;
use crate::{Error, lock};
use rustix::fs::OFlags;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

/// The prefix of backend identifiers of volumes.
const SCHEME: &str = "quoin:";
const SECTOR_BYTES: u64 = 512;

/// `/dev/nbdN`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Device(pub u32);

impl Device {
    /// The path of the device's file.
    pub fn path(self) -> PathBuf {
        PathBuf::from(self.to_string())
    }

    /// Whether the device is neither mounted nor used by LVM, swap or the like.
    ///
    /// # Errors
    ///
    /// The device cannot be opened for another reason.
    pub fn is_free(self) -> io::Result<bool> {
        // The kernel refuses to open a claimed block device exclusively.
        let mut options = OpenOptions::new();
        options.read(true).custom_flags(OFlags::EXCL.bits().cast_signed());
        match options.open(self.path()) {
            Ok(_) => Ok(true),
            Err(error) if Errno::from_io_error(&error) == Some(Errno::BUSY) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Forbids or allows writing. The kernel keeps this for the device's next volume, too. A read-only export stays
    /// read-only.
    ///
    /// # Errors
    ///
    /// The device cannot be opened.
    pub fn set_read_only(self, read_only: bool) -> Result<(), Error> {
        let set =
            File::open(self.path()).and_then(|file| quoin_os::read_only::protect_device(file, read_only));
        set.map_err(Error::io(format!("change whether {self} is read-only")))
    }

    /// Makes everything durable that was written to the device.
    ///
    /// # Errors
    ///
    /// Those of `fsync`.
    pub fn sync(self) -> io::Result<()> {
        File::open(self.path())?.sync_all()
    }
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/dev/nbd{}", self.0)
    }
}

/// The text is not the name of an NBD device.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("an NBD device is written like /dev/nbd0")]
pub struct DeviceError;

impl FromStr for Device {
    type Err = DeviceError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = text.strip_prefix("/dev/").unwrap_or(text);
        let digits = name.strip_prefix("nbd").ok_or(DeviceError)?;
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        let number = digits.parse().ok().filter(|_| is_number);
        number.map(Device).ok_or(DeviceError)
    }
}

/// Identifies a device's volume in one line, which the kernel keeps with the device: `quoin:GATEWAY#ORIGIN/VOLUME`. It
/// cannot be changed. In the address of a Unix socket, `%`, `/` and `#` are percent-encoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Backend {
    /// The gateway, `host:port` or `unix:///path`.
    pub gateway: String,
    /// The volume's name.
    pub volume: String,
    /// The attachment that the device began with. `None`, and no `#` in the text, if the server sends none, as that of a
    /// backup does.
    pub origin: Option<Origin>,
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.gateway.strip_prefix(UNIX) {
            Some(path) => {
                let path = path.replace('%', "%25").replace('/', "%2F").replace('#', "%23");
                write!(f, "{SCHEME}unix:{path}")?;
            }
            None => write!(f, "{SCHEME}{}", self.gateway)?,
        }
        if let Some(origin) = &self.origin {
            write!(f, "#{origin}")?;
        }
        write!(f, "/{}", self.volume)
    }
}

impl FromStr for Backend {
    type Err = NotOurs;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (gateway, volume) =
            text.strip_prefix(SCHEME).and_then(|rest| rest.split_once('/')).ok_or(NotOurs)?;
        let (gateway, origin) = match gateway.split_once('#') {
            Some((gateway, origin)) => (gateway, Some(origin.parse().map_err(|_| NotOurs)?)),
            None => (gateway, None),
        };
        let gateway = match gateway.strip_prefix("unix:%2F") {
            Some(path) => {
                format!("{UNIX}/{}", path.replace("%23", "#").replace("%2F", "/").replace("%25", "%"))
            }
            None => gateway.to_owned(),
        };
        Ok(Self { gateway, volume: volume.to_owned(), origin })
    }
}

/// The backend identifier is not that of a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotOurs;

/// A volume that is attached as a device of this machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attached {
    /// The device.
    pub device: Device,
    /// The volume and its gateway.
    pub backend: Backend,
    /// The size.
    pub size_bytes: u64,
    /// Whether writes are refused.
    pub read_only: bool,
    /// The number of connections that the kernel uses: no more than it has processors.
    pub connections: u32,
    /// The mount points, as this process sees them.
    pub mounted_at: Vec<PathBuf>,
    /// The process that serves the device. Without one, requests wait.
    pub pid: Option<u32>,
}

/// Where to find the system's files. Tests use their own.
#[derive(Clone, Debug)]
pub struct Places {
    /// `/sys/block`.
    pub sys_block: PathBuf,
    /// `/proc/self/mountinfo`.
    pub mounts: PathBuf,
    /// The directory of the locks.
    pub run: PathBuf,
    /// `/dev/quoin`.
    pub links: PathBuf,
}

impl Default for Places {
    fn default() -> Self {
        Self {
            sys_block: "/sys/block".into(),
            mounts: "/proc/self/mountinfo".into(),
            run: lock::DIRECTORY.into(),
            links: "/dev/quoin".into(),
        }
    }
}

impl Places {
    /// All volumes that are attached on this machine, in the order of their devices.
    ///
    /// # Errors
    ///
    /// `/sys` or `/proc` cannot be read.
    pub fn attached(&self) -> io::Result<Vec<Attached>> {
        let mounts = Table::read(&self.mounts)?;
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.sys_block)? {
            let name = entry?.file_name();
            let device = name.to_str().and_then(|name| name.parse().ok());
            found.extend(device.and_then(|device| self.inspect(device, &mounts)));
        }
        found.sort_unstable_by_key(|attached: &Attached| attached.device);
        Ok(found)
    }

    /// The device of a volume, if it is attached.
    ///
    /// # Errors
    ///
    /// Those of [`attached`](Self::attached).
    pub fn find(&self, volume: &str) -> io::Result<Option<Attached>> {
        Ok(self.attached()?.into_iter().find(|attached| attached.backend.volume == volume))
    }

    /// The device's backend identifier, if it has one.
    pub fn backend(&self, device: Device) -> Option<String> {
        let text = fs::read_to_string(self.directory(device).join("backend")).ok()?;
        Some(text.trim_end_matches('\n').to_owned())
    }

    /// After how long the kernel repeats an unanswered request to the device.
    pub fn timeout(&self, device: Device) -> Option<Duration> {
        let text = fs::read_to_string(self.directory(device).join("queue/io_timeout")).ok()?;
        text.trim().parse().ok().map(Duration::from_millis)
    }

    /// The device's `major:minor`.
    pub fn number(&self, device: Device) -> Option<String> {
        Some(fs::read_to_string(self.directory(device).join("dev")).ok()?.trim().to_owned())
    }

    /// How many requests the device has completed, and whether others are waiting for their answers.
    pub fn activity(&self, device: Device) -> Option<(u64, bool)> {
        // Documentation/block/stat.rst has the fields: reads, writes, discards and flushes, and those in flight.
        let text = fs::read_to_string(self.directory(device).join("stat")).ok()?;
        let fields: Vec<u64> = text.split_whitespace().map_while(|field| field.parse().ok()).collect();
        Some(([0, 4, 11, 15].iter().filter_map(|at| fields.get(*at)).sum(), *fields.get(8)? > 0))
    }

    /// The process that serves a volume, or is about to.
    pub fn server(&self, volume: &str) -> Option<u32> {
        lock::holder(&self.run, volume)
    }

    /// Whether a volume is known to have lost its process. Another user or a container may just not see that process.
    pub fn is_abandoned(&self, volume: &str) -> bool {
        lock::is_free(&self.run, volume)
    }

    /// Whether any program has attached something as this device.
    pub(crate) fn is_connected(&self, device: Device) -> bool {
        ["pid", "backend"].iter().any(|file| self.directory(device).join(file).exists())
    }

    #[cfg(test)]
    pub(crate) fn below(root: &Path) -> Self {
        let [sys_block, mounts, run, links] =
            ["block", "mountinfo", "run", "links"].map(|name| root.join(name));
        Self { sys_block, mounts, run, links }
    }

    pub(crate) fn directory(&self, device: Device) -> PathBuf {
        self.sys_block.join(format!("nbd{}", device.0))
    }

    /// `None` if the device is not a volume, or has just gone away.
    fn inspect(&self, device: Device, mounts: &Table) -> Option<Attached> {
        let backend: Backend = self.backend(device)?.parse().ok()?;
        let directory = self.directory(device);
        let read = |file: &str| fs::read_to_string(directory.join(file)).ok();
        let number = |file: &str| read(file)?.trim().parse::<u64>().ok();
        let queues = fs::read_dir(directory.join("mq")).map_or(0, Iterator::count);
        let major_minor = self.number(device)?;
        let mounts = mounts.iter().filter(|mount| mount.is_on(&major_minor));
        Some(Attached {
            device,
            size_bytes: number("size")? * SECTOR_BYTES,
            read_only: number("ro")? != 0,
            connections: u32::try_from(queues).unwrap_or(u32::MAX),
            mounted_at: mounts.map(|mount| mount.point.clone()).collect(),
            pid: self.server(&backend.volume),
            backend,
        })
    }
}

/// The volume that a user named by its name, device, link or mount point.
///
/// # Errors
///
/// Those of [`Places::attached`].
pub fn named(places: &Places, name: &str) -> io::Result<Option<Attached>> {
    let device: Option<Device> = name.parse().ok();
    let at = Path::new(name);
    Ok(places.attached()?.into_iter().find(|attached| {
        attached.backend.volume == name
            || places.link(attached).is_some_and(|link| link == at)
            || (name.starts_with("/dev/") && device == Some(attached.device))
            || attached.mounted_at.iter().any(|point| point == at)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(root: &Path) -> Places {
        let places = Places::below(root);
        let nbd3 = places.sys_block.join("nbd3");
        fs::create_dir_all(nbd3.join("mq/0")).unwrap();
        fs::create_dir_all(nbd3.join("mq/1")).unwrap();
        for (file, text) in [
            ("backend", "quoin:10.0.0.1:10809/vol1\n"),
            ("size", "2048\n"),
            ("ro", "0\n"),
            ("dev", "43:96\n"),
        ] {
            fs::write(nbd3.join(file), text).unwrap();
        }
        for other in ["nbd0", "nbd1", "sda"] {
            fs::create_dir_all(places.sys_block.join(other)).unwrap();
        }
        fs::write(places.sys_block.join("nbd1/backend"), "somebody else's\n").unwrap();
        fs::write(
            &places.mounts,
            "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n30 22 43:96 / /mnt/a\\040b rw - ext4 x rw\n",
        )
        .unwrap();
        places
    }

    #[test]
    fn finds_volumes_among_the_devices() {
        let directory = tempfile::tempdir().unwrap();
        let places = places(directory.path());
        let found = places.attached().unwrap();
        let expected = Attached {
            device: Device(3),
            backend: Backend { gateway: "10.0.0.1:10809".into(), volume: "vol1".into(), origin: None },
            size_bytes: 1 << 20,
            read_only: false,
            connections: 2,
            mounted_at: vec!["/mnt/a b".into()],
            pid: None,
        };
        assert_eq!(found, [expected]);
        for name in ["vol1", "/dev/nbd3", "/mnt/a b"] {
            assert!(named(&places, name).unwrap().is_some(), "{name}");
        }
        for name in ["vol2", "/dev/nbd1", "nbd3", "/mnt"] {
            assert!(named(&places, name).unwrap().is_none(), "{name}");
        }
    }

    #[test]
    fn only_a_failure_outlasts_the_process_that_recorded_it() {
        use crate::state::State::{Failed, Serving, Waiting};
        let directory = tempfile::tempdir().unwrap();
        let places = places(directory.path());
        fs::create_dir(&places.run).unwrap();
        let disk = places.find("vol1").unwrap().unwrap();
        let states = |backend: &Backend, state| {
            crate::state::record(&places, backend, state);
            [Some(std::process::id()), Some(0), None]
                .map(|pid| places.state(&Attached { pid, ..disk.clone() }))
        };
        assert_eq!(states(&disk.backend, Serving), [Some(Serving), Some(Waiting), None]);
        assert_eq!(states(&disk.backend, Failed), [Some(Failed), Some(Waiting), Some(Failed)]);
        assert_eq!(
            states(&Backend { gateway: "earlier:1".into(), ..disk.backend.clone() }, Failed),
            [None; 3]
        );
    }

    #[test]
    fn devices_and_backends_survive_formatting() {
        assert_eq!("/dev/nbd12".parse(), Ok(Device(12)));
        assert_eq!("nbd0".parse(), Ok(Device(0)));
        for bad in ["", "/dev/sda", "/dev/nbd", "/dev/nbd+1", "/dev/nbd1p1", "/dev/nbd99999999999"] {
            assert_eq!(bad.parse::<Device>(), Err(DeviceError), "{bad}");
        }
        let origin = "00112233445566778899aabbccddeeff.7.12";
        for origin in [None, Some(origin.parse().unwrap())] {
            let backend = Backend { gateway: "[::1]:10809".into(), volume: "a/b".into(), origin };
            assert_eq!(backend.to_string().parse(), Ok(backend));
        }
        let text = format!("quoin:[::1]:10809#{origin}/a");
        assert_eq!(text.parse::<Backend>().unwrap().to_string(), text);
        for bad in ["nbd://x/y", "quoin:x:1#12/y"] {
            assert_eq!(bad.parse::<Backend>(), Err(NotOurs), "{bad}");
        }
        for (gateway, text) in [
            ("unix:///run/a#%2F.sock", "quoin:unix:%2Frun%2Fa%23%252F.sock/a/b"),
            ("unix:10809", "quoin:unix:10809/a/b"),
            ("[fe80::1%25]:1", "quoin:[fe80::1%25]:1/a/b"),
        ] {
            let backend = Backend { gateway: gateway.into(), volume: "a/b".into(), origin: None };
            assert_eq!(backend.to_string(), text);
            assert_eq!(text.parse(), Ok(backend));
        }
    }
}
