//! Finds the workspace, reads and writes files, and runs cargo and other programs in it.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The profile of the full test run. Editing uses `dev`.
pub(crate) const PROFILE: &str = "full";

/// The workspace's directory: the parent of this package's.
pub(crate) fn root() -> PathBuf {
    let own = std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from("xtask"), PathBuf::from);
    own.parent().map_or_else(|| PathBuf::from("."), Path::to_path_buf)
}

/// The directory where cargo builds: an ancestor of this program's own.
pub(crate) fn target() -> PathBuf {
    let own = std::env::current_exe().unwrap_or_default();
    let found = own.ancestors().find(|dir| dir.join("CACHEDIR.TAG").exists());
    found.map_or_else(|| root().join("target"), Path::to_path_buf)
}

/// A program as the full test run builds it.
pub(crate) fn built(program: &str) -> PathBuf {
    target().join(PROFILE).join(program)
}

/// Puts a path before an error.
pub(crate) fn at<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}

pub(crate) fn read(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(at(file))
}

pub(crate) fn write(file: &Path, content: impl AsRef<[u8]>) -> Result<(), String> {
    fs::write(file, content).map_err(at(file))
}

/// Creates a directory, or deletes what is in it.
pub(crate) fn empty_dir(dir: &Path) -> Result<(), String> {
    if dir.exists() {
        fs::remove_dir_all(dir).map_err(at(dir))?;
    }
    fs::create_dir_all(dir).map_err(at(dir))
}

/// The checksum of a file, in hexadecimal digits.
pub(crate) fn sha256(file: &Path) -> Result<String, String> {
    let line = output(Command::new("sha256sum").stdin(fs::File::open(file).map_err(at(file))?))?;
    Ok(line.chars().take_while(char::is_ascii_hexdigit).collect())
}

/// The cargo that runs xtask, in the workspace's directory.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let mut command = in_root(Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())));
    command.args(arguments);
    command
}

/// Makes cargo, or a program that calls it, work on this workspace.
pub(crate) fn in_root(mut command: Command) -> Command {
    command.current_dir(root());
    // Cargo has set these for xtask itself; children must find their own.
    for variable in ["CARGO_MANIFEST_DIR", "CARGO_PKG_NAME", "CARGO_PKG_VERSION", "CARGO_MANIFEST_PATH"] {
        command.env_remove(variable);
    }
    command
}

/// Cargo as the full test run uses it. It selects the whole workspace, because for `--package` cargo would build some
/// crates once more, with fewer features.
pub(crate) fn full_build(arguments: &[&str]) -> Command {
    let mut command = cargo(arguments);
    with_clippy(&mut command).args(["--workspace", "--profile", PROFILE]);
    command
}

/// Makes cargo, or a program that calls it, use the compiler of the full test run.
pub(crate) fn with_clippy(command: &mut Command) -> &mut Command {
    command
        .env("RUSTC_WORKSPACE_WRAPPER", root().join("xtask/scripts/compile.sh"))
        .env("CLIPPY_ARGS", "-Dwarnings__CLIPPY_HACKERY__")
        // The programs must be where `built` looks for them.
        .env_remove("CARGO_BUILD_TARGET")
}

/// Runs a command with its output shown. `Err` says how it failed.
pub(crate) fn run(command: &mut Command) -> Result<(), String> {
    let program = Path::new(command.get_program()).display().to_string();
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{program}: {status}")),
        Err(error) => Err(format!("{program} cannot be started: {error}")),
    }
}

/// Runs a command and returns its output. If it fails, `Err` has the last lines of its error output.
pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    const LINES: usize = 5;
    let program = Path::new(command.get_program()).display().to_string();
    let output = command.output().map_err(|error| format!("{program} cannot be started: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = stderr.lines().collect();
    Err(format!("{program}: {}\n{}", output.status, lines[lines.len().saturating_sub(LINES)..].join("\n")))
}
