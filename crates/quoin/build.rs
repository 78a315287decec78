//! Finds the commit that the program is built from, for `quoin --version` and `quoin status`.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=QUOIN_COMMIT");
    // Without git, as in an unpacked release, the builder may name the commit.
    let commit = std::env::var("QUOIN_COMMIT").ok().or_else(|| git(&["rev-parse", "--short=10", "HEAD"]));
    let version = std::env::var("CARGO_PKG_VERSION").unwrap_or_default();
    println!("cargo::rustc-env=QUOIN_BUILT_FROM={}", commit.as_deref().unwrap_or_default());
    match commit {
        Some(commit) => println!("cargo::rustc-env=QUOIN_VERSION={version} ({commit})"),
        None => println!("cargo::rustc-env=QUOIN_VERSION={version}"),
    }
    // Every commit and checkout appends to this file. Cargo would always rebuild for a file that does not exist.
    match git(&["rev-parse", "--git-path", "logs/HEAD"]) {
        Some(log) if Path::new(&log).exists() => println!("cargo::rerun-if-changed={log}"),
        _ => println!("cargo::rerun-if-changed=build.rs"),
    }
}

/// What git prints, if this is a git repository.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    (output.status.success() && !text.trim().is_empty()).then(|| text.trim().to_owned())
}
