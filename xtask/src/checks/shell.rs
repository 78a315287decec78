//! Checks the shell scripts that users get, and the one that prepares the tests' emulated machines.

use crate::tools::python;
use crate::workspace;

const SCRIPTS: &[&str] = &[
    "deploy/debian/postinst",
    "deploy/debian/prerm",
    "deploy/faults/quoin-faults-kubectl",
    "deploy/faults/quoin-faults-ssh",
    "deploy/fstab/mount.quoin",
    "deploy/fstab/quoin-fstab-generator",
    "deploy/helm/kubectl-quoin",
    "deploy/helm/kubectl-quoin-drill",
    "deploy/nfs/serve-share",
    "deploy/pacemaker/volume",
    "tests/src/machines/emulated.sh",
];

pub(crate) fn run() -> Result<(), String> {
    python::provide()?;
    workspace::run(python::shellcheck().arg("--norc").args(SCRIPTS))
}
