//! The file that an export writes. It gets its name only when it is complete and durable.

use crate::failure::{Failure, Kind};
use crate::units::size::Size;
use quoin_disk::draft::{Draft, Options};
use quoin_types::BLOCK_BYTES;
use quoin_types::block::is_zeros;
use rustix::fs::{Advice, fadvise};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

/// A sync begins after this much, so that the disk works during the download, and little is left for the end.
const SYNC_EVERY_BYTES: u64 = 32 << 20;

/// An unfinished image. Dropping it removes the file.
pub(super) struct Image {
    file: Draft,
    path: PathBuf,
    data_bytes: u64,
    wants_sync: SyncSender<()>,
    /// The thread that syncs. It returns its first error, because a later sync would not report that again.
    syncs: JoinHandle<io::Result<()>>,
}

impl Image {
    /// An image of zeros that takes no space yet. Only its owner can read it.
    pub(super) fn create(path: &Path, size_bytes: u64, may_replace: bool) -> Result<Self, Failure> {
        match fs::symlink_metadata(path) {
            // Renaming would replace a device or a link instead of writing to it.
            Ok(found) if !found.is_file() => {
                return Err(Failure::bad_usage(format!("{} is not a regular file", path.display()))
                    .hint("name a new file; to write to a device or a pipe, use `nbdcopy` with a gateway"));
            }
            Ok(_) if !may_replace => return Err(exists(path)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(cannot_write(path, &error)),
            _ => {}
        }
        let file = Draft::create(path, "quoin-export-", Options { may_replace, ..Options::PRIVATE });
        let sized = file.and_then(|file| file.as_file().set_len(size_bytes).map(|()| file));
        let file = sized.map_err(|error| cannot_write(path, &error))?;
        let (wants_sync, wishes) = sync_channel(1);
        let syncs = file.as_file().try_clone().and_then(|file| {
            std::thread::Builder::new()
                .spawn(move || wishes.iter().try_for_each(|()| sync_and_uncache(&file)))
        });
        let syncs = syncs.map_err(|error| cannot_write(path, &error))?;
        if names_other_format(path) {
            eprintln!(
                "warning: {} will be a raw image, despite its name; `qemu-img convert -f raw` makes other formats from it",
                path.display()
            );
        }
        Ok(Self { file, path: path.to_owned(), data_bytes: 0, wants_sync, syncs })
    }

    /// Writes whole blocks, once each. Those with only zeros stay holes.
    pub(super) fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), Failure> {
        let blocks: Vec<bool> = data.chunks(BLOCK_BYTES as usize).map(is_zeros).collect();
        let (mut at, syncs_before) = (0, self.data_bytes / SYNC_EVERY_BYTES);
        for run in blocks.chunk_by(|one, next| one == next) {
            let end = data.len().min(at + run.len() * BLOCK_BYTES as usize);
            if !run[0] {
                let written = self.file.as_file().write_all_at(&data[at..end], offset + at as u64);
                written.map_err(|error| cannot_write(&self.path, &error))?;
                self.data_bytes += (end - at) as u64;
            }
            at = end;
        }
        if self.data_bytes / SYNC_EVERY_BYTES > syncs_before {
            // This fails if a sync is already queued, or if one has failed. `finish` reports the latter.
            let _ = self.wants_sync.try_send(());
        }
        Ok(())
    }

    /// Gives the image its name, and returns how many bytes were written.
    pub(super) fn finish(self) -> Result<u64, Failure> {
        let Self { file, path, data_bytes, wants_sync, syncs } = self;
        let failed = |error| cannot_write(&path, &error);
        drop(wants_sync);
        syncs.join().expect("syncing does not panic").map_err(failed)?;
        file.finish().map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => exists(&path),
            _ => failed(error),
        })?;
        Ok(data_bytes)
    }
}

fn total_bytes(lost: &[Range<u64>]) -> u64 {
    lost.iter().map(|range| range.end - range.start).sum()
}

/// The ranges that an export has skipped, for its JSON.
pub(super) fn damage(lost: &[Range<u64>]) -> Option<serde_json::Value> {
    let shape =
        |range: &Range<u64>| serde_json::json!({ "offset": range.start, "bytes": range.end - range.start });
    let ranges = Vec::from_iter(lost.iter().map(shape));
    (!lost.is_empty()).then(|| serde_json::json!({ "lost_bytes": total_bytes(lost), "lost": ranges }))
}

/// How such an export ends.
pub(super) fn has_zeros(file: &str, lost: &[Range<u64>]) -> Failure {
    Failure::new(
        Kind::Damaged,
        format!("{file} has zeros in place of {} that are lost", Size(total_bytes(lost))),
    )
    .hint("check its filesystem before you use it; a backup may have the lost ranges")
}

/// Nobody reads the image soon. In the page cache it would displace what others need, and new pages take longer to get than
/// used ones.
fn sync_and_uncache(file: &File) -> io::Result<()> {
    file.sync_data()?;
    // If the kernel refuses the advice, that only costs time.
    let _ = fadvise(file, 0, None, Advice::DontNeed);
    Ok(())
}

fn exists(path: &Path) -> Failure {
    Failure::failed(format!("{} already exists", path.display()))
        .hint("choose another name, or replace it with --force")
}

fn names_other_format(path: &Path) -> bool {
    let formats = ["qcow2", "qcow", "qed", "vdi", "vhd", "vhdx", "vmdk", "ova", "tar", "gz", "xz", "zst"];
    path.extension().is_some_and(|end| formats.iter().any(|format| end.eq_ignore_ascii_case(format)))
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::io(format_args!("write {}", path.display()), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ending_of_another_format_needs_a_warning() {
        let names = ["x.qcow2", "X.VMDK", "x.raw.zst", "x.qcow2.raw", "x.img", "qcow2"];
        assert_eq!(names.map(Path::new).map(names_other_format), [true, true, true, false, false, false]);
    }

    #[test]
    fn only_a_complete_image_gets_the_name_and_it_replaces_nothing_unasked() {
        let directory = tempfile::tempdir().unwrap();
        let (path, content) = (directory.path().join("image"), [[1; 4096], [0; 4096], [2; 4096]].concat());
        let written = |may_replace| {
            let mut image = Image::create(&path, 5 * 4096, may_replace)?;
            image.write(4096, &content).map(|()| image)
        };
        drop(written(false).unwrap());
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);

        let overtaken = written(false).unwrap();
        fs::write(&path, "precious").unwrap();
        assert_eq!(overtaken.finish(), Err(exists(&path)));
        assert_eq!(written(false).err(), Some(exists(&path)));
        let replacement = written(true).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"precious");

        assert_eq!(replacement.finish(), Ok(2 * 4096));
        assert_eq!(fs::read(&path).unwrap(), [&[0; 4096][..], &content, &[0; 4096]].concat());
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
        assert!(Image::create(directory.path(), 4096, true).is_err());
    }
}
