//! Checks the lints and the types of the console's script.

use crate::tools::web;
use crate::workspace;

const SCRIPT: &str = "crates/platform/console/assets/console.js";
const TYPES: [&str; 7] =
    ["--noEmit", "--allowJs", "--checkJs", "--strict", "--noUnusedLocals", "--target", "es2023"];

pub(crate) fn run() -> Result<(), String> {
    web::provide()?;
    workspace::run(web::tool("oxlint").args([
        "--deny=correctness",
        "--deny=suspicious",
        "--deny=perf",
        SCRIPT,
    ]))?;
    workspace::run(web::tool("tsc").args(TYPES).arg(SCRIPT))
}
