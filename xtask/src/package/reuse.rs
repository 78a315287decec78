//! Keeps the tests' packages from one run to the next, as long as they would come out the same.

use super::{Build, Program, tree};
use crate::workspace::{self, at};
use crate::{lint, tools};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// The file beside the packages that describes what they were made from.
const STAMP: &str = "made-from";

/// Builds the packages that the end-to-end tests use, unless they are up to date.
pub(crate) fn provide_for_tests() -> Result<(), String> {
    let mut inputs = Vec::from(tree::DOCUMENTS.map(|name| workspace::root().join(name)));
    inputs.push(Program::build(Build::Debug)?.file);
    inputs.push(std::env::current_exe().map_err(|error| format!("xtask cannot find itself: {error}"))?);
    let (stamp, inputs) = (super::dir().join(STAMP), describe(&inputs)? + &formats(tools::is_installed));
    if workspace::read(&stamp).is_ok_and(|former| former == inputs) {
        println!("the packages are up to date");
        return Ok(());
    }
    super::run(Build::Debug)?;
    workspace::write(&stamp, inputs)
}

/// A line for each kind of package that can be built. A later group may install the tool for another, and need that.
fn formats(is_installed: impl Fn(&str) -> bool) -> String {
    let possible = super::FORMATS.into_iter().filter(|(_, tool, _)| is_installed(tool));
    possible.map(|(package, ..)| [package, "\n"].concat()).collect()
}

/// A line for each of these files and those below these directories, which changes with the file.
fn describe(paths: &[PathBuf]) -> Result<String, String> {
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            lint::list(path, &mut files).map_err(at(path))?;
        } else {
            files.push(path.clone());
        }
    }
    files.sort();
    let line = |file: &PathBuf| {
        let about = fs::metadata(file).map_err(at(file))?;
        Ok(format!("{} {} {}.{:09}\n", file.display(), about.len(), about.mtime(), about.mtime_nsec()))
    };
    files.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    #[test]
    fn the_packages_are_out_of_date_once_another_kind_can_be_built() {
        assert_ne!(formats(|tool| tool != "rpmbuild"), formats(|_| true));
    }

    #[test]
    fn the_description_changes_when_a_file_is_added_written_or_removed() {
        let dir = std::env::temp_dir().join(format!("quoin-xtask-reuse-{}", std::process::id()));
        workspace::empty_dir(&dir).unwrap();
        let (file, now) = (dir.join("page"), || describe(std::slice::from_ref(&dir)).unwrap());
        let empty = now();
        fs::File::create(&file).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let added = now();
        assert!(added != empty && added == now());
        fs::write(&file, "").unwrap();
        assert_ne!(now(), added);
        fs::remove_file(&file).unwrap();
        assert_eq!(now(), empty);
        fs::remove_dir(&dir).unwrap();
    }
}
