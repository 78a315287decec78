//! Reads the facts in `tests/data/released` about what released versions wrote, and compares JSON with them.

use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};

/// The commit of the last release.
pub const LAST: &str = "d345549f";

/// A file in that directory.
pub fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/released").join(name)
}

/// The lines of a list, without its comments.
///
/// # Panics
/// If there is no such list.
#[track_caller]
pub fn lines(list: &str) -> Vec<String> {
    let path = path(list);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(str::to_owned).collect()
}

/// What is known about the clusters in a release's folder.
///
/// # Panics
/// If the folder has no such file.
#[track_caller]
pub fn facts(release: &str) -> Value {
    serde_json::from_str(&lines(&format!("{release}/facts.json")).concat()).expect("JSON")
}

/// Checks that some output says what is expected. Its objects may have more fields.
///
/// # Panics
/// If it does not.
#[track_caller]
pub fn assert_includes(output: &Value, expected: &Value) {
    fn includes(output: &Value, expected: &Value) -> bool {
        match (output, expected) {
            (Value::Object(output), Value::Object(expected)) if !expected.is_empty() => {
                expected.iter().all(|(key, value)| output.get(key).is_some_and(|own| includes(own, value)))
            }
            (Value::Array(output), Value::Array(expected)) => {
                output.len() == expected.len()
                    && output.iter().zip(expected).all(|(own, value)| includes(own, value))
            }
            _ => output == expected,
        }
    }
    assert!(includes(output, expected), "expected: {expected}\nfound: {output}");
}
