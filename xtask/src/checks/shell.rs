//! Checks the shell scripts that users get, and some that prepare tests.

use crate::tools::python;
use crate::workspace;

const SCRIPTS: &[&str] = &[
    "deploy/debian/postinst",
    "deploy/debian/prerm",
    "deploy/faults/quoin-faults-kubectl",
    "deploy/faults/quoin-faults-ssh",
    "deploy/fstab/mount.quoin",
    "deploy/fstab/quoin-fstab-generator",
    "deploy/fstab/start-nodes-on",
    "deploy/helm/kubectl-quoin",
    "deploy/helm/kubectl-quoin-drill",
    "deploy/nfs/serve-share",
    "deploy/pacemaker/volume",
    "tests/src/machines/emulated.sh",
    "xtask/scripts/emulated-quoin.sh",
    "xtask/scripts/package-in.sh",
];

pub(crate) fn run() -> Result<(), String> {
    python::provide()?;
    workspace::run(python::shellcheck().arg("--norc").args(SCRIPTS))
}
