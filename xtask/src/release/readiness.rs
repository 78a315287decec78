//! Refuses a release from a tree that is not ready, or to a name that a registry would not take.

use crate::workspace;
use std::path::Path;
use std::process::Command;

const CHART: &str = "deploy/helm/quoin/Chart.yaml";
/// Registries take 255 characters, and the chart's name is 13 longer.
const REPOSITORY_MAX: usize = 242;

/// Reads the name of the image's repository (OCI Distribution Specification, "Pulling manifests").
pub(super) fn parse_repository(name: &str) -> Result<String, String> {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_separator =
        |text: &str| matches!(text, "." | "_" | "__") || text.chars().all(|letter| letter == '-');
    let is_word = |word: &str| {
        word.starts_with(is_plain) && word.ends_with(is_plain) && word.split(is_plain).all(is_separator)
    };
    let (registry, path) = name.split_once('/').unwrap_or(("", name));
    let (host, port) = registry.split_once(':').unwrap_or((registry, "443"));
    let mistake = if name.contains("://") {
        "leave out the part up to ://"
    } else if path.contains([':', '@']) {
        "leave out the tag or digest: the version is the tag"
    } else if !(registry.contains(['.', ':']) || registry == "localhost") || port.parse::<u16>().is_err() {
        "begin with the registry, as in registry.example.org/quoin"
    } else if !is_word(host) || !path.split('/').all(is_word) {
        "use only lowercase letters and digits, with . _ - or / between them"
    } else if name.len() > REPOSITORY_MAX {
        "it is too long for a registry"
    } else {
        return Ok(name.to_owned());
    };
    Err(mistake.to_owned())
}

/// The changelog's first section, from the text of its heading on.
pub(super) fn newest_changes(changelog: &str) -> &str {
    changelog.split("\n## ").nth(1).unwrap_or_default()
}

/// Returns the commit of the checkout in `root`, or all that is wrong with it.
pub(super) fn check(root: &Path, version: &str) -> Result<String, String> {
    let git = |arguments: &[&str]| {
        let said = workspace::output(Command::new("git").args(arguments).current_dir(root));
        said.map_err(|reason| format!("a release is built from a git checkout\n  {reason}"))
    };
    let changed = git(&["status", "--porcelain", "--untracked-files=normal"])?;
    let mut problems = Vec::from_iter(changed.lines().map(|line| format!("{} is not committed", &line[3..])));
    let ignored = git(&[
        "ls-files",
        "--others",
        "--ignored",
        "--exclude-standard",
        "--directory",
        "docs",
        "deploy",
        "proto",
    ])?;
    problems.extend(ignored.lines().map(|file| format!("{file} is ignored by git, but would be packaged")));

    let (chart, changelog) =
        (workspace::read(&root.join(CHART))?, workspace::read(&root.join("CHANGELOG.md"))?);
    let of_chart = |key: &str| chart.lines().find_map(|line| line.strip_prefix(key));
    for (place, found) in [
        ("the chart's version", of_chart("version:")),
        ("the chart's appVersion", of_chart("appVersion:")),
        ("the first heading of CHANGELOG.md", newest_changes(&changelog).lines().next()),
    ] {
        let found = found.unwrap_or_default().trim().trim_matches('"');
        if found != version {
            problems.push(format!("{place} is `{found}`, but Cargo.toml has `{version}`"));
        }
    }
    if version.contains(['-', '+']) {
        problems.push(format!("the version {version} has a suffix, which RPM or a registry would refuse"));
    }
    if !problems.is_empty() {
        return Err(format!("the tree is not ready for a release:\n  {}", problems.join("\n  ")));
    }
    Ok(git(&["rev-parse", "--short=10", "HEAD"])?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repository_has_a_registry_and_no_tag() {
        for name in ["registry.example.org/quoin", "localhost/quoin", "host:5000/a__b/c--d.e"] {
            assert_eq!(parse_repository(name).as_deref(), Ok(name));
        }
        for (name, advice) in [
            ("host:5000/quoin:1", "tag"),
            ("example.org/quoin@sha256:0", "digest"),
            ("https://example.org/quoin", "://"),
            ("team/quoin", "registry"),
            ("", "registry"),
            ("example.org/Quoin", "lowercase"),
            ("example.org/quoin/", "lowercase"),
            ("example.org/a;b", "lowercase"),
            (&format!("example.org/{}", "a".repeat(240)), "too long"),
        ] {
            assert!(parse_repository(name).unwrap_err().contains(advice), "{name}");
        }
    }

    #[test]
    fn a_tree_is_ready_if_it_is_committed_and_its_versions_agree() {
        let root = std::env::temp_dir().join(format!("quoin-xtask-ready-{}", std::process::id()));
        workspace::empty_dir(&root.join(CHART).with_file_name("")).unwrap();
        let write = |file: &str, text: &str| workspace::write(&root.join(file), text).unwrap();
        write(CHART, "version: 1.2.3\nappVersion: \"1.2.3\"\n");
        write("CHANGELOG.md", "# Changes\n\n## 1.2.3\n\n- New.\n\n## 1.2.2\n");
        write(".gitignore", "*.key\n");
        let commit =
            "git init && git add . && git -c user.name=test -c user.email= commit --no-gpg-sign -m first";
        workspace::output(Command::new("sh").args(["-c", commit]).current_dir(&root)).unwrap();
        assert_eq!(check(&root, "1.2.3").unwrap().len(), 10);
        assert_eq!(check(&root, "1.2.4").unwrap_err().matches("but Cargo.toml has").count(), 3);

        write("CHANGELOG.md", "# Changes\n\n## 1.2.3 (unreleased)\n");
        write("deploy/my.key", "");
        let refusal = check(&root, "1.2.3").unwrap_err();
        for part in ["CHANGELOG.md is not committed", "(unreleased)", "deploy/my.key is ignored"] {
            assert!(refusal.contains(part), "{refusal}");
        }
        std::fs::remove_dir_all(&root).unwrap();
    }
}
