//! Asks git about the files that are tested. It changes nothing.

use crate::workspace;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) struct Checkout {
    root: PathBuf,
}

impl Checkout {
    pub(super) fn at(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    pub(super) fn has(&self, revision: &str) -> bool {
        self.git(&["rev-parse", "--verify", revision]).is_ok()
    }

    /// The commit that is checked out, unless a file differs from it.
    pub(super) fn clean_commit(&self) -> Result<String, String> {
        match self.changed_since("HEAD")?.first() {
            Some(file) => Err(format!("{} is not committed", file.display())),
            None => Ok(self.git(&["rev-parse", "HEAD"])?.trim().to_owned()),
        }
    }

    /// The files that were changed, added or deleted since this branch left `base`, whether git knows of them or not.
    pub(super) fn changed_since(&self, base: &str) -> Result<BTreeSet<PathBuf>, String> {
        let fork = self.git(&["merge-base", "--end-of-options", base, "HEAD"])?;
        let tracked = self.git(&["diff", "--name-only", "--no-renames", "-z", fork.trim(), "--"])?;
        let untracked = self.git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
        Ok((tracked + &untracked).split_terminator('\0').map(PathBuf::from).collect())
    }

    fn git(&self, arguments: &[&str]) -> Result<String, String> {
        workspace::output(Command::new("git").args(arguments).current_dir(&self.root))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A repository of its own for a test. It has one commit, and ignores `target`.
    pub(in crate::checks) struct Scratch(pub(in crate::checks) PathBuf);

    impl Scratch {
        pub(in crate::checks) fn new(name: &str) -> Self {
            let scratch =
                Self(std::env::temp_dir().join(format!("quoin-xtask-{name}-{}", std::process::id())));
            workspace::empty_dir(&scratch.0).unwrap();
            scratch.sh("git init -q -b main; echo target >.gitignore; echo 1 >old; echo 2 >kept; commit");
            scratch
        }

        /// Runs a script, in which `commit` commits all files.
        pub(in crate::checks) fn sh(&self, script: &str) {
            let commit =
                "commit() { git add -A; git -c user.name=a -c user.email=a@example.org commit -qm a; }";
            let mut shell = Command::new("sh");
            shell.args(["-ec", &format!("{commit}; {script}")]).env("GIT_CONFIG_GLOBAL", "/dev/null");
            workspace::output(shell.current_dir(&self.0)).unwrap();
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn changes_are_committed_staged_unstaged_or_untracked_but_not_ignored_or_those_of_the_base() {
        let scratch = Scratch::new("changes");
        scratch.sh("git branch work; touch theirs; commit; git checkout -q work; mv old moved; commit
                    touch staged; git add staged; echo 3 >kept; mkdir dir target; touch 'dir/ä b' target/built");
        let checkout = Checkout::at(&scratch.0);
        let expected = ["dir/ä b", "kept", "moved", "old", "staged"].map(PathBuf::from);
        assert_eq!(checkout.changed_since("main"), Ok(expected.into()));
        assert!(checkout.has("main") && !checkout.has("origin/main"));
        assert!(checkout.changed_since("mian").unwrap_err().contains("mian"));
    }
}
