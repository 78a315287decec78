//! Makes a copy of the workspace with every mutant in it as a switch. Unchanged files are not written again, so that
//! cargo rebuilds only what has changed.

use crate::{lint, workspace};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// An additional module of the copy, which says which mutant is switched on.
const SWITCH_FILE: &str = "crates/base/types/src/mutant.rs";
const SWITCH: &str = "\
//! Which deliberate bug is switched on.

use std::sync::OnceLock;

static NAME: OnceLock<String> = OnceLock::new();

/// Whether the mutant of this name is switched on.
pub fn is(name: &str) -> bool {
    NAME.get_or_init(|| std::env::var(\"QUOIN_MUTANT\").unwrap_or_default()) == name
}
";
const MANIFEST: &str = "Cargo.toml";
const TYPES: &str = "crates/base/types/src/lib.rs";
const TYPES_FROM: &str = "pub mod limits;\n";
/// This makes the switch's path the same in all crates, including its own.
const TYPES_TO: &str = "extern crate self as quoin_types;\n\npub mod limits;\npub mod mutant;\n";

/// Makes the copy, or brings it up to date.
pub(super) fn make(root: &Path, to: &Path, mut changed: BTreeMap<String, String>) -> Result<(), String> {
    let types = match changed.remove(TYPES) {
        Some(text) => text,
        None => fs::read_to_string(root.join(TYPES)).map_err(|error| format!("{TYPES}: {error}"))?,
    };
    if types.matches(TYPES_FROM).count() != 1 {
        return Err(format!("{TYPES} does not have {TYPES_FROM:?} once"));
    }
    changed.insert(TYPES.into(), types.replacen(TYPES_FROM, TYPES_TO, 1));
    changed.insert(SWITCH_FILE.into(), SWITCH.into());
    changed.insert(MANIFEST.into(), unoptimized(&workspace::read(&root.join(MANIFEST))?));
    mirror(root, to, &changed).map_err(|error| format!("the copy in {}: {error}", to.display()))
}

/// The manifest without the optimization of our own crates, and of raft, which depends on two of them. That saves time,
/// because the canaries run few seeds. It also changes the file names of those crates, so that the canaries' build
/// overwrites nothing in the directory that it shares with the tests' build.
fn unoptimized(manifest: &str) -> String {
    let optimizes = |line: &str| {
        line.starts_with("raft.opt-level") || line.starts_with("quoin-") && line.contains(".opt-level")
    };
    manifest.lines().filter(|line| !optimizes(line)).flat_map(|line| [line, "\n"]).collect()
}

fn mirror(root: &Path, to: &Path, changed: &BTreeMap<String, String>) -> io::Result<()> {
    let wanted: BTreeSet<PathBuf> =
        list(root)?.into_iter().chain(changed.keys().map(PathBuf::from)).collect();
    if to.exists() {
        for gone in list(to)?.difference(&wanted) {
            fs::remove_file(to.join(gone))?;
        }
    }
    for file in &wanted {
        let content = match file.to_str().and_then(|name| changed.get(name)) {
            Some(text) => text.clone().into_bytes(),
            None => fs::read(root.join(file))?,
        };
        let place = to.join(file);
        if fs::read(&place).ok().as_ref() != Some(&content) {
            fs::create_dir_all(place.parent().unwrap_or(to))?;
            fs::write(&place, content)?;
        }
    }
    Ok(())
}

/// All files below a directory, by their paths from there.
fn list(root: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut files = Vec::new();
    lint::list(root, &mut files)?;
    Ok(files.iter().filter_map(|file| file.strip_prefix(root).ok()).map(Path::to_path_buf).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_switch_can_be_inserted() {
        let types = fs::read_to_string(workspace::root().join(TYPES)).unwrap();
        assert_eq!(types.matches(TYPES_FROM).count(), 1);
    }

    #[test]
    fn a_module_named_target_is_copied() {
        let files = list(&workspace::root()).unwrap();
        assert!(files.iter().any(|file| file.starts_with("crates/data/gateway/src/iscsi/target")));
        assert!(!files.iter().any(|file| file.starts_with("target")));
    }

    #[test]
    fn the_copy_is_not_optimized() {
        let manifest = workspace::read(&workspace::root().join(MANIFEST)).unwrap();
        for name in ["quoin-types.opt-level", "raft.opt-level"] {
            assert!(manifest.contains(name) && !unoptimized(&manifest).contains(name), "{name}");
        }
    }
}
