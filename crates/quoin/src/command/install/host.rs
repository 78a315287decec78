//! Carries out steps on this machine, and says what they are. It does not decide which are needed.

use super::{CONFIG_DIR, StepArgs, settings};
use crate::client::{Client, Cluster};
use crate::command::wait::{Progress, wait_until};
use crate::common_args::Output;
use crate::failure::Failure;
use crate::files::{cannot, read, replace};
use crate::view::Report;
use quoin_attach::filesystem::system;
use quoin_disk::draft::{Draft, Options};
use quoin_rpc::is_unreachable;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::fchown;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Response, Status};

const INSTALL_HINT: &str =
    "install the package or the tarball first; deploy/README.md also has the steps by hand";

/// This machine, for one command at a time.
pub(super) struct Host {
    pub(super) is_dry_run: bool,
    pub(super) output: Output,
    patience: Duration,
    steps: RefCell<Vec<String>>,
    warned: RefCell<BTreeSet<String>>,
    /// The directory of the settings, locked against other commands.
    config_dir: Option<File>,
}

impl Host {
    /// For steps that change nothing on this machine.
    pub(super) fn for_cluster_only(args: &StepArgs, output: Output) -> Self {
        Self {
            is_dry_run: args.dry_run,
            output,
            patience: args.wait.0,
            steps: RefCell::default(),
            warned: RefCell::default(),
            config_dir: None,
        }
    }

    pub(super) fn open(args: &StepArgs, output: Output) -> Result<Self, Failure> {
        if !rustix::process::geteuid().is_root() {
            return Err(Failure::failed("only root can set up this machine").hint("run it with sudo"));
        }
        if !crate::systemd::is_running() {
            return Err(Failure::failed("this command needs systemd, which does not run here")
                .hint("deploy/README.md has the steps without it; `quoin dev` runs a cluster for a trial"));
        }
        output_of("systemctl", &["cat", "quoin-gateway.service"])
            .map_err(|failure| failure.hint(INSTALL_HINT))?;
        id_of_quoin("-u")?;
        let config_dir = File::open(CONFIG_DIR)
            .map_err(|error| Failure::io(format!("open {CONFIG_DIR}"), &error).hint(INSTALL_HINT))?;
        config_dir.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Failure::unavailable("another command is setting up this machine")
                .hint("wait until it has ended"),
            TryLockError::Error(error) => Failure::io(format!("lock {CONFIG_DIR}"), &error),
        })?;
        // With a stricter one, the roles could not read their files.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        Ok(Self { config_dir: Some(config_dir), ..Self::for_cluster_only(args, output) })
    }

    /// Announces a step, and returns whether to carry it out.
    #[must_use]
    pub(super) fn step(&self, text: impl Into<String>) -> bool {
        let text = text.into();
        if self.output == Output::Table && !self.is_dry_run {
            // Losing the terminal is no reason to stop halfway.
            let _ = io::stderr().write_all(format!("- {text}\n").as_bytes());
        }
        self.steps.borrow_mut().push(text);
        !self.is_dry_run
    }

    /// Prints those of the warnings that are new, and one hint for them all.
    pub(super) fn warn(&self, warnings: &[String], hint: &str) {
        let new = warnings.iter().filter(|text| self.warned.borrow_mut().insert(String::clone(text)));
        let lines: Vec<String> = new.map(|text| format!("warning: {text}\n")).collect();
        if self.output == Output::Table && !lines.is_empty() {
            let _ = writeln!(io::stderr(), "{}  hint: {hint}", lines.concat());
        }
    }

    pub(super) fn run(&self, program: &str, arguments: &[&str]) -> Result<(), Failure> {
        if self.step(format!("{program} {}", arguments.join(" "))) {
            output_of(program, arguments)?;
        }
        Ok(())
    }

    /// Writes a file, unless there is one, which the operator may have edited.
    pub(super) fn create(&self, path: &Path, text: &str) -> Result<(), Failure> {
        if !path.exists() && self.step(format!("write {}", path.display())) {
            replace(path, text)?;
        }
        Ok(())
    }

    /// Changes a setting, if the file exists and has it.
    pub(super) fn update(&self, path: &Path, key: &str, value: &toml::Value) -> Result<(), Failure> {
        let Some(former) = read(path)? else { return Ok(()) };
        let text = settings::set(&former, key, value);
        if text != former && self.step(format!("update `{key}` in {}", path.display())) {
            replace(path, &text)?;
        }
        Ok(())
    }

    /// Writes a file that only the roles can read, as part of a step that was announced.
    pub(super) fn put_secret(&self, path: &Path, bytes: &[u8]) -> Result<(), Failure> {
        assert!(!self.is_dry_run, "a dry run changes nothing");
        let user = id_of_quoin("-u")?;
        let group = id_of_quoin("-g")?;
        let write = || {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            let draft = Draft::create(path, ".quoin-", Options { may_replace: true, ..Options::PRIVATE })?;
            fchown(draft.as_file(), Some(user), Some(group))?;
            draft.as_file().write_all(bytes)?;
            draft.finish()
        };
        write().map_err(cannot("write", path))
    }

    pub(super) fn delete(&self, path: &Path) -> Result<(), Failure> {
        if path.exists() && self.step(format!("delete {}", path.display())) {
            fs::remove_file(path).map_err(cannot("delete", path))?;
        }
        Ok(())
    }

    /// Repeats an attempt until it succeeds. When the time is up, its last failure says what is missing.
    pub(super) async fn until<T>(&self, attempt: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
        let start = Instant::now();
        let mut spinner = Progress::spinner(self.output);
        wait_until(async || match attempt().await {
            Ok(value) => Ok(Some(value)),
            Err(failure) if start.elapsed() < self.patience => {
                spinner.say(failure.message);
                Ok(None)
            }
            Err(Failure { message, hint, .. }) => {
                let first = hint.map_or_else(String::new, |hint| format!("{hint}; "));
                Err(Failure::unavailable(message).hint(format!("{first}repeat this command to continue")))
            }
        })
        .await
    }

    /// Waits for the managers' answer, which may be a refusal. The request must be safe to carry out twice.
    pub(super) async fn ask<Q: Clone, T>(
        &self,
        client: &Client,
        method: impl AsyncFn(&mut Cluster, Q) -> Result<Response<T>, Status>,
        request: Q,
    ) -> Result<Result<T, Status>, Failure> {
        self.until(async || match client.ask(&method, request.clone()).await {
            Err(status) if is_unreachable(&status) => Err(status.into()),
            answer => Ok(answer),
        })
        .await
    }

    /// Ends the command with its report.
    pub(super) fn finish(self, text: &str, mut json: serde_json::Value) -> Result<(), Failure> {
        // systemctl does not sync the links that enable units.
        let synced = self.config_dir.iter().try_for_each(rustix::fs::syncfs);
        synced.map_err(|error| Failure::io("sync /etc", &error.into()))?;
        json["dry_run"] = self.is_dry_run.into();
        let steps = self.steps.take();
        let text = match self.is_dry_run {
            true if steps.is_empty() => "There is nothing to do.\n".to_owned(),
            true => format!("Nothing was changed. These would be the steps:\n- {}\n", steps.join("\n- ")),
            false => format!("\n{text}"),
        };
        json["steps"] = steps.into();
        Report::new(text, json).print(self.output)
    }
}

pub(super) fn id_of_quoin(flag: &str) -> Result<u32, Failure> {
    let id = output_of("id", &[flag, "quoin"]).ok().and_then(|text| text.trim().parse().ok());
    id.ok_or_else(|| Failure::failed("the user `quoin` does not exist").hint(INSTALL_HINT))
}

/// Runs a program, also in a dry run, and returns what it prints.
pub(crate) fn output_of(program: &str, arguments: &[&str]) -> Result<String, Failure> {
    bytes_of(program, arguments).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// Like [`output_of`], for output that is not text.
pub(super) fn bytes_of(program: &str, arguments: &[&str]) -> Result<Vec<u8>, Failure> {
    let output = system(program).args(arguments).output().map_err(cannot("run", Path::new(program)))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let reason = String::from_utf8_lossy(&output.stderr);
    Err(Failure::failed(format!(
        "`{program} {}` ended with {}: {}",
        arguments.join(" "),
        output.status,
        reason.trim()
    )))
}
