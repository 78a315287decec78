//! The packaged units: their files and directories, and how they are started and stopped.

use super::host::{Host, output_of};
use super::{CONFIG_DIR, STATE_DIR, settings};
use crate::command::dev::probe;
use crate::failure::Failure;
use crate::files;
use crate::options::membership::IDENTITY_FILE;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// A role that has ended so often while the command waited is not about to work.
const RESTARTS_MAX: u64 = 5;

/// In the order in which they stop.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Service {
    Mover,
    Gateway,
    /// With the name of its disk.
    Node(String),
    Manager,
}

impl Service {
    /// Those that have a file.
    pub(super) fn configured() -> Result<Vec<Self>, Failure> {
        let of_file = |path: &PathBuf| match path.file_name()?.to_str()?.strip_suffix(".toml")? {
            "mover" => Some(Self::Mover),
            "gateway" => Some(Self::Gateway),
            "cluster-manager" => Some(Self::Manager),
            other => other.strip_prefix("storage-node-").map(|disk| Self::Node(disk.to_owned())),
        };
        let mut services: Vec<Self> =
            files::entries(Path::new(CONFIG_DIR))?.iter().filter_map(of_file).collect();
        services.sort();
        Ok(services)
    }

    /// The same, each with the text of its file.
    pub(super) fn texts() -> Result<Vec<(Self, String)>, Failure> {
        let with_text =
            |service: Self| files::read(&service.file()).map(|text| (service, text.unwrap_or_default()));
        Self::configured()?.into_iter().map(with_text).collect()
    }

    pub(super) fn is_active(&self) -> bool {
        output_of("systemctl", &["is-active", &self.unit()]).is_ok()
    }

    /// The command that runs it.
    pub(super) fn role(&self) -> &'static str {
        match self {
            Self::Mover => "mover",
            Self::Gateway => "gateway",
            Self::Node(_) => "storage-node",
            Self::Manager => "cluster-manager",
        }
    }

    pub(super) fn unit(&self) -> String {
        match self {
            Self::Node(disk) => format!("quoin-storage-node@{disk}.service"),
            _ => format!("quoin-{}.service", self.role()),
        }
    }

    pub(super) fn file(&self) -> PathBuf {
        Path::new(CONFIG_DIR).join(match self {
            Self::Node(disk) => format!("storage-node-{disk}.toml"),
            _ => format!("{}.toml", self.role()),
        })
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        Path::new(STATE_DIR).join(if let Self::Node(disk) = self { disk.as_str() } else { self.role() })
    }

    pub(super) fn identity(&self) -> PathBuf {
        self.data_dir().join(IDENTITY_FILE)
    }

    /// A setting in its file, as it would be written in a flag.
    pub(super) fn setting(&self, key: &str) -> Result<Option<String>, Failure> {
        Ok(files::read(&self.file())?.and_then(|text| settings::get(&text, key)))
    }

    /// Writes its file, unless there is one.
    pub(super) fn configure(&self, host: &Host, text: &str) -> Result<(), Failure> {
        host.create(&self.file(), text)
    }

    pub(super) fn enable(&self, host: &Host) -> Result<(), Failure> {
        self.systemctl(host, "enable")
    }

    pub(super) fn disable(&self, host: &Host) -> Result<(), Failure> {
        self.systemctl(host, "disable")
    }

    fn systemctl(&self, host: &Host, verb: &str) -> Result<(), Failure> {
        let unit = self.unit();
        let mut arguments = vec![verb, "--now", unit.as_str()];
        arguments.extend((*self == Self::Gateway).then_some("quoin-gateway.socket"));
        host.run("systemctl", &arguments)
    }

    /// Starts it, now and at every boot, and waits until it works.
    pub(super) async fn start(&self, host: &Host) -> Result<(), Failure> {
        self.enable(host)?;
        self.wait(host, "/readyz").await
    }

    /// Waits until this page of its admin port says yes.
    pub(super) async fn wait(&self, host: &Host, page: &str) -> Result<(), Failure> {
        if host.is_dry_run {
            return Ok(());
        }
        let unit = self.unit();
        let hint = format!("`journalctl -u {unit}` has its log");
        let address: Option<SocketAddr> = self.setting("admin_listen")?.and_then(|text| text.parse().ok());
        let address = address.ok_or_else(|| {
            Failure::failed(format!("cannot read `admin_listen` in {}", self.file().display())).hint(&hint)
        })?;
        let property = |name| output_of("systemctl", &["show", "--value", "--property", name, &unit]);
        let restarts = || property("NRestarts").map(|text| text.trim().parse::<u64>().unwrap_or(0));
        let restarts_max = restarts()? + RESTARTS_MAX;
        let works = host.until(async || match probe::http(address, page).await {
            Ok(()) => Ok(true),
            Err(_) if property("ActiveState")?.trim() == "failed" || restarts()? >= restarts_max => Ok(false),
            Err(reason) => Err(Failure::unavailable(format!("{unit} is not ready: {reason}")).hint(&hint)),
        });
        if works.await? {
            return Ok(());
        }
        let log =
            output_of("journalctl", &["--unit", &unit, "--lines=10", "--output=cat"]).unwrap_or_default();
        Err(Failure::failed(format!("{unit} does not start:\n{log}"))
            .hint("fix that, and repeat this command"))
    }
}
