//! Runs other programs with a time limit, and collects their output.

use crate::clock::{now, pause};
use std::io::Read;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The exit code with which `quoin` says to try later.
pub const UNAVAILABLE: i32 = 4;

/// A program's output, and how it ended.
#[derive(Debug)]
pub struct Ran {
    /// The command, for messages.
    pub line: String,
    /// The exit code; `None` if a signal ended it.
    pub code: Option<i32>,
    /// All of its standard output.
    pub stdout: String,
    /// All of its standard error.
    pub stderr: String,
    /// How long it ran.
    pub took: Duration,
}

impl Ran {
    /// # Panics
    /// If the program did not exit with 0.
    #[track_caller]
    pub fn ok(self) -> Self {
        self.code(0)
    }

    /// The same as [`Ran::ok`], for `quoin` inside [`until`](crate::until).
    ///
    /// # Errors
    /// It has said to try later, as it does during an election, or before a mover has opened its repository.
    #[track_caller]
    pub fn answered(self) -> Result<Self, String> {
        if self.code == Some(UNAVAILABLE) { Err(self.stderr) } else { Ok(self.ok()) }
    }

    /// # Panics
    /// If the program did not exit with this code.
    #[track_caller]
    pub fn code(self, code: i32) -> Self {
        let Self { line, stdout, stderr, .. } = &self;
        assert_eq!(self.code, Some(code), "{line}\nstdout: {stdout}\nstderr: {stderr}");
        self
    }

    /// Its standard output as JSON.
    ///
    /// # Panics
    /// If it is not JSON.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout)
            .unwrap_or_else(|error| panic!("{}: {error}: {}", self.line, self.stdout))
    }
}

/// A program that runs beside the test. It is killed if it is dropped before it has ended.
pub struct Background {
    child: Child,
    line: String,
    begun: Instant,
    stdout: Option<JoinHandle<String>>,
    stderr: Option<JoinHandle<String>>,
}

impl Background {
    /// Starts it, without standard input. Its output is collected.
    ///
    /// # Panics
    /// If it cannot be started.
    #[track_caller]
    pub fn start(command: &mut Command) -> Self {
        Self::start_with_stderr(command, Stdio::piped())
    }

    /// The same as [`Background::start`], but sends standard error somewhere else.
    ///
    /// # Panics
    /// If it cannot be started.
    #[track_caller]
    pub fn start_with_stderr(command: &mut Command, stderr: impl Into<Stdio>) -> Self {
        Self::start_with(command, Stdio::null(), stderr.into())
    }

    #[track_caller]
    pub(crate) fn start_with(command: &mut Command, stdin: Stdio, stderr: Stdio) -> Self {
        let line = format!("{command:?}");
        let mut child =
            command.stdin(stdin).stdout(Stdio::piped()).stderr(stderr).spawn().unwrap_or_else(|error| {
                panic!("cannot start {line}: {error}; `cargo xtask test` installs what is needed")
            });
        let (stdout, stderr) = (child.stdout.take().map(collect), child.stderr.take().map(collect));
        Self { child, line, begun: now(), stdout, stderr }
    }

    /// Its pid.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Whether it still runs.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits until it has ended.
    ///
    /// # Panics
    /// If it does not end within this time. Then it is killed.
    #[track_caller]
    pub fn finish(mut self, within: Duration) -> Ran {
        let deadline = now() + within;
        let status = loop {
            match self.child.try_wait().expect("a child can be waited for") {
                Some(status) => break status,
                None if now() < deadline => pause(),
                None => {
                    let _ = self.child.kill();
                    let (stdout, stderr) = (text(&mut self.stdout), text(&mut self.stderr));
                    panic!("{} did not end within {within:?}\nstdout: {stdout}\nstderr: {stderr}", self.line);
                }
            }
        };
        let took = self.begun.elapsed();
        let (stdout, stderr) = (text(&mut self.stdout), text(&mut self.stderr));
        Ran { line: std::mem::take(&mut self.line), code: status.code(), stdout, stderr, took }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Nothing happens if it has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn collect(mut stream: impl Read + Send + 'static) -> JoinHandle<String> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        // After an error, the output so far has to do.
        let _ = stream.read_to_end(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

fn text(stream: &mut Option<JoinHandle<String>>) -> String {
    stream.take().and_then(|thread| thread.join().ok()).unwrap_or_default()
}

/// Runs a program to its end.
///
/// # Panics
/// If it does not end within this time.
#[track_caller]
pub fn run(command: &mut Command, within: Duration) -> Ran {
    Background::start(command).finish(within)
}

/// A command for a program and its arguments. Programs that `cargo xtask tools` has unpacked come first, because it
/// does that only if the system has no suitable ones. Directories that are only in root's path are searched, too.
pub fn program(name: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(name);
    let path = std::env::var("PATH").unwrap_or_default();
    let unpacked = target().join("quoin-tools/bin");
    command
        .env("PATH", format!("{}:{path}:/usr/local/sbin:/usr/sbin:/sbin", unpacked.display()))
        .args(arguments);
    command
}

/// A command for the `quoin` binary, without any `QUOIN_…` variables from the tests' environment.
pub fn quoin(arguments: &[&str]) -> Command {
    without_settings(binary(), arguments)
}

/// The same as [`quoin`], for the release with this commit.
///
/// # Panics
/// If it has not been built, or the caller is not in the module `upgrade`. The other tests run without the release.
pub(crate) fn released_quoin(arguments: &[&str]) -> Command {
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    assert!(test.starts_with("upgrade::"), "{test} uses a release: move it to the module `upgrade`");
    let path = target().join("released").join(crate::released::LAST).join("quoin");
    assert!(path.exists(), "{} does not exist: run `cargo xtask released`", path.display());
    without_settings(path, arguments)
}

/// The same as [`quoin`], but its standard input becomes a listening socket as systemd passes it.
pub(crate) fn activated_quoin(arguments: &[&str]) -> Command {
    let script = r#"LISTEN_PID=$$ LISTEN_FDS=1 exec "$0" "$@" 3<&0 </dev/null"#;
    let mut shell = without_settings("sh".into(), &["-c", script]);
    shell.arg(binary()).args(arguments);
    shell
}

pub(crate) fn without_settings(binary: PathBuf, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary);
    for (variable, _) in std::env::vars_os() {
        if variable.as_encoded_bytes().starts_with(b"QUOIN_") {
            command.env_remove(variable);
        }
    }
    // A cluster that is installed on this machine must be left alone.
    command.env("QUOIN_CONFIG_DIR", "/nonexistent").args(arguments);
    command
}

/// The binary under test: `QUOIN_BINARY`, or the one that was built with the same profile as this program. The full
/// test run takes the one in the packages.
///
/// # Panics
/// If it has not been built.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("QUOIN_BINARY") {
        return path.into();
    }
    let (path, command) = match cfg!(debug_assertions) {
        true if profile_dir().ends_with("full") => ("package/quoin", "cargo xtask package --debug"),
        true => ("debug/quoin", "cargo build"),
        false => ("release/quoin", "cargo build --release"),
    };
    let path = target().join(path);
    assert!(path.exists(), "{} does not exist: run `{command}`", path.display());
    path
}

/// The directory where cargo builds.
pub fn target() -> PathBuf {
    profile_dir().parent().map(PathBuf::from).unwrap_or_default()
}

/// The directory of this program's profile, found from its path. Tests are in its folder `deps`.
fn profile_dir() -> PathBuf {
    let own = std::env::current_exe().expect("a program knows its own path");
    own.ancestors().skip(1).find(|dir| !dir.ends_with("deps")).map(PathBuf::from).unwrap_or_default()
}
