//! Checks the format and the lints of all Python files, and the types of the decoder of backups, the example client and
//! the site.

use crate::tools::{backups, grpc, python};
use crate::workspace;

const DIRS: [&str; 4] = ["deploy/api", "tests/decoder", "tests/e2e", "xtask/src"];
const RUFF: [&str; 4] = ["--isolated", "--no-cache", "--line-length=120", "--target-version=py311"];
/// Errors, likely bugs, the order of imports, and outdated or roundabout code.
const RULES: &str = "--select=E,W,F,I,B,UP,SIM,RUF";

pub(crate) fn run() -> Result<(), String> {
    python::provide()?;
    backups::provide_libraries()?;
    workspace::run(python::tool("ruff").args(["format", "--diff"]).args(RUFF).args(DIRS))?;
    workspace::run(python::tool("ruff").args(["check", RULES]).args(RUFF).args(DIRS))?;
    let mut mypy = python::tool("mypy");
    mypy.env("MYPYPATH", grpc::generate()?);
    workspace::run(mypy.args([
        "--config-file=.config/mypy.ini",
        "--explicit-package-bases",
        "deploy/api",
        "tests/decoder",
        "xtask/src/site",
    ]))
}
