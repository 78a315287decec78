//! `cargo xtask lint`: the project's rules that no other tool checks.
//!
//! - Only `crates/base/os` and `crates/base/disk` contain `unsafe` or allow it.
//! - No template turns off escaping.
//! - No file contains a path of the machine on which it was written.
//! - No file has more than 1,000 lines.
//! - The simulator's deliberate bugs still fit the sources.
//! - Relative links in Markdown resolve.
//! - The table of slow groups in CONTRIBUTING.md has every group, and only paths that exist.
//! - No crate depends on a higher layer.
//! - The modules of `quoin` and of `cluster-manager` do not import each other in circles.

mod circles;
mod layers;
mod links;
mod scanner;

use crate::checks::coverage;
use crate::{mutants, workspace};
use scanner::code_lines;
use std::fs;
use std::path::{Path, PathBuf};

/// The only places where `unsafe` is allowed.
const UNSAFE_CRATES: [&str; 2] = ["crates/base/os/", "crates/base/disk/"];
const LINES_MAX: usize = 1000;
/// Directories that do not contain the project's own files.
const SKIPPED: [&str; 3] = [".git", "target", "quoin-dev"];
/// Files that tools write, which may be longer.
const GENERATED: [&str; 2] = ["Cargo.lock", "fuzz/Cargo.lock"];

/// Checks all rules; `Err` lists each violation as `file:line: what`.
pub(crate) fn run() -> Result<(), String> {
    let root = workspace::root();
    let mut files = Vec::new();
    list(&root, &mut files).map_err(|error| format!("cannot list {}: {error}", root.display()))?;
    files.sort();
    let mut violations = Vec::new();
    let mut count = 0;
    for path in &files {
        // Files that are not text, or were just deleted, have no lines to check.
        let Ok(text) = fs::read_to_string(path) else { continue };
        count += 1;
        let name = path.strip_prefix(&root).unwrap_or(path).display().to_string();
        violations.extend(check(&name, &text, &root));
    }
    violations.extend(layers::check(&root)?);
    violations.extend(circles::check(&root, &files)?);
    violations.extend(mutants::check(&root).err());
    violations.extend(coverage::check(&root).err());
    println!("{count} files");
    if violations.is_empty() { Ok(()) } else { Err(violations.join("\n")) }
}

/// Collects the project's files below a directory.
pub(crate) fn list(dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        // Away from a manifest, `target` is the name of a module.
        if SKIPPED.iter().any(|skipped| name == *skipped) && dir.join("Cargo.toml").exists() {
            continue;
        }
        match entry.file_type()? {
            kind if kind.is_dir() => list(&entry.path(), files)?,
            kind if kind.is_file() => files.push(entry.path()),
            _ => {}
        }
    }
    Ok(())
}

/// Whether a line has the filter `safe`, or one that chooses another escaper.
fn turns_off_escaping(line: &str) -> bool {
    let mut filters = line.split('|').skip(1).chain(line.split(" filter ").skip(1));
    filters.any(|filter| {
        words(filter)
            .find(|word| !word.is_empty())
            .is_some_and(|name| ["safe", "escape", "e"].contains(&name))
    })
}

fn check(name: &str, text: &str, root: &Path) -> Vec<String> {
    let mut violations = Vec::new();
    let is_rust = name.ends_with(".rs");
    if is_rust && !UNSAFE_CRATES.iter().any(|dir| name.starts_with(dir)) {
        for (number, code) in (1..).zip(code_lines(text)) {
            if words(&code).any(|word| word == "unsafe" || word == "unsafe_code") {
                let crates = UNSAFE_CRATES.join(" and ");
                violations.push(format!("{name}:{number}: `unsafe` is allowed only in {crates}"));
            }
        }
    }
    if name.ends_with(".html") {
        for (number, _) in (1..).zip(text.lines()).filter(|(_, line)| turns_off_escaping(line)) {
            violations.push(format!("{name}:{number}: templates must escape everything"));
        }
    }
    if name.ends_with(".md") {
        for (number, link) in links::broken(&root.join(name), text) {
            violations.push(format!("{name}:{number}: the link {link} leads nowhere"));
        }
    }
    let places = [root.display().to_string(), std::env::var("HOME").unwrap_or_default()];
    for (number, line) in (1..).zip(text.lines()) {
        if places.iter().any(|place| place.len() > 1 && names_path(line, place)) {
            violations.push(format!("{name}:{number}: a path of this machine"));
        }
    }
    let lines = text.lines().count();
    if lines > LINES_MAX && !GENERATED.contains(&name) {
        violations.push(format!("{name}: {lines} lines, but at most {LINES_MAX} are allowed"));
    }
    violations
}

/// Whether a line contains the path of this directory or of something in it.
fn names_path(line: &str, place: &str) -> bool {
    line.match_indices(place).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + place.len()..].chars().next();
        let is_in_name = |c: char| c.is_alphanumeric() || c == '-' || c == '_';
        before.is_none_or(|c| !is_in_name(c) && c != '.') && after.is_none_or(|c| !is_in_name(c))
    })
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_cannot_turn_off_escaping() {
        let lines = [
            "{{ a|safe }}",
            "{{ a | escape(\"none\") }}",
            "{% filter safe %}",
            "Your data is safe",
            "{% if a || is_safe %}",
        ];
        assert_eq!(lines.map(|line| check("a.html", line, Path::new("/project")).len()), [1, 1, 1, 0, 0]);
    }

    #[test]
    fn comments_and_strings_do_not_count() {
        let text = "// unsafe\nlet a = \"unsafe\"; /* unsafe\nunsafe */ let c = '\"'; unsafe_cell();\nr#\"\"unsafe\"# ;\nunsafe { }\n";
        let found: Vec<usize> = (1..)
            .zip(code_lines(text))
            .filter(|(_, code)| words(code).any(|word| word == "unsafe"))
            .map(|(n, _)| n)
            .collect();
        assert_eq!(found, [5]);
        let root = Path::new("/home/someone/project");
        assert_eq!(check("crates/x/src/lib.rs", "#![allow(unsafe_code)]\n", root).len(), 1);
        for dir in UNSAFE_CRATES {
            assert!(check(&format!("{dir}src/lib.rs"), "unsafe {}\n", root).is_empty());
        }
    }

    #[test]
    fn paths_and_long_files_are_found() {
        let root = Path::new("/home/someone/project");
        assert_eq!(check("a.md", "see /home/someone/project/target\n", root).len(), 1);
        assert!(check("a.md", "see /home/someone/project-two and x/home/someone/project\n", root).is_empty());
        assert_eq!(check("a.md", &"x\n".repeat(LINES_MAX + 1), root).len(), 1);
        assert!(check("Cargo.lock", &"x\n".repeat(LINES_MAX + 1), root).is_empty());
    }
}
