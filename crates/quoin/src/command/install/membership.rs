//! How this machine and its roles get their identities, and call the managers with them.
//!
//! Only this machine's own files count. A login, a variable or a dev cluster could lead to another cluster.

use super::CONFIG_DIR;
use super::firewalld;
use super::host::Host;
use super::record::Record;
use super::service::Service;
use crate::client::{Client, Cluster, given_addresses};
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::files::cannot;
use crate::{identity, installed};
use quoin_api::v1::{AdmitRoleRequest, GetMachineRequest, JoinRequest, MachineRoles};
use quoin_identity::{IdentityFile, Token};
use quoin_rpc::membership::Invitation;
use quoin_types::identity::{Principal, Role};
use std::path::{Path, PathBuf};
use tonic::Status;

/// Keeps the key from before the token is used until the gateway has it, so that asking again costs no second use.
pub(super) const PENDING_KEY: &str = "/etc/quoin/joining.pem";

/// A client with the rights of this machine.
pub(super) fn as_machine(host: &Host) -> Result<Client, Failure> {
    client(host, &managers()?, &[Service::Gateway.identity()])
}

/// A client with the rights of an admin, on a manager's machine.
pub(super) fn as_admin(host: &Host) -> Result<Client, Failure> {
    client(host, &managers()?, &authorities()?)
}

pub(super) fn client(host: &Host, managers: &[String], files: &[PathBuf]) -> Result<Client, Failure> {
    let identity = identity::load(files)?.ok_or_else(not_joined)?;
    let client = Client::with(managers, Some(identity), host.output)?;
    client.insist_on_tls()?;
    Ok(client)
}

pub(super) fn not_joined() -> Failure {
    Failure::failed("this machine has not finished `quoin init` or `quoin join`")
        .hint("run one of them first; for a machine that was set up by hand, deploy/README.md has the steps")
}

/// Whoever names other managers expects the command to act on their cluster.
pub(super) fn check_same_cluster(args: &ClientArgs) -> Result<(), Failure> {
    let Some(given) = args.manager.as_deref().filter(|text| !text.is_empty()) else { return Ok(()) };
    let own = managers()?;
    if installed::have_one_in_common(&given_addresses(given)?, &own) {
        return Ok(());
    }
    let message =
        format!("`--manager` (or QUOIN_MANAGER) names none of this machine's managers ({})", own.join(", "));
    Err(Failure::bad_usage(message)
        .hint("leave it out: this command acts on this machine and its own cluster"))
}

/// Until a role has its file, only the identity names the managers.
pub(super) fn managers() -> Result<Vec<String>, Failure> {
    if Service::configured()?.is_empty() {
        return Ok(own_identity()?.ok_or_else(not_joined)?.notes.managers);
    }
    installed::managers(Path::new(CONFIG_DIR))
}

/// The files of the CAs that this machine's manager has.
pub(super) fn authorities() -> Result<Vec<PathBuf>, Failure> {
    let list = Service::Manager.setting("ca")?.unwrap_or_default();
    Ok(list.split(',').map(str::trim).filter(|file| !file.is_empty()).map(PathBuf::from).collect())
}

pub(super) fn own_identity() -> Result<Option<IdentityFile>, Failure> {
    Ok(load(&Service::Gateway.identity())?.filter(|file| file.certificate.is_some()))
}

fn load(path: &Path) -> Result<Option<IdentityFile>, Failure> {
    match IdentityFile::load(path) {
        Err(error) if error.is_missing() => Ok(None),
        loaded => Ok(Some(loaded?)),
    }
}

/// What the managers know about a machine, or their refusal.
pub(super) async fn describe(
    host: &Host,
    client: &Client,
    name: &str,
) -> Result<Result<MachineRoles, Status>, Failure> {
    host.ask(client, Cluster::get_machine, GetMachineRequest { name: name.to_owned() }).await
}

/// Adds to the hint when no manager has answered.
pub(super) fn may_have_moved(mut failure: Failure) -> Failure {
    let hint = failure.hint.take().unwrap_or_default();
    failure
        .hint(format!("{hint}; if the managers have new addresses, give them to `quoin join --managers-at`"))
}

/// What the managers make of this machine's identity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    /// It has none, or one that they refuse.
    Outside,
    /// They accept its gateway but do not know the machine, as after a rebuild.
    Unrecorded,
    Joined,
}

pub(super) async fn standing(host: &Host, record: &Record) -> Result<Standing, Failure> {
    if own_identity()?.is_none() {
        return Ok(Standing::Outside);
    }
    match describe(host, &as_machine(host)?, &record.name).await.map_err(may_have_moved)? {
        Ok(_) => Ok(Standing::Joined),
        Err(status) => match status.code() {
            tonic::Code::Unauthenticated => Ok(Standing::Outside),
            tonic::Code::NotFound | tonic::Code::PermissionDenied => Ok(Standing::Unrecorded),
            _ => Err(status.into()),
        },
    }
}

/// Uses a token, as part of a step that was announced. A key that was refused may be stolen, so it is not used again.
pub(super) async fn enroll(
    host: &Host,
    record: &Record,
    token: Token,
    standing: Standing,
    may_manage: bool,
) -> Result<(), Failure> {
    let invitation = Invitation::of(token).map_err(|error| Failure::bad_usage(error.to_string()))?;
    let managers = invitation.managers.clone();
    let mut held = own_identity()?;
    if standing == Standing::Outside {
        let refused = held.map(|file| file.key.public().to_vec());
        held = load(Path::new(PENDING_KEY))?.filter(|file| Some(file.key.public()) != refused.as_deref());
    }
    let own = held.map_or_else(IdentityFile::generate, Ok)?;
    if standing != Standing::Joined {
        own.save(Path::new(PENDING_KEY))?;
    }
    let who = JoinRequest {
        role: Role::Gateway.to_string(),
        name: record.name.clone(),
        as_machine: true,
        as_witness: record.is_witness,
        manager_address: if may_manage { record.manager_address() } else { String::new() },
        ..Default::default()
    };
    let mut file =
        invitation.join(&managers, own.key, who).await.map_err(|error| match error.is_unanswered {
            true => Failure::from(error).hint(format!(
                "see that this machine can reach {}, and try again; if firewalld runs there, it needs `{}`",
                managers.join(", "),
                firewalld::ENABLE
            )),
            false => Failure::from(error),
        })?;
    file.notes.managers = managers;
    // Until now, another name or address could still be chosen.
    record.save(host)?;
    if standing != Standing::Joined {
        host.put_secret(&Service::Gateway.identity(), file.to_text().as_bytes())?;
    }
    Ok(())
}

/// Makes a gateway that runs with a former key use the new one.
pub(super) fn settle_key(host: &Host) -> Result<(), Failure> {
    let path = Path::new(PENDING_KEY);
    if host.is_dry_run || !path.exists() {
        return Ok(());
    }
    if Service::Gateway.is_active() {
        host.run("systemctl", &["restart", &Service::Gateway.unit()])?;
    }
    std::fs::remove_file(path).map_err(cannot("delete", path))
}

/// Gets a storage node or mover its identity, unless it has one.
pub(super) async fn admit(
    host: &Host,
    record: &Record,
    service: &Service,
    principal: &Principal,
) -> Result<(), Failure> {
    let path = service.identity();
    let has_one = load(&path)?.is_some_and(|file| file.certificate.is_some());
    // A dry run has not mounted the disk.
    let unless = if host.is_dry_run { ", unless it has one" } else { "" };
    if has_one || !host.step(format!("get a certificate for {principal}{unless}")) {
        return Ok(());
    }
    let mut file = IdentityFile::generate()?;
    let request = AdmitRoleRequest {
        machine: record.name.clone(),
        principal: principal.to_string(),
        public_key: file.key.public().to_vec(),
    };
    let issued = host.ask(&as_machine(host)?, Cluster::admit_role, request).await??;
    file.certificate = Some(issued.certificate);
    file.notes.trust = issued.trust;
    host.put_secret(&path, file.to_text().as_bytes())
}
