//! Checks the format and the lints of all Python files, and the types of the independent decoder of backups.

use crate::tools::{backups, python};
use crate::workspace;

const DIRS: [&str; 2] = ["tests/decoder", "xtask/src"];
const RUFF: [&str; 4] = ["--isolated", "--no-cache", "--line-length=120", "--target-version=py311"];
/// Errors, likely bugs, the order of imports, and outdated or roundabout code.
const RULES: &str = "--select=E,W,F,I,B,UP,SIM,RUF";

pub(crate) fn run() -> Result<(), String> {
    python::provide()?;
    backups::provide_libraries()?;
    workspace::run(python::tool("ruff").args(["format", "--diff"]).args(RUFF).args(DIRS))?;
    workspace::run(python::tool("ruff").args(["check", RULES]).args(RUFF).args(DIRS))?;
    workspace::run(python::tool("mypy").args(["--strict", "--cache-dir=/dev/null", "tests/decoder"]))
}
