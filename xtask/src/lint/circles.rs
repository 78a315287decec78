//! Checks that the top-level modules of the largest crates have an order. Their tests may import anything.

use crate::workspace;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const CRATES: [&str; 2] = ["crates/quoin/src", "crates/control/cluster-manager/src"];

/// What each module imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The violations among these files of the workspace at `root`.
pub(super) fn check(root: &Path, files: &[PathBuf]) -> Result<Vec<String>, String> {
    let mut violations = Vec::new();
    for dir in CRATES {
        let mut imports = Imports::new();
        for file in files {
            let Some(name) = file.strip_prefix(root.join(dir)).ok().and_then(Path::to_str) else { continue };
            let parts = Vec::from_iter(name.split(['/', '.']));
            if parts.ends_with(&["rs"]) && !parts.contains(&"tests") {
                imports.entry(parts[0].to_owned()).or_default().extend(imported(&workspace::read(file)?));
            }
        }
        violations.extend(circle(imports).map(|modules| format!("{dir}: a circle of imports: {modules}")));
    }
    Ok(violations)
}

/// The names that follow `crate::` in a source file.
fn imported(text: &str) -> Vec<String> {
    let code = text.split("\nmod tests {").next().unwrap_or_default();
    let code: String = code.lines().filter_map(|line| line.split("//").next()).collect();
    let paths = code.split("crate::").skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(list) => Vec::from_iter(list.split(';').take(1).flat_map(|list| list.split(','))),
        None => vec![rest],
    });
    paths.map(|path| path.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()).collect()
}

/// One circle, if there is any.
fn circle(mut imports: Imports) -> Option<String> {
    let next = |imports: &Imports, module: &String| {
        imports[module].iter().find(|other| *other != module && imports.contains_key(*other)).cloned()
    };
    while let Some(lowest) = imports.keys().find(|module| next(&imports, module).is_none()).cloned() {
        imports.remove(&lowest);
    }
    let mut path = vec![imports.keys().next()?.clone()];
    loop {
        let module = next(&imports, path.last()?)?;
        if let Some(start) = path.iter().position(|earlier| *earlier == module) {
            return Some(path[start..].join(", "));
        }
        path.push(module);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_circle_is_named_unless_only_a_comment_or_a_test_closes_it() {
        let found = |last: &str| {
            let files = [("a", "use crate::b::B;"), ("b", "use crate::{\n    b, c::C,\n};"), ("c", last)];
            circle(files.map(|(name, text)| (name.to_owned(), BTreeSet::from_iter(imported(text)))).into())
        };
        assert_eq!(found("fn f() { crate::b::f() }").as_deref(), Some("b, c"));
        assert_eq!(found("// crate::a\nmod tests {\nuse crate::b;"), None);
    }
}
