//! The alerts and the dashboard: Prometheus understands them, and Quoin has the metrics that they name.

use super::{cases, chart, ensure, items};
use crate::tools::chart::promtool;
use crate::workspace::{self, at};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// What the library appends to the registered names of counters and histograms.
const SUFFIXES: [&str; 4] = ["_total", "_bucket", "_count", "_sum"];

pub(super) fn check(scratch: &Path) -> Result<(), String> {
    let (rules, dashboard) = (chart().join("files/rules.yaml"), scratch.join("dashboard.yaml"));
    workspace::write(&dashboard, dashboard_as_rules()?.to_string())?;
    workspace::output(promtool().args(["check", "rules"]).args([&rules, &dashboard]))?;
    workspace::run(promtool().args(["test", "rules"]).arg(cases().join("alerts.yaml")))?;

    let queries = workspace::read(&rules)? + &workspace::read(&dashboard)?;
    let manual = workspace::read(&workspace::root().join("docs/reference/metrics.md"))?;
    let (used, documented, source) = (metrics(&queries), metrics(&manual), source()?);
    for name in &used {
        ensure(registers(&source, name), &format!("no crate registers the metric {name}"))?;
        let is_documented = documented.contains(name) || documented.contains(registered_name(name));
        ensure(is_documented, &format!("docs/reference/metrics.md lacks {name}"))?;
    }
    println!("alerts and dashboard use {} of Quoin's metrics", used.len());
    Ok(())
}

/// The dashboard's queries in a form that promtool checks.
fn dashboard_as_rules() -> Result<Value, String> {
    let file = chart().join("files/dashboard.json");
    let dashboard: Value = serde_json::from_str(&workspace::read(&file)?).map_err(at(&file))?;
    let targets = items(&dashboard["panels"]).flat_map(|panel| items(&panel["targets"])).enumerate();
    let rules: Vec<_> = targets
        .map(|(number, target)| json!({"record": format!("query{number}"), "expr": target["expr"]}))
        .collect();
    ensure(!rules.is_empty(), "the dashboard has no queries")?;
    Ok(json!({"groups": [{"name": "dashboard", "rules": rules}]}))
}

fn metrics(text: &str) -> BTreeSet<&str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| word.starts_with("quoin_"))
        .collect()
}

fn registered_name(name: &str) -> &str {
    SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name)
}

/// Whether the source has the name as a string, or as a registry's prefix and the rest. Running processes cannot be
/// asked instead, because they leave out metrics with labels until something has happened.
fn registers(source: &str, name: &str) -> bool {
    let name = registered_name(name);
    let has = |part: &str| source.contains(&format!("\"{part}\""));
    has(name) || name.match_indices('_').any(|(index, _)| has(&name[..index]) && has(&name[index + 1..]))
}

/// The source of the files that deal with metrics.
fn source() -> Result<String, String> {
    let (dir, mut files) = (workspace::root().join("crates"), Vec::new());
    crate::lint::list(&dir, &mut files).map_err(at(&dir))?;
    let texts = files.iter().filter_map(|file| fs::read_to_string(file).ok());
    Ok(texts.filter(|text| text.contains("prometheus_client")).collect())
}
