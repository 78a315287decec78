//! Checks the shell scripts that users get.

use crate::tools::python;
use crate::workspace;

const SCRIPTS: &[&str] = &[
    "deploy/faults/quoin-faults-kubectl",
    "deploy/faults/quoin-faults-ssh",
    "deploy/helm/kubectl-quoin",
    "deploy/helm/kubectl-quoin-drill",
    "deploy/nfs/serve-share",
    "deploy/pacemaker/volume",
];

pub(crate) fn run() -> Result<(), String> {
    python::provide()?;
    workspace::run(python::shellcheck().arg("--norc").args(SCRIPTS))
}
