//! Checks the workflows for GitHub, and the scripts through which they call xtask. It does not run them.

use crate::tools::{conda, python};
use crate::{lint, workspace};

pub(crate) fn run() -> Result<(), String> {
    conda::ACTIONLINT.provide()?;
    python::provide()?;
    // By itself, actionlint finds them only in a clone.
    let dir = workspace::root().join(".github/workflows");
    let mut files = Vec::new();
    lint::list(&dir, &mut files).map_err(workspace::at(&dir))?;
    let mut actionlint = workspace::in_root(conda::ACTIONLINT.command());
    workspace::run(actionlint.arg("-shellcheck").arg(python::shellcheck().get_program()).args(files))?;
    workspace::run(python::shellcheck().args(["--norc", ".github/in-container", ".ci/run"]))
}
