//! Which build of Quoin this process runs.

use std::sync::OnceLock;

/// The binary passes it in. If this crate knew it, every commit would rebuild all roles.
static COMMIT: OnceLock<&str> = OnceLock::new();

/// Says which commit the program was built from; empty if that is not known.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The version, with the commit as semantic versioning's build metadata: `0.3.0+0123abcdef`.
pub fn version() -> String {
    let version = env!("CARGO_PKG_VERSION");
    match COMMIT.get() {
        Some(commit) if !commit.is_empty() => format!("{version}+{commit}"),
        _ => version.to_owned(),
    }
}
