//! Secure clusters: docs/setup/security.md.

mod closing;
mod disasters;
mod frames;
mod joining;
mod methods;
mod new_ca;
mod returning;
mod visitors;
mod work;

use crate::PATIENCE;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Ran, Roles, until};
use quoin_identity::{Authority, Credentials, Key, Trust};
use quoin_rpc::Managers;
use quoin_types::identity::Principal;
use std::path::Path;

pub(crate) const MANAGERS: [&str; 3] = ["manager-1", "manager-2", "manager-3"];
pub(crate) const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];

/// An admin's client for the managers of a secure cluster. It needs a runtime.
pub(crate) fn managers(cluster: &impl Cluster) -> Managers {
    let managers =
        Managers::new(&cluster.managers().split(',').map(str::to_owned).collect::<Vec<_>>()).unwrap();
    let authority = Authority::load(&cluster.identity().unwrap()).unwrap();
    let trust = Trust::of([authority.to_message().certificate]).unwrap();
    let credentials =
        Credentials::self_signed(Key::generate().unwrap(), Principal::owner_of_ca(), &[authority]);
    managers.security().set((Some(credentials.unwrap()), trust));
    managers
}

pub(crate) fn quoted(path: &Path) -> String {
    format!("\"{}\"", path.display())
}

/// Runs a command whose words are separated by spaces.
pub(crate) fn command(roles: &Roles, line: &str) -> Ran {
    roles.quoin(&line.split(' ').collect::<Vec<_>>())
}

pub(crate) fn command_as(roles: &Roles, identity: &Path, line: &str) -> Ran {
    command(roles, &format!("{line} --identity {}", identity.display()))
}

pub(crate) fn until_it_succeeds(roles: &Roles, line: &str) -> Ran {
    until(line, PATIENCE, || {
        let ran = command(roles, line);
        if ran.code == Some(0) { Ok(ran) } else { Err(ran.stderr) }
    })
}

#[track_caller]
pub(crate) fn assert_refused(ran: Ran, cause: &str) {
    let stderr = ran.code(1).stderr;
    assert!(stderr.contains(cause) && !stderr.contains("could answer"), "{stderr}");
}

pub(crate) fn until_logged(roles: &Roles, process: &str, text: &str) {
    until(&format!("{process} to log {text}"), PATIENCE, || {
        if roles.log(process).contains(text) { Ok(()) } else { Err("it has not".to_owned()) }
    });
}

pub(crate) fn restart(roles: &mut Roles, role: &str, name: &str) {
    roles.end(name, Signal::TERM);
    roles.start_again(role, name);
    roles.until_ready();
}

/// Restarts the managers one at a time, with these CAs.
pub(crate) fn give_cas(roles: &mut Roles, files: &[&Path]) {
    let list = files.iter().map(|file| quoted(file)).collect::<Vec<_>>().join(", ");
    for manager in MANAGERS {
        roles.set(manager, "ca", &format!("[{list}]"));
        restart(roles, "cluster-manager", manager);
    }
}
