//! Reads the table in CONTRIBUTING.md that says which files each slow group covers.

use super::end_to_end;
use super::groups::Group;
use crate::workspace;
use clap::ValueEnum;
use std::path::{Path, PathBuf};

const PAGE: &str = "CONTRIBUTING.md";
const HEADER: &str = "| `--group` |";

/// Each group with each of its files and directories.
#[derive(Debug)]
pub(super) struct Coverage(Vec<(Group, PathBuf)>);

impl Coverage {
    pub(super) fn read(root: &Path) -> Result<Self, String> {
        Self::parse(&workspace::read(&root.join(PAGE))?).map_err(|reason| format!("{PAGE}: {reason}"))
    }

    /// A row has groups in its first cell and paths in its last, all in backticks.
    fn parse(page: &str) -> Result<Self, String> {
        let rows = page.lines().skip_while(|line| !line.starts_with(HEADER)).skip(2);
        let mut entries = Vec::new();
        for row in rows.take_while(|line| line.starts_with('|')) {
            let cells = Vec::from_iter(row.trim_end().trim_matches('|').split('|'));
            let [names, _, paths] = cells[..] else {
                return Err(format!("this row needs three cells: {row}"));
            };
            for name in quoted(names) {
                let group =
                    Group::from_str(name, false).map_err(|_| format!("there is no group `{name}`"))?;
                entries.extend(quoted(paths).map(|path| (group, PathBuf::from(path))));
            }
        }
        match Group::all().find(|group| entries.iter().all(|(listed, _)| listed != group)) {
            Some(group) => Err(format!("the table of groups has no paths for `{group}`")),
            None => Ok(Self(entries)),
        }
    }

    /// Whether a group should run after a change to this file. Its own end-to-end tests need no entry.
    pub(super) fn covers(&self, group: Group, file: &Path) -> bool {
        self.0.iter().any(|(listed, path)| *listed == group && file.starts_with(path))
            || end_to_end::is_file_of(group, file)
    }

    fn check_paths(&self, root: &Path) -> Result<(), String> {
        let missing = self.0.iter().filter(|(_, path)| !root.join(path).exists());
        let missing = Vec::from_iter(missing.map(|(group, path)| {
            format!("{PAGE}: `{group}` covers {}, which does not exist", path.display())
        }));
        if missing.is_empty() { Ok(()) } else { Err(missing.join("\n")) }
    }
}

/// Checks that the table has every group, and only paths that exist.
pub(crate) fn check(root: &Path) -> Result<(), String> {
    Coverage::read(root)?.check_paths(root)
}

fn quoted(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table in which all groups cover `xtask`, with one more row.
    fn with_row(row: &str) -> String {
        let all = Vec::from_iter(Group::all().map(|group| format!("`{group}`"))).join(", ");
        format!(
            "{HEADER} has | covers |\n|---|---|---|\n| {all} | `words` | `xtask` |\n{row}\n\n| `other` | table |\n"
        )
    }

    #[test]
    fn a_group_covers_its_paths_what_is_below_them_and_its_own_tests() {
        let coverage = Coverage::parse(&with_row("| `shares` | | `deploy/nfs`, and `LICENSE` |")).unwrap();
        let covers = |file| coverage.covers(Group::Shares, Path::new(file));
        assert!(
            ["deploy/nfs/serve-share", "LICENSE", "xtask/a", "tests/e2e/shares/mod.rs"]
                .into_iter()
                .all(covers)
        );
        assert!(!["deploy/nfs-other", "deploy", "words"].into_iter().any(covers));
        assert!(!coverage.covers(Group::Seeds, Path::new("LICENSE")));
        assert_eq!(coverage.check_paths(&workspace::root()), Ok(()));
    }

    #[test]
    fn mistakes_in_the_table_are_named() {
        for (page, words) in [
            (with_row("").replace("`canaries`, ", ""), "no paths for `canaries`"),
            (with_row("| `nothing` | | `xtask` |"), "no group `nothing`"),
            (with_row("| `shares` | `xtask` |"), "three cells"),
            (with_row("| `shares` | | `deploy/gone` |"), "deploy/gone, which does not exist"),
            (String::new(), "no paths for `end-to-end`"),
        ] {
            let checked =
                Coverage::parse(&page).and_then(|coverage| coverage.check_paths(&workspace::root()));
            assert!(checked.as_ref().unwrap_err().contains(words), "{checked:?}");
        }
    }
}
