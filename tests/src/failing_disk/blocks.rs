//! Finds the blocks that files have on their device, and copies directories with them.

use super::BLOCK;
use crate::dev::PATIENCE;
use crate::files::entries;
use crate::{program, run};
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Blocks of a file that lie together on the device. They may be allocated, but not written yet.
pub(super) struct Extent {
    pub(super) blocks: Range<u64>,
    pub(super) first_on_device: u64,
}

pub(super) fn extents(file: &Path) -> Vec<Extent> {
    let listed = run(program("filefrag", &["-e", &format!("-b{BLOCK}")]).arg(file), PATIENCE).ok().stdout;
    let extent = |line: &str| {
        let words = line.split([' ', '.', ':']).filter(|word| !word.is_empty());
        let numbers: Vec<u64> = words.map_while(|word| word.parse().ok()).collect();
        let [_, first, last, first_on_device, ..] = numbers[..] else { return None };
        Some(Extent { blocks: first..last + 1, first_on_device })
    };
    listed.lines().filter_map(extent).collect()
}

/// A copy of a directory. Like an image of its device, and unlike `cp`, it keeps the blocks that files were given in
/// advance, which a storage node needs once its filesystem is full.
pub struct Image {
    original: PathBuf,
    copy: PathBuf,
    allocated: Vec<(PathBuf, Vec<Extent>)>,
}

impl Image {
    /// Nothing may change the directory meanwhile.
    pub fn take(original: PathBuf, copy: PathBuf) -> Self {
        copy_sparsely(&original, &copy);
        let (mut left, mut allocated) = (vec![original.clone()], Vec::new());
        while let Some(path) = left.pop() {
            if path.is_file() {
                allocated.push((path.clone(), extents(&path)));
            } else {
                left.extend(entries(&path));
            }
        }
        Self { original, copy, allocated }
    }

    /// Replaces the directory, and removes the copy.
    pub fn restore(self) {
        std::fs::remove_dir_all(&self.original).expect("the directory");
        copy_sparsely(&self.copy, &self.original);
        std::fs::remove_dir_all(&self.copy).expect("the copy");
        for (path, extents) in self.allocated {
            let file = File::options().write(true).open(path).expect("a copied file");
            for Extent { blocks, .. } in extents {
                let (offset, bytes) = (blocks.start * BLOCK, (blocks.end - blocks.start) * BLOCK);
                fallocate(&file, FallocateFlags::KEEP_SIZE, offset, bytes).expect("as much room as before");
            }
        }
    }
}

fn copy_sparsely(from: &Path, to: &Path) {
    run(program("cp", &["-a", "--sparse=always"]).args([from, to]), PATIENCE).ok();
}
