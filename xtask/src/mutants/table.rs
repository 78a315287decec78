//! Reads the table of deliberate bugs and applies them to the sources.

use crate::workspace;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Where the table is.
const FOLDER: &str = "crates/testing/simulator/mutants";
/// Stands in a new text for the condition that the mutant is switched on.
const SWITCH: &str = "MUTANT";

/// All deliberate bugs.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Table {
    #[serde(rename = "mutant")]
    pub(super) mutants: Vec<Mutant>,
}

/// A deliberate bug.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Mutant {
    pub(super) name: String,
    /// The rule that it breaks, usually by its number.
    pub(super) rule: String,
    /// How it breaks it.
    pub(super) breaks: String,
    /// The simulator's scenario to run.
    #[serde(default = "default_scenario")]
    pub(super) scenario: String,
    /// Where the search begins, if the first seeds do not find it.
    #[serde(default)]
    pub(super) seed: u64,
    /// The test that finds it instead of the simulator.
    pub(super) test: Option<Test>,
    /// A test of the exhaustive checker that must find it, too.
    pub(super) exhaustive: Option<Test>,
    /// Whether `cargo xtask test --group canaries` checks that the simulator finds it.
    #[serde(default)]
    pub(super) canary: bool,
    #[serde(rename = "edit")]
    edits: Vec<Edit>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Test {
    pub(super) package: String,
    /// With its modules.
    pub(super) name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Edit {
    file: String,
    from: String,
    to: String,
}

fn default_scenario() -> String {
    "default".into()
}

impl Table {
    /// Reads all files of the table.
    pub(super) fn read(root: &Path) -> Result<Self, String> {
        let folder = root.join(FOLDER);
        let files =
            fs::read_dir(&folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let files: BTreeSet<PathBuf> = files.map_err(workspace::at(&folder))?;
        let mut mutants = Vec::new();
        for file in files.iter().filter(|file| file.extension().is_some_and(|extension| extension == "toml"))
        {
            let part: Self = toml::from_str(&workspace::read(file)?).map_err(workspace::at(file))?;
            mutants.extend(part.mutants);
        }
        Ok(Self { mutants })
    }

    /// Returns the changed files by name, with every mutant in them as a switch. `Err` lists the edits that no longer
    /// fit.
    pub(super) fn apply(&self, root: &Path) -> Result<BTreeMap<String, String>, String> {
        let mut files = BTreeMap::new();
        let mut problems = Vec::new();
        for mutant in &self.mutants {
            for edit in &mutant.edits {
                if let Err(problem) = edit.apply(root, &mutant.name, &mut files) {
                    problems.push(format!("{FOLDER}: {}: {}: {problem}", mutant.name, edit.file));
                }
            }
        }
        if problems.is_empty() { Ok(files) } else { Err(problems.join("\n")) }
    }
}

impl Edit {
    fn apply(&self, root: &Path, name: &str, files: &mut BTreeMap<String, String>) -> Result<(), String> {
        if !files.contains_key(&self.file) {
            let text = fs::read_to_string(root.join(&self.file)).map_err(|error| error.to_string())?;
            files.insert(self.file.clone(), text);
        }
        let text = files.get_mut(&self.file).expect("just read");
        *text = replaced(text, &self.from, &switched(&self.to, name))?;
        Ok(())
    }
}

fn replaced(text: &str, from: &str, to: &str) -> Result<String, String> {
    match text.matches(from).count() {
        1 => Ok(text.replacen(from, to, 1)),
        count => Err(format!("its text occurs {count} times instead of once:\n{from}")),
    }
}

fn switched(to: &str, name: &str) -> String {
    to.replace(SWITCH, &format!("quoin_types::mutant::is({name:?})"))
}

/// Checks that every edit still fits the sources and every name is unique.
pub(crate) fn check(root: &Path) -> Result<(), String> {
    let table = Table::read(root)?;
    for (at, mutant) in table.mutants.iter().enumerate() {
        if table.mutants[..at].iter().any(|other| other.name == mutant.name) {
            return Err(format!("{FOLDER}: {} is there twice", mutant.name));
        }
    }
    table.apply(root).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_must_occur_once() {
        assert_eq!(replaced("a b c", "b", "d"), Ok("a d c".into()));
        assert!(replaced("a b b", "b", "d").is_err());
        assert!(replaced("a", "b", "d").is_err());
    }

    #[test]
    fn the_switch_names_its_mutant() {
        assert_eq!(switched("x || MUTANT", "y"), "x || quoin_types::mutant::is(\"y\")");
    }

    #[test]
    fn every_edit_fits_the_sources() {
        check(&workspace::root()).unwrap();
    }
}
