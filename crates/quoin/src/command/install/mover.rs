//! Starts this machine's mover, and finds out what it can do with its repositories.

use super::host::Host;
use super::membership;
use super::record::Record;
use super::service::Service;
use super::settings::{self, Managers};
use crate::client::Cluster;
use crate::failure::Failure;
use crate::files;
use crate::view::words::repository_trouble;
use quoin_api::v1::{ClusterStatus, GetStatusRequest, MoverStatus};
use quoin_backup_shell::Settings;
use quoin_types::identity::{Principal, Role};
use std::collections::BTreeMap;

/// For each repository that the mover cannot write to, a sentence that says why.
pub(super) type Troubles = BTreeMap<String, String>;

/// What `--mover` does. Returns a line for the report.
pub(super) async fn set_up(host: &Host, record: &Record, managers: &Managers) -> Result<String, Failure> {
    prepare(host, record, managers).await?;
    let file = Service::Mover.file();
    if !files::read(&file)?.is_some_and(|text| text.contains("[repositories")) {
        return Ok(format!(
            "Its mover needs a repository: run `quoin backup setup URL`, or add one to {} and run `quoin join --mover`.\n",
            file.display()
        ));
    }
    let troubles = Vec::from_iter(start(host, record).await?.into_values());
    host.warn(
        &troubles,
        "`quoin backup setup URL` gives the mover access to a directory, and tries a bucket's permissions",
    );
    Ok(match troubles.as_slice() {
        [] => "Its mover is running, and has written a test object to each repository.\n".to_owned(),
        _ => format!("Its mover is running, but {}.\n", troubles.join(", and ")),
    })
}

/// Gives it an identity and a file.
pub(super) async fn prepare(host: &Host, record: &Record, managers: &Managers) -> Result<(), Failure> {
    membership::admit(host, record, &Service::Mover, &Principal::new(Role::Mover, &record.name)).await?;
    Service::Mover.configure(host, &settings::mover(record, managers))
}

/// Starts it, and waits until it has tried each repository in its file.
pub(super) async fn start(host: &Host, record: &Record) -> Result<Troubles, Failure> {
    let (service, file) = (Service::Mover, Service::Mover.file());
    // A mover also starts if it cannot read a repository's key.
    host.run("/usr/bin/quoin", &["mover", "--config", &file.to_string_lossy(), "--check-config"])?;
    if host.is_dry_run {
        return service.enable(host).map(|()| Troubles::new());
    }
    let (all, name) =
        (Settings::load(&file)?, service.setting("name")?.unwrap_or_else(|| record.name.clone()));
    let verdict = async || {
        let status = status(host).await?;
        Ok::<_, Failure>(
            status
                .movers
                .iter()
                .find(|mover| mover.online && mover.name == name)
                .and_then(|own| troubles(own, &all)),
        )
    };
    // One that runs has read neither its new file nor its new rights.
    if service.is_active() && verdict().await?.is_none_or(|troubles| !troubles.is_empty()) {
        host.run("systemctl", &["restart", &service.unit()])?;
    }
    service.enable(host)?;
    service.wait(host, "/healthz").await?;
    let undecided = || {
        Failure::unavailable("the mover has not tried its repositories yet")
            .hint("`journalctl -u quoin-mover` has its log")
    };
    host.until(async || verdict().await?.ok_or_else(undecided)).await
}

pub(super) async fn status(host: &Host) -> Result<ClusterStatus, Failure> {
    Ok(host
        .ask(&membership::as_machine(host)?, Cluster::get_status, GetStatusRequest { brief: true })
        .await??)
}

/// `None` until the mover has tried them all.
fn troubles(mover: &MoverStatus, all: &BTreeMap<String, Settings>) -> Option<Troubles> {
    let mut troubles = Troubles::new();
    for (name, Settings { url, .. }) in all {
        let tried = mover.repositories.iter().find(|one| one.name == *name)?;
        let verb = if tried.id.is_empty() { "open" } else { "write to" };
        match repository_trouble(tried) {
            Some(why) => drop(
                troubles.insert(name.clone(), format!("it cannot {verb} repository {name} at {url}: {why}")),
            ),
            None if tried.write_trial.is_none() => return None,
            None => {}
        }
    }
    Some(troubles)
}

/// A line for each thing that only this machine does for backups and alerts.
pub(super) fn what_ends_with(machine: &str, status: &ClusterStatus) -> String {
    let mut lines = String::new();
    for name in status.repositories.iter().map(|repository| &repository.name) {
        let has_it = |mover: &&MoverStatus| mover.repositories.iter().any(|one| one.name == *name);
        let (own, others): (Vec<_>, Vec<_>) =
            status.movers.iter().filter(has_it).partition(|mover| mover.name == machine);
        if !own.is_empty() && others.iter().all(|mover| !mover.online) {
            lines += &format!(
                "No other mover has repository {name}, so no backup can be made or restored there until you run `quoin backup \
                 setup` on another machine. That needs the repository's key.\n"
            );
        }
    }
    if status.alert_senders == [machine] {
        lines += "No other machine can send alerts.\n";
    }
    lines
}
