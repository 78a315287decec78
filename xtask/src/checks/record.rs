//! Remembers which parts have passed on a commit, so that `cargo xtask test --all` can resume.

use super::checkout::Checkout;
use super::parts::Part;
use super::steps::Outcome;
use crate::workspace::{self, at};
use std::fs;
use std::path::{Path, PathBuf};

/// The parts that have passed on the commit that is checked out. Each has an empty file in `target/passed/COMMIT`.
pub(super) struct Record {
    checkout: Checkout,
    commit: String,
    dir: PathBuf,
}

impl Record {
    /// There is none for files that differ from their commit.
    pub(super) fn open(root: &Path, target: &Path) -> Result<Self, String> {
        let checkout = Checkout::at(root);
        let commit = checkout.clean_commit()?;
        Ok(Self { checkout, dir: target.join("passed").join(&commit), commit })
    }

    pub(super) fn commit(&self) -> &str {
        &self.commit
    }

    pub(super) fn has(&self, part: Part) -> bool {
        self.file(part).exists()
    }

    /// Notes how a part has ended. It has only passed if nothing of it was left out, and a failure cancels an earlier pass.
    pub(super) fn note(&self, part: Part, outcome: &Outcome) -> Result<(), String> {
        if self.checkout.clean_commit()? != self.commit {
            return Err("another commit was checked out".to_owned());
        }
        let file = self.file(part);
        if outcome.has_passed() && outcome.not_run.is_empty() {
            fs::create_dir_all(&self.dir).map_err(at(&self.dir))?;
            workspace::write(&file, "")
        } else if self.has(part) {
            fs::remove_file(&file).map_err(at(&file))
        } else {
            Ok(())
        }
    }

    fn file(&self, part: Part) -> PathBuf {
        self.dir.join(part.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::Group;
    use crate::checks::checkout::tests::Scratch;

    const SEEDS: Part = Part::Group(Group::Seeds);

    fn open(scratch: &Scratch) -> Result<Record, String> {
        Record::open(&scratch.0, &scratch.0.join("target"))
    }

    #[test]
    fn only_a_part_that_has_passed_whole_is_remembered() {
        let scratch = Scratch::new("whole");
        let incomplete = Outcome { not_run: vec!["a test".to_owned()], ..Outcome::default() };
        for outcome in [Outcome::failed("a test".to_owned()), incomplete] {
            open(&scratch).unwrap().note(SEEDS, &Outcome::default()).unwrap();
            let record = open(&scratch).unwrap();
            assert!(record.has(SEEDS) && !record.has(Part::Ordinary));
            record.note(SEEDS, &outcome).unwrap();
            assert!(!record.has(SEEDS), "{outcome:?}");
        }
    }

    #[test]
    fn a_record_is_only_for_the_files_of_its_commit() {
        let scratch = Scratch::new("commit");
        let record = open(&scratch).unwrap();
        record.note(SEEDS, &Outcome::default()).unwrap();
        scratch.sh("touch new");
        assert_eq!(open(&scratch).err().unwrap(), "new is not committed");
        assert!(record.note(Part::Ordinary, &Outcome::default()).is_err());
        scratch.sh("commit");
        assert!(!open(&scratch).unwrap().has(SEEDS));
        assert!(record.note(Part::Ordinary, &Outcome::default()).is_err());
        scratch.sh("git checkout -q HEAD~");
        let record = open(&scratch).unwrap();
        assert!(record.has(SEEDS) && !record.has(Part::Ordinary));
    }
}
