//! `cargo xtask chart`: checks the Helm chart without a cluster. The cases are in `deploy/helm/tests`.

mod backups;
mod commands;
mod identity;
mod images;
mod manual;
mod monitoring;
mod pack;
mod pods;
mod pools;
mod returning;
pub(crate) mod shares;
mod values;

pub(crate) use pack::pack;

use crate::package::{Build, Program};
use crate::released;
use crate::tools::{self, conda};
use crate::workspace::{self, at};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The versions of Kubernetes that the chart supports.
const VERSIONS: [&str; 6] = ["1.32.0", "1.33.0", "1.34.0", "1.35.0", "1.36.0", "1.37.0"];
/// The chart renders some objects only if the cluster has these.
const OPTIONAL_APIS: &str =
    "--api-versions=snapshot.storage.k8s.io/v1,groupsnapshot.storage.k8s.io/v1,monitoring.coreos.com/v1";

/// Builds the program, unless `QUOIN_BINARY` names one, and checks the chart.
pub(crate) fn run() -> Result<(), String> {
    tools::chart::provide()?;
    if let Some(program) = std::env::var_os("QUOIN_BINARY") {
        return check(Path::new(&program));
    }
    check(&Program::build(Build::Debug)?.file)
}

/// Checks the chart, and its command lines with this program. `Err` lists what is wrong.
pub(crate) fn check(program: &Path) -> Result<(), String> {
    let scratch = workspace::target().join("chart");
    workspace::empty_dir(&scratch)?;
    let mut results = vec![values::check(&scratch), identity::check_rendering(), monitoring::check(&scratch)];
    results.extend([shares::check_values(), images::check_packed(&scratch), images::check_sidecars()]);
    results.extend([pools::check_values(), pools::check_canaries(), returning::check_values()]);
    results.push(backups::check_directories(&scratch));
    for file in values_files()? {
        results.push(check_values_file(&file, program, &scratch).map_err(at(&file)));
    }
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    ensure(failures.is_empty(), &failures.join("\n"))
}

/// Checks that the last release accepts the chart's command lines, since an upgrade keeps a user's `image.tag`.
pub(crate) fn check_with_release() -> Result<(), String> {
    let (values, scratch) = (chart().join("values.yaml"), workspace::target().join("chart"));
    let program = released::program();
    workspace::empty_dir(&scratch)?;
    check_values_file(&values, &program, &scratch).map_err(at(&program))
}

/// Writes the objects of `values-node.yaml` to `target/quoin-node/objects.json`, for the test that starts their pods.
pub(crate) fn render_for_tests() -> Result<(), String> {
    tools::chart::provide()?;
    let dir = workspace::target().join("quoin-node");
    workspace::empty_dir(&dir)?;
    write_objects("values-node.yaml", &dir)
}

/// Writes `objects.json`: the chart with one of the files of values in `deploy/helm/tests`.
fn write_objects(file: &str, dir: &Path) -> Result<(), String> {
    let rendered = dir.join(format!("{}.yaml", VERSIONS[0]));
    workspace::write(
        &rendered,
        workspace::output(helm("template", VERSIONS[0]).arg("--values").arg(cases().join(file)))?,
    )?;
    workspace::write(&dir.join("objects.json"), workspace::output(tools::chart::validator().arg(rendered))?)
}

fn values_files() -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    for dir in [chart(), cases()] {
        for entry in fs::read_dir(&dir).map_err(at(&dir))?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with("values") && name.ends_with(".yaml") {
                files.push(entry.path());
            }
        }
    }
    files.sort();
    Ok(files)
}

fn check_values_file(file: &Path, program: &Path, scratch: &Path) -> Result<(), String> {
    let mut lint = helm("lint", VERSIONS[0]);
    workspace::run(lint.args(["--strict", "--quiet", "--values"]).arg(file))?;
    let example = workspace::read(&chart().with_file_name("example.yaml"))?;
    let mut validate = tools::chart::validator();
    let has_everything = file.ends_with("values-everything.yaml");
    let [oldest, .., newest] = VERSIONS;
    let versions: &[&str] = if has_everything { &VERSIONS } else { &[oldest, newest] };
    for &version in versions {
        let mut template = helm("template", version);
        // The oldest version stands for a cluster without these APIs.
        template.args((version != oldest).then_some(OPTIONAL_APIS)).arg("--values").arg(file);
        let rendered = scratch.join(format!("{version}.yaml"));
        workspace::write(&rendered, format!("{}---\n{example}", workspace::output(&mut template)?))?;
        validate.arg(rendered);
    }
    let objects: Vec<Value> =
        serde_json::from_str(&workspace::output(&mut validate)?).map_err(at(scratch))?;
    let (config, mut accepted) = (backups::write_config(&objects, scratch)?, 0);
    let ca = scratch.join("ca.pem");
    identity::write_ca(program, &ca)?;
    for workload in objects.iter().filter(|object| object["spec"]["template"].is_object()) {
        let named = |reason| format!("{}: {reason}", workload["metadata"]["name"]);
        pods::check(workload).map_err(named)?;
        accepted += commands::check(workload, program, &config, &ca).map_err(named)?;
    }
    pods::check_metrics(&objects)?;
    pods::check_flushers(&objects, &workspace::read(file)?)?;
    pools::check(&objects)?;
    shares::check(&objects)?;
    identity::check(&objects)?;
    backups::check_secrets(&objects)?;
    backups::check_classes(&objects)?;
    if file.ends_with("values-backups.yaml") {
        backups::check_text(program, &config)?;
    }
    if has_everything {
        images::check_architectures(&objects)?;
        manual::check(&objects, scratch)?;
    }
    if file.ends_with("values.yaml") {
        pods::check_defaults(&objects)?;
    }
    let name = file.file_name().unwrap_or_default().display();
    println!("{name}: {} objects fit {}; {accepted} command lines", objects.len(), versions.join(", "));
    ensure(accepted > 0, "no container runs Quoin")
}

/// The chart with one of the files of values in `deploy/helm/tests`, and changes to it as `--set` takes them.
fn render(file: &str, changes: &str) -> Result<String, String> {
    workspace::output(&mut template(file, changes))
}

fn template(file: &str, changes: &str) -> Command {
    let mut template = helm("template", VERSIONS[0]);
    template.args(["--set", changes, "--values"]).arg(cases().join(file));
    template
}

/// Each of these changes to such a file must be refused with its words.
fn check_refusals(file: &str, mistakes: &[(&str, &str)]) -> Result<(), String> {
    for (mistake, words) in mistakes {
        let output = template(file, mistake).output();
        let stderr = output.map_err(|error| format!("helm cannot be started: {error}"))?.stderr;
        let said = String::from_utf8_lossy(&stderr);
        ensure(said.contains(words), &format!("{mistake} is not refused with `{words}`: {said}"))?;
    }
    Ok(())
}

/// `helm template` sees no cluster. So a chart is made whose only template calls the `helpers` with invented objects.
fn check_helpers(helpers: &str, test: &str, scratch: &Path) -> Result<(), String> {
    let dir = scratch.join(test);
    workspace::empty_dir(&dir.join("templates"))?;
    let copy = |from: &Path, to: &str| workspace::write(&dir.join(to), workspace::read(from)?);
    for name in ["Chart.yaml", "values.yaml", &format!("templates/{helpers}")] {
        copy(&chart().join(name), name)?;
    }
    copy(&cases().join(test), "templates/test.yaml")?;
    workspace::output(&mut helm_for(&dir, "template", VERSIONS[0])).map(drop)
}

/// A Helm command for the chart and a version of Kubernetes.
fn helm(command: &str, version: &str) -> Command {
    helm_for(&chart(), command, version)
}

fn helm_for(chart: &Path, command: &str, version: &str) -> Command {
    let mut helm = conda::HELM.command();
    helm.arg(command).arg(chart).args(["--namespace=quoin-system", "--kube-version", version]);
    helm
}

fn chart() -> PathBuf {
    workspace::root().join("deploy/helm/quoin")
}

fn cases() -> PathBuf {
    chart().with_file_name("tests")
}

fn ensure(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}

/// The items of a list that may be left out.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A string that may be left out.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
