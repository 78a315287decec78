//! Checks that a crate depends only on crates in its own layer or in lower ones. Its tests may depend on any.

use crate::workspace::{self, at};
use std::path::Path;
use toml::{Table, Value};

/// The folders in `crates`, from the lowest layer to the highest.
const LAYERS: [&[&str]; 6] =
    [&["base"], &["protocols"], &["data", "control"], &["platform"], &["quoin"], &["testing"]];

/// The violations in the workspace at `root`.
pub(super) fn check(root: &Path) -> Result<Vec<String>, String> {
    let read = |dir: &Path| {
        let file = dir.join("Cargo.toml");
        workspace::read(&file)?.parse::<Table>().map_err(at(&file))
    };
    let manifest = read(root)?;
    let declared = manifest["workspace"]["dependencies"].as_table().into_iter().flatten();
    let libraries: Vec<_> =
        declared.filter_map(|(name, entry)| Some((name.as_str(), entry.get("path")?.as_str()?))).collect();
    let mut violations = Vec::new();
    // Crates that nothing depends on are not declared, and are in the highest layers.
    for (_, dir) in &libraries {
        violations.extend(check_crate(dir, &read(&root.join(dir))?, &libraries));
    }
    Ok(violations)
}

/// `libraries` has the name and the directory of each crate that others may depend on.
fn check_crate(dir: &str, manifest: &Table, libraries: &[(&str, &str)]) -> Vec<String> {
    let Some(own) = layer(dir) else { return vec![format!("{dir}: not in the folder of a layer")] };
    let is_used = |name| manifest.get("dependencies").and_then(|list: &Value| list.get(name)).is_some();
    let higher = libraries.iter().filter(|(name, other)| is_used(*name) && layer(other) > Some(own));
    higher
        .map(|(_, other)| format!("{dir}/Cargo.toml: depends on {other}, which is in a higher layer"))
        .collect()
}

fn layer(dir: &str) -> Option<usize> {
    let folder = dir.strip_prefix("crates/")?.split('/').next()?;
    LAYERS.iter().position(|folders| folders.contains(&folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_may_depend_on_a_higher_layer() {
        let libraries = [("a", "crates/base/a"), ("b", "crates/data/b"), ("c", "crates/testing/c")];
        let manifest = "[dependencies]\na = '1'\nb = '1'\n[dev-dependencies]\nc = '1'".parse().unwrap();
        assert!(check_crate("crates/control/x", &manifest, &libraries).is_empty());
        assert_eq!(
            check_crate("crates/protocols/x", &manifest, &libraries),
            ["crates/protocols/x/Cargo.toml: depends on crates/data/b, which is in a higher layer"]
        );
        assert_eq!(check_crate("crates/x", &manifest, &libraries).len(), 1);
    }
}
