//! Checks the commands for Kubernetes in the manual, and in that of the last release, against the chart. The program's own
//! tests check their flags.

use super::{VERSIONS, cases, ensure, helm, text};
use crate::released;
use crate::workspace::{self, at};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

const NAMESPACES: [&str; 2] = ["quoin-system", "velero"];
/// Words of commands that read or write files. With the manual's alias, those would be the files of a manager's pod.
const WITH_FILES: [&str; 5] = ["generate", "init", "export", "support-bundle", "--config"];

/// `objects` has all that the chart can make.
pub(super) fn check(objects: &[Value], scratch: &Path) -> Result<(), String> {
    let last = scratch.join("released");
    workspace::empty_dir(&last)?;
    workspace::output(Command::new("tar").arg("-xf").arg(released::manual()).current_dir(&last))?;
    let mut checked = 0;
    let mut files = Vec::new();
    for dir in [workspace::root().join("docs"), last.join("docs")] {
        crate::lint::list(&dir, &mut files).map_err(at(&dir))?;
    }
    for file in files.into_iter().filter(|file| file.extension().is_some_and(|end| end == "md")) {
        let page = workspace::read(&file)?.replace("\\\n", "");
        for line in commands(&page) {
            check_command(line, objects).map_err(|why| format!("{}: {line}: {why}", file.display()))?;
            checked += 1;
        }
    }
    println!("{checked} commands in the manuals fit the chart");
    ensure(checked > 0, "the manual has no commands for Kubernetes")
}

/// The lines of the examples that use `kubectl` or Helm.
fn commands(page: &str) -> impl Iterator<Item = &str> {
    let examples = page.split("```").skip(1).step_by(2).filter_map(|example| example.strip_prefix("sh\n"));
    examples.filter(|example| example.contains("kubectl") || example.contains("helm ")).flat_map(str::lines)
}

fn check_command(line: &str, objects: &[Value]) -> Result<(), String> {
    let words: Vec<&str> = line
        .split_whitespace()
        .take_while(|word| *word != "#")
        .map(|word| word.trim_matches(['\'', '"']))
        .collect();
    let uses_files = line.starts_with("quoin ") && words.iter().any(|word| WITH_FILES.contains(word));
    ensure(!uses_files, "it would use the files of a manager's pod")?;
    for pair in words.windows(2) {
        match pair[0] {
            "-n" => ensure(NAMESPACES.contains(&pair[1]), "nothing is installed in that namespace")?,
            "--set" => {
                let mut template = helm("template", VERSIONS[0]);
                // These values come with the certificate that the manual reads from a file.
                template.arg("--values").arg(cases().join("values-everything.yaml"));
                workspace::output(template.args(pair))?;
            }
            _ => {}
        }
    }
    for (kind, name) in words.iter().filter_map(|word| word.split_once('/')) {
        if ["deploy", "statefulset", "daemonset"].contains(&kind) && name.starts_with("quoin-") {
            let exists = objects.iter().any(|one| {
                text(&one["kind"]).to_lowercase().starts_with(kind) && text(&one["metadata"]["name"]) == name
            });
            ensure(exists, &format!("the chart has no {kind}/{name}"))?;
        }
    }
    Ok(())
}
