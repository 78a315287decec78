//! Collects the licenses of the libraries in the program, which must accompany it.

use crate::architecture::Architecture;
use crate::workspace::{self, at};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The name of their file in packages, images and releases.
pub(crate) const FILE: &str = "THIRD-PARTY-LICENSES.txt";
/// How the names of files with licenses begin.
const NAMES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];
const HEADING: &str = "Quoin contains Rust's standard library (MIT OR Apache-2.0) and these libraries. Their licenses follow.\n\n";

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Crate>,
}

#[derive(Deserialize)]
struct Crate {
    name: String,
    version: String,
    license: Option<String>,
    authors: Vec<String>,
    manifest_path: PathBuf,
}

/// Lists the libraries, and then each different text once.
pub(crate) fn text() -> Result<String, String> {
    let (mut all, mut texts) = (HEADING.to_owned(), BTreeMap::<String, BTreeSet<String>>::new());
    for Crate { name, version, license, authors, manifest_path } in libraries()? {
        let license = license.ok_or_else(|| format!("the crate {name} names no license"))?;
        let own = texts_in(&manifest_path.with_file_name(""))?;
        let by = if own.is_empty() && !authors.is_empty() {
            format!(", by {}", authors.join(", "))
        } else {
            String::new()
        };
        all += &format!("{name} {version}: {license}{by}\n");
        for text in own {
            texts.entry(text).or_default().insert(name.clone());
        }
    }
    for (text, names) in texts {
        all += &format!("\n======== {}\n\n{text}\n", Vec::from_iter(names).join(", "));
    }
    Ok(all)
}

/// The crates of others that are linked into the program, on any architecture.
fn libraries() -> Result<Vec<Crate>, String> {
    let targets = |flag: &str| Architecture::ALL.map(|one| format!("{flag}={}", one.target()));
    let mut tree =
        workspace::cargo(&["tree", "--package=quoin", "--edges=normal,no-proc-macro", "--prefix=none"]);
    let tree = workspace::output(tree.args(targets("--target")))?;
    // The lines of our own crates also have their paths.
    let linked: BTreeSet<&str> = tree.lines().collect();
    let metadata = workspace::output(
        workspace::cargo(&["metadata", "--format-version=1"]).args(targets("--filter-platform")),
    )?;
    let Metadata { mut packages } =
        serde_json::from_str(&metadata).map_err(|error| format!("cargo metadata: {error}"))?;
    packages.retain(|one| linked.contains(format!("{} v{}", one.name, one.version).as_str()));
    Ok(packages)
}

/// Subdirectories count, too, because some crates bring a C library.
fn texts_in(dir: &Path) -> Result<Vec<String>, String> {
    let mut files = Vec::new();
    crate::lint::list(dir, &mut files).map_err(at(dir))?;
    files.retain(|file| {
        let name = file.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        NAMES.iter().any(|start| name.starts_with(start)) && !name.ends_with(".RS")
    });
    files.iter().map(|file| Ok(workspace::read(file)?.trim().to_owned())).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn it_has_the_libraries_of_the_program_and_the_c_code_in_them() {
        let text = super::text().unwrap();
        for part in ["\ntokio 1.", "Tokio Contributors", "For Zstandard software"] {
            assert!(text.contains(part), "{part}");
        }
        for part in ["\nproptest ", "\nprost-build ", "\nquoin-store "] {
            assert!(!text.contains(part), "{part}");
        }
    }
}
