//! Repeats the check in a transient copy of the role's systemd unit. What a role can read and write depends on the unit's
//! user, groups and sandbox, and only systemd can say exactly how.

use super::warn;
use crate::failure::{Failure, Kind};
use crate::systemd::{self, systemctl};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// Tells the repeated check what is [`Provided`], in JSON.
const VARIABLE: &str = "QUOIN_UNIT_PROVIDES";

/// The settings that decide what a role can reach.
const COPIED: [&str; 16] = [
    "User",
    "Group",
    "SupplementaryGroups",
    "CapabilityBoundingSet",
    "AmbientCapabilities",
    "Environment",
    "EnvironmentFile",
    "WorkingDirectory",
    "ProtectSystem",
    "ProtectHome",
    "PrivateTmp",
    "ReadWritePaths",
    "ReadOnlyPaths",
    "InaccessiblePaths",
    "BindPaths",
    "BindReadOnlyPaths",
];

/// What systemd prepares for a real start, but not for the check.
#[derive(Default, Debug, Serialize, Deserialize)]
pub(super) struct Provided {
    pub(super) unit: String,
    pub(super) is_running: bool,
    /// It creates them, and gives them to the unit's user.
    pub(super) directories: Vec<PathBuf>,
    /// The addresses and paths at which it listens for the role.
    pub(super) sockets: Vec<String>,
}

impl Provided {
    /// `None` unless this process is the repeated check.
    pub(super) fn inherited() -> Option<Self> {
        serde_json::from_str(&std::env::var(VARIABLE).ok()?).ok()
    }
}

pub(super) struct Unit {
    name: String,
    /// Its file, followed by its drop-ins.
    text: String,
}

impl Unit {
    /// The unit that starts a role with this file.
    pub(super) fn with_config(file: &Path) -> Option<Self> {
        let file = std::path::absolute(file).ok().filter(|_| systemd::is_running())?;
        let role = file.file_stem()?.to_str()?;
        let disk = role.strip_prefix("storage-node-");
        let name = match disk {
            Some(disk) => format!("quoin-storage-node@{disk}.service"),
            None => format!("quoin-{role}.service"),
        };
        let unit = Self::new(&name, disk.unwrap_or_default(), &systemctl(&["cat", &name])?);
        let is_named = unit.values("ExecStart").last()?.split([' ', '=']).any(|word| Path::new(word) == file);
        is_named.then_some(unit)
    }

    fn new(name: &str, instance: &str, text: &str) -> Self {
        Self { name: name.to_owned(), text: text.replace("\\\n", " ").replace("%i", instance) }
    }

    /// All that is assigned to a setting, in order.
    fn assignments(&self, key: &str) -> Vec<&str> {
        let all = self.text.lines().filter_map(|line| line.split_once('='));
        all.filter(|(name, _)| name.trim() == key).map(|(_, value)| value.trim()).collect()
    }

    /// The same since the last empty assignment, which resets a setting.
    fn values(&self, key: &str) -> Vec<&str> {
        self.assignments(key).rsplit(|value| value.is_empty()).next().unwrap_or_default().to_vec()
    }

    fn directories(&self) -> Vec<PathBuf> {
        let mut directories = Vec::new();
        for (key, base) in [("StateDirectory", "/var/lib"), ("RuntimeDirectory", "/run")] {
            let names = self.values(key).into_iter().flat_map(str::split_whitespace);
            directories.extend(names.map(|name| Path::new(base).join(name)));
        }
        directories
    }

    fn properties(&self) -> Vec<String> {
        let mut properties = Vec::new();
        for key in COPIED {
            properties.extend(self.assignments(key).iter().map(|value| format!("{key}={value}")));
        }
        properties.extend(self.directories().iter().map(|dir| format!("ReadWritePaths=-{}", dir.display())));
        properties
    }

    fn provided(&self) -> Provided {
        let socket = Path::new(&self.name).with_extension("socket").display().to_string();
        let listen = systemctl(&["show", "--property=Listen", "--value", &socket]).unwrap_or_default();
        Provided {
            unit: self.name.clone(),
            is_running: systemctl(&["is-active", &self.name]).is_some(),
            directories: self.directories(),
            sockets: listen
                .lines()
                .filter_map(|line| line.strip_suffix(" (Stream)"))
                .map(str::to_owned)
                .collect(),
        }
    }

    /// Returns what the check has printed, or `None` after a warning that it cannot run in this way.
    pub(super) fn repeat_check(&self, file: &Path) -> Result<Option<String>, Failure> {
        self.check_mounts()?;
        let output = match self.run(file) {
            Ok(output) => output,
            Err(error) => {
                warn(format_args!(
                    "checking with your permissions instead of those of {}: {error}",
                    self.name
                ));
                return Ok(None);
            }
        };
        let user = self.values("User").pop().unwrap_or("root");
        eprintln!("checking as the user {user}, in the sandbox of {}", self.name);
        let said = String::from_utf8_lossy(&output.stderr);
        let prefix = Failure::bad_usage("").to_text().replace('\n', "");
        let (warnings, error) = said.split_once(prefix.as_str()).unwrap_or((&*said, "the check has failed"));
        eprint!("{warnings}");
        match output.status.success() {
            true => Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned())),
            false => Err(Failure::bad_usage(error)),
        }
    }

    fn check_mounts(&self) -> Result<(), Failure> {
        for path in self.values("AssertPathIsMountPoint") {
            if Command::new("mountpoint").args(["-q", path]).status().is_ok_and(|status| !status.success()) {
                return Err(Failure::bad_usage(format!("nothing is mounted at {path}"))
                    .hint(format!("mount the disk there: {} does not start without it", self.name)));
            }
        }
        Ok(())
    }

    /// Runs this process's command line again. Fails unless that comes to a verdict.
    fn run(&self, file: &Path) -> io::Result<Output> {
        if !rustix::process::geteuid().is_root() {
            return Err(io::Error::other("you are not root"));
        }
        if self.text.lines().any(|line| line.starts_with("LoadCredential")) {
            return Err(io::Error::other("no other unit can read its credentials"));
        }
        let output = Command::new("systemd-run")
            .args(["--quiet", "--pipe", "--wait", "--collect"])
            .args(self.properties().iter().map(|property| format!("--property={property}")))
            .arg(format!("--setenv={VARIABLE}={}", serde_json::to_string(&self.provided())?))
            .arg(std::env::current_exe()?)
            .args(arguments(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned())))
            .arg("--config")
            .arg(std::path::absolute(file)?)
            .output()?;
        if output.status.success() || output.status.code() == Some(Kind::BadUsage.code().into()) {
            return Ok(output);
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!("systemd-run has failed ({}) {}", output.status, said.trim())))
    }
}

/// Leaves out `--config`, whose path may be relative, and keeps systemd from expanding variables.
fn arguments(mut words: impl Iterator<Item = String>) -> Vec<String> {
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        if word == "--config" {
            words.next();
        } else if !word.starts_with("--config=") {
            kept.push(word.replace('$', "$$"));
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_has_the_sandbox_and_the_drop_ins_but_creates_no_directory() {
        let shipped = include_str!("../../../../deploy/systemd/quoin-storage-node@.service");
        let drop_in = "AssertPathIsMountPoint=\nReadWritePaths = /a\\\n/%i\n#User=nobody\n";
        assert_eq!(Unit::new("", "sdb", shipped).values("AssertPathIsMountPoint"), ["/var/lib/quoin/sdb"]);
        let unit = Unit::new("", "sdb", &format!("{shipped}{drop_in}"));
        assert!(unit.values("AssertPathIsMountPoint").is_empty());
        assert_eq!(
            unit.properties().join("; "),
            "User=quoin; Group=quoin; CapabilityBoundingSet=CAP_SYS_RESOURCE; AmbientCapabilities=CAP_SYS_RESOURCE; \
             ProtectSystem=strict; ProtectHome=yes; PrivateTmp=yes; \
             ReadWritePaths=/a /sdb; ReadWritePaths=-/var/lib/quoin/sdb; ReadWritePaths=-/run/quoin/local"
        );
    }

    #[test]
    fn flags_reach_the_copy_as_they_were_written() {
        let words = "mover --config a --join ${HOME} --config=b".split(' ').map(str::to_owned);
        assert_eq!(arguments(words), ["mover", "--join", "$${HOME}"]);
    }
}
