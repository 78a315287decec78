//! What tests do with any cluster, whether `quoin dev` runs its processes or the test does.

use crate::command::{Ran, quoin, run};
use crate::dev::{PATIENCE, healths};
use crate::processes::{self, Signal};
use crate::until;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The roles' settings in most tests. Clusters share the disk and the processors, so theirs write small journals when
/// they start, and do not poll.
pub(crate) const LIGHT: [(&str, &str, &str); 3] = [
    ("storage-node", "journal_file_size", "4MiB"),
    ("storage-node", "busy_poll", "0s"),
    ("gateway", "busy_poll", "0s"),
];

/// A running cluster.
pub trait Cluster {
    /// The addresses of its managers, in the form for `--manager`.
    fn managers(&self) -> String;

    /// An admin's identity, if the cluster is secure.
    fn identity(&self) -> Option<PathBuf>;

    /// A file or directory beside the cluster's own, which is removed with them.
    fn beside(&self, name: &str) -> PathBuf;

    /// The pid of a process, which must exist.
    fn pid_of(&self, process: &str) -> u32;

    /// The command `quoin …` for this cluster.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = quoin(arguments);
        command.env("QUOIN_MANAGER", self.managers());
        command.envs(self.identity().map(|file| ("QUOIN_IDENTITY", file)));
        command
    }

    /// Runs `quoin …` against this cluster.
    #[track_caller]
    fn quoin(&self, arguments: &[&str]) -> Ran {
        run(&mut self.command(arguments), PATIENCE)
    }

    /// Runs `quoin … --output json` and returns its output.
    #[track_caller]
    fn json(&self, arguments: &[&str]) -> Value {
        self.quoin(&[arguments, &["--output", "json"]].concat()).ok().json()
    }

    /// `quoin status`.
    #[track_caller]
    fn status(&self) -> Value {
        self.json(&["status"])
    }

    /// The same as [`Cluster::json`], inside [`until`].
    ///
    /// # Errors
    /// The same as those of [`Ran::answered`].
    #[track_caller]
    fn try_json(&self, arguments: &[&str]) -> Result<Value, String> {
        Ok(self.quoin(&[arguments, &["--output", "json"]].concat()).answered()?.json())
    }

    /// The same as [`Cluster::status`], inside [`until`].
    ///
    /// # Errors
    /// The same as those of [`Ran::answered`].
    #[track_caller]
    fn try_status(&self) -> Result<Value, String> {
        self.try_json(&["status"])
    }

    /// Saves a token for this role and name as `NAME.token`, as soon as the managers can make one.
    #[track_caller]
    fn token(&self, role: &str, name: &str) -> PathBuf {
        let token = until("a token", PATIENCE, || {
            let ran = self.quoin(&["token", "create", "--role", role, "--name", name]);
            if ran.code == Some(0) { Ok(ran.stdout) } else { Err(ran.stderr) }
        });
        let path = self.beside(&format!("{name}.token"));
        fs::write(&path, token).expect("a file");
        path
    }

    /// The flags with which a process that the test starts by itself becomes a member, with no more rights than its role.
    #[track_caller]
    fn member_flags(&self, role: &str, name: &str) -> Vec<String> {
        let mut flags = vec![format!("--managers={}", self.managers())];
        if self.identity().is_some() {
            let identity = self.beside(&format!("{name}.pem"));
            // Like a new pod, it has nothing from the process before it.
            let _ = fs::remove_file(&identity);
            flags.push(format!("--identity={}", identity.display()));
            flags.push(format!("--join={}", self.token(role, name).display()));
        }
        flags
    }

    /// Sends a signal to a process.
    #[track_caller]
    fn signal(&self, process: &str, signal: Signal) {
        processes::send(self.pid_of(process), signal);
    }

    /// Ends a process with this signal, and waits until it is gone.
    #[track_caller]
    fn end(&self, process: &str, signal: Signal) {
        let pid = self.pid_of(process);
        processes::send(pid, signal);
        processes::until_gone(pid, PATIENCE);
    }

    /// Lets a process crash.
    #[track_caller]
    fn kill(&self, process: &str) {
        self.end(process, Signal::KILL);
    }

    /// Waits until `quoin status` reports no problems, a volume is attached, and all copies of attached volumes are in
    /// sync. The state of other copies is unknown.
    #[track_caller]
    fn until_healthy(&self) {
        until("everything to be well", PATIENCE, || {
            let status = self.try_status()?;
            let volumes = status["volumes"].as_array().expect("volumes");
            let is_detached = |name: &str| {
                volumes.iter().any(|volume| volume["name"] == name && volume["attachment"].is_null())
            };
            let mut healths = healths(&status);
            healths.retain(|(volume, _, health)| health != "unknown" || !is_detached(volume));
            let are_in_sync = !healths.is_empty() && healths.iter().all(|(_, _, health)| health == "in_sync");
            if status["healthy"] == true && are_in_sync {
                Ok(())
            } else {
                Err(format!("{} {healths:?}", status["problems"]))
            }
        });
    }

    /// Waits until `quoin gateway list` shows this state.
    #[track_caller]
    fn until_gateway_is(&self, gateway: &str, state: &str) {
        until(&format!("{gateway} to be {state}"), PATIENCE, || {
            let list = self.try_json(&["gateway", "list"])?;
            let all = list["gateways"].as_array().expect("gateways");
            let is_so = all.iter().any(|one| one["id"] == gateway && one["state"] == state);
            if is_so { Ok(()) } else { Err(list.to_string()) }
        });
    }

    /// Waits until the managers have given up on a storage node's heartbeats. Its copies may be missed earlier.
    #[track_caller]
    fn until_unreachable(&self, node: &str) {
        until(&format!("{node} to be unreachable"), PATIENCE, || {
            let health = self.try_json(&["node", "show", node])?["health"].take();
            if health == "unreachable" { Ok(()) } else { Err(health.to_string()) }
        });
    }

    /// Waits until the status shows a storage node's copies as missing. Only then does a later "in sync" mean that the
    /// node has come back.
    #[track_caller]
    fn until_missed(&self, node: &str) {
        until(&format!("{node} to be missed"), PATIENCE, || {
            let status = self.try_status()?;
            let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
            let id = nodes.iter().find(|other| other["name"] == node).map(|node| node["id"].clone());
            let healths = healths(&status);
            let missed =
                |(_, on, health): &(String, u64, String)| id == Some((*on).into()) && health == "missing";
            if healths.iter().any(missed) { Ok(()) } else { Err(format!("{healths:?}")) }
        });
    }
}
