//! What refers to a device by its number: its link below `/dev/quoin`, and its marks.
//!
//! A link that outlived its disk would lead to the next volume with that number. So links and marks are removed before
//! a device is detached, and again before its number is used, in case another program has detached it. That is why the
//! number is chosen here and not by the kernel. One lock for the whole machine keeps these steps apart.

use crate::Error;
use crate::device::{Attached, Backend, Device, Places};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

/// How many disconnected devices are tried. One stays busy while a program has it open, and each attempt at a new
/// number makes the kernel create a device.
const ATTEMPTS_MAX: usize = 1024;

/// A fact about a device that the kernel does not keep.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mark {
    /// Its content belongs to a guest. `deploy/udev/58-quoin.rules` looks for this file.
    Opaque,
    /// Its volume is published to its gateway. The device fails when that ends.
    Published,
}

impl Places {
    /// Where a volume's link goes. `None` if its name is no plain path, like `a/../b`, or if another volume is in the
    /// way, as `a` is for `a/b`.
    pub fn place_for_link(&self, volume: &str) -> Option<PathBuf> {
        let path = self.links.join(volume);
        let is_plain = volume.split('/').all(|part| !matches!(part, "" | "." | ".."));
        let is_blocked = || path.is_dir() || self.folders_of(&path).any(Path::is_symlink);
        (is_plain && !is_blocked()).then_some(path)
    }

    /// A disk's link, if it has one.
    pub fn link(&self, disk: &Attached) -> Option<PathBuf> {
        self.place_for_link(&disk.backend.volume).filter(|path| leads_to(path, disk.device))
    }

    /// Whether a device has a mark.
    pub fn is_marked(&self, device: Device, mark: Mark) -> bool {
        self.mark_file(device, mark).exists()
    }

    fn mark_file(&self, device: Device, mark: Mark) -> PathBuf {
        let word = match mark {
            Mark::Opaque => "opaque",
            Mark::Published => "published",
        };
        self.run.join(format!("nbd{}.{word}", device.0))
    }

    fn folders_of<'a>(&self, link: &'a Path) -> impl Iterator<Item = &'a Path> {
        link.ancestors().skip(1).take_while(move |folder| *folder != self.links)
    }
}

/// The right to change links and marks.
pub struct Names<'a> {
    places: &'a Places,
    lock: File,
}

impl<'a> Names<'a> {
    /// Waits for the lock. Nobody holds it for longer than one request to the kernel.
    ///
    /// # Errors
    ///
    /// Its file cannot be created.
    pub fn lock(places: &'a Places) -> Result<Self, Error> {
        let path = places.run.join("names");
        let open = || -> io::Result<File> {
            fs::create_dir_all(&places.run)?;
            let file = File::options().append(true).create(true).mode(0o600).open(&path)?;
            file.lock()?;
            Ok(file)
        };
        Ok(Self { places, lock: open().map_err(Error::io(format!("lock {}", path.display())))? })
    }

    /// Calls `connect` with the wanted device, or with free ones until the kernel accepts one. An opaque device is
    /// marked first, because udev hears of it before `connect` returns.
    pub(crate) fn claim(
        &self,
        wanted: Option<Device>,
        opaque: bool,
        mut connect: impl FnMut(Device) -> Result<Device, Error>,
    ) -> Result<Device, Error> {
        let mut attempt = |device| {
            if self.places.is_connected(device) {
                return Err(Error::DeviceInUse(device));
            }
            self.clear(device)?;
            if opaque {
                self.mark(device, Mark::Opaque)?;
            }
            connect(device).or_else(|error| self.clear(device).and(Err(error)))
        };
        if let Some(device) = wanted {
            return attempt(device);
        }
        let free = (0..u32::MAX).map(Device).filter(|device| !self.places.is_connected(*device));
        for device in free.take(ATTEMPTS_MAX) {
            match attempt(device) {
                Err(Error::DeviceInUse(_)) => {}
                done => return done,
            }
        }
        let reason = format!("the kernel reports {ATTEMPTS_MAX} disconnected ones as busy");
        Err(Error::io("find a free device")(io::Error::other(reason)))
    }

    /// Gives a device these marks, and its link.
    ///
    /// # Errors
    ///
    /// [`Error::NoLink`], or the device is gone, or a file cannot be created.
    pub fn add(&self, device: Device, backend: &Backend, marks: &[Mark]) -> Result<(), Error> {
        if self.places.backend(device) != Some(backend.to_string()) {
            return Err(Error::io(format!("link to {device}"))(io::Error::other(
                "it has just been detached",
            )));
        }
        marks.iter().try_for_each(|mark| self.mark(device, *mark))?;
        let volume = &backend.volume;
        let path = self.places.place_for_link(volume).ok_or_else(|| Error::NoLink(volume.clone()))?;
        if leads_to(&path, device) {
            return Ok(());
        }
        fs::create_dir_all(path.parent().expect("it is in a directory"))
            .and_then(|()| unless_missing(fs::remove_file(&path)))
            .and_then(|()| symlink(device.path(), &path))
            .map_err(Error::io(format!("create the link {}", path.display())))
    }

    /// Removes a device's link and marks, unless its number has passed to another volume. Returns whether the device
    /// still exists.
    pub(crate) fn remove(&self, device: Device, backend: &str) -> Result<bool, Error> {
        match self.places.backend(device) {
            Some(present) if present != backend => Ok(false),
            present => self.clear(device).map(|()| present.is_some()),
        }
    }

    fn mark(&self, device: Device, mark: Mark) -> Result<(), Error> {
        let path = self.places.mark_file(device, mark);
        fs::write(&path, "").map_err(Error::io(format!("create {}", path.display())))
    }

    fn clear(&self, device: Device) -> Result<(), Error> {
        let unmark = |mark| unless_missing(fs::remove_file(self.places.mark_file(device, mark)));
        unless_missing(remove_links(&self.places.links, device))
            .and_then(|()| [Mark::Opaque, Mark::Published].into_iter().try_for_each(unmark))
            .map_err(Error::io(format!("remove the links to {device}")))
    }
}

impl Drop for Names<'_> {
    /// Closing is not enough while another thread starts a child, which has a copy of the descriptor.
    fn drop(&mut self) {
        let _ = self.lock.unlock();
    }
}

fn remove_links(folder: &Path, device: Device) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            remove_links(&path, device)?;
            // It stays if it has other links.
            let _ = fs::remove_dir(&path);
        } else if leads_to(&path, device) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

fn leads_to(link: &Path, device: Device) -> bool {
    fs::read_link(link).is_ok_and(|target| target == device.path())
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attach(names: &Names<'_>, volume: &str) -> Result<Device, Error> {
        let device = names.claim(None, false, Ok)?;
        let backend = Backend { gateway: "g:1".into(), volume: volume.into(), origin: None };
        let directory = names.places.directory(device);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("backend"), backend.to_string()).unwrap();
        names.add(device, &backend, &[Mark::Published]).map(|()| device)
    }

    #[test]
    fn a_number_is_cleared_and_marked_before_the_kernel_uses_it() {
        let root = tempfile::tempdir().unwrap();
        let places = Places::below(root.path());
        let names = Names::lock(&places).unwrap();
        let [kept, lost] = ["a/kept", "b/lost"].map(|volume| attach(&names, volume).unwrap());
        fs::remove_dir_all(places.directory(lost)).unwrap();
        let claimed = names.claim(None, true, |device| {
            assert!(!places.links.join("b").exists());
            assert!(places.is_marked(device, Mark::Opaque) && !places.is_marked(device, Mark::Published));
            if device == lost { Err(Error::DeviceInUse(device)) } else { Ok(device) }
        });
        assert_eq!(claimed.unwrap(), Device(2));
        assert!(!places.is_marked(lost, Mark::Opaque));

        assert!(names.claim(Some(kept), false, Ok).is_err());
        assert!(!names.remove(kept, "quoin:g:1/earlier").unwrap());
        assert!(leads_to(&places.links.join("a/kept"), kept));
        assert!(names.remove(kept, "quoin:g:1/a/kept").unwrap());
        assert!(!places.links.join("a").exists());
    }

    #[test]
    fn the_search_for_a_number_ends_if_the_kernel_refuses_all() {
        let root = tempfile::tempdir().unwrap();
        let places = Places::below(root.path());
        let names = Names::lock(&places).unwrap();
        let claimed = names.claim(None, false, |device| {
            assert!(device.0 < 10_000, "the search goes on");
            Err(Error::DeviceInUse(device))
        });
        assert!(claimed.unwrap_err().to_string().contains("find a free device"));
    }

    #[test]
    fn no_volume_gets_anothers_link() {
        let root = tempfile::tempdir().unwrap();
        let places = Places::below(root.path());
        let names = Names::lock(&places).unwrap();
        let device = attach(&names, "a/b").unwrap();
        for volume in ["a", "a/b/c", "a//b", "a/./b", "a/b/", "a/../../c"] {
            assert!(matches!(attach(&names, volume), Err(Error::NoLink(_))), "{volume}");
        }
        attach(&names, "a/b@monday").unwrap();
        assert!(leads_to(&places.links.join("a/b"), device));
    }
}
