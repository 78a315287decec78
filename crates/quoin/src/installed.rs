//! What commands learn from the configuration files of the roles on this machine: where the managers, the gateway, the
//! identities and the keys are.

use crate::failure::Failure;
use crate::options::manager::PeerAddress;
use crate::options::membership::IDENTITY_FILE;
use crate::options::mover::MoverSettings;
use crate::options::setting::Text;
use crate::options::value::{HostPort, List, TlsMode, Value};
use crate::options::{Settings as _, file};
use quoin_gateway_shell::ListenAddress;
use quoin_keys::KeyStore;
use quoin_rpc::known_file;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

/// The notes of `quoin init` or `quoin join`.
pub(crate) const MACHINE_FILE: &str = "machine.toml";

/// Where the shipped units expect their files.
pub(crate) const DIR: &str = "/etc/quoin";

/// The directory of the files that the shipped units name.
pub(crate) fn dir() -> PathBuf {
    let given = std::env::var_os("QUOIN_CONFIG_DIR").filter(|dir| !dir.is_empty());
    given.map_or_else(|| DIR.into(), PathBuf::from)
}

/// The options that matter here. A mistake in another one must not keep a command from working.
#[derive(Deserialize)]
struct Known {
    name: Option<Text>,
    machine: Option<Text>,
    managers: Option<Text>,
    peers: Option<Text>,
    listen: Option<Text>,
    tls: Option<Text>,
    nbd_access_file: Option<Text>,
    keys_dir: Option<Text>,
    key_command: Option<Text>,
    ca: Option<Text>,
    identity: Option<Text>,
    data_dir: Option<Text>,
}

/// The managers that one file names.
struct Named {
    path: PathBuf,
    addresses: Vec<String>,
}

/// The managers that the files in `dir` name, each once.
pub(crate) fn managers(dir: &Path) -> Result<Vec<String>, Failure> {
    let (mut files, mut problems) = (Vec::new(), Vec::new());
    match role_files(dir) {
        Ok(paths) => paths.into_iter().for_each(|path| match managers_in(&path) {
            Ok(addresses) if addresses.is_empty() => {}
            Ok(addresses) => files.push(Named { path, addresses }),
            Err(reason) => problems.push(reason),
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => problems.push(format!("cannot read {}: {error}", dir.display())),
    }
    // People copy all examples, and edit those that they need.
    let is_example = |file: &Named| file.addresses.iter().all(|address| address.contains(".example.net:"));
    if !files.iter().all(is_example) {
        files.retain(|file| !is_example(file));
    }
    let Some((first, others)) = files.split_first() else {
        let why = problems.first().map_or_else(String::new, |problem| format!(": {problem}"));
        return Err(Failure::unavailable(format!("no cluster manager is known{why}")).hint(format!(
            "give --manager HOST:PORT, or set QUOIN_MANAGER, or run this where a role's file in {} can be read, or in \
             the directory where `quoin dev` was started; on a new machine, begin with `quoin init` or `quoin join`",
            dir.display()
        )));
    };
    let mut addresses = first.addresses.clone();
    for other in others {
        // A command that deletes must not go to whichever cluster answers first.
        if !have_one_in_common(&addresses, &other.addresses) {
            let (first, other) = (first.path.display(), other.path.display());
            return Err(Failure::bad_usage(format!("{first} and {other} name different managers"))
                .hint("choose with --manager HOST:PORT or QUOIN_MANAGER"));
        }
        let new: Vec<_> = other.addresses.iter().filter(|new| !addresses.contains(new)).cloned().collect();
        addresses.extend(new);
    }
    for member in learned(dir, &addresses).unwrap_or_default() {
        if !addresses.contains(&member) {
            addresses.push(member);
        }
    }
    Ok(addresses)
}

/// The managers that the gateway has heard of, on a machine whose files were written before later managers joined.
pub(crate) fn learned(dir: &Path, configured: &[String]) -> Option<Vec<String>> {
    if !dir.join(MACHINE_FILE).exists() {
        return None;
    }
    let gateway: Known = file::read(&dir.join("gateway.toml")).ok()?;
    let known = known_file::peek(Path::new(&gateway.data_dir?.0))?;
    let is_same_cluster =
        known.configured.iter().chain(&known.members).any(|address| configured.contains(address));
    is_same_cluster.then_some(known.members)
}

/// Whether `dir` has the file of any role, even a broken one.
pub(crate) fn has_roles(dir: &Path) -> bool {
    role_files(dir).is_ok_and(|files| !files.is_empty())
}

fn role_files(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let is_role = |name: &str| {
        let roles = ["cluster-manager", "gateway", "mover", "storage-node"];
        name.ends_with(".toml") && roles.iter().any(|role| name.starts_with(role))
    };
    let entries = std::fs::read_dir(dir)?.flatten();
    let files = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_role));
    Ok(files.map(|entry| entry.path()).collect::<BTreeSet<_>>().into_iter().collect())
}

fn managers_in(path: &Path) -> Result<Vec<String>, String> {
    std::fs::File::open(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let known: Known =
        file::read_except(path, MoverSettings::OTHER_TABLE).map_err(|failure| failure.message)?;
    let addresses = match (known.managers, known.peers) {
        (Some(Text(text)), _) => {
            List::<HostPort>::read(&text).map(|list| list.0.into_iter().map(|one| one.0).collect())
        }
        (None, Some(Text(text))) => List::<PeerAddress>::read(&text)
            .map(|list| list.0.into_iter().map(|peer| peer.0.address).collect()),
        (None, None) => Ok(Vec::new()),
    };
    addresses.map_err(|reason| format!("in {}: {reason}", path.display()))
}

/// Names are looked up only if the lists differ as they are written.
pub(crate) fn have_one_in_common(one: &[String], other: &[String]) -> bool {
    let resolved = |list: &[String]| -> BTreeSet<SocketAddr> {
        list.iter().filter_map(|address| address.to_socket_addrs().ok()).flatten().collect()
    };
    one.iter().any(|address| other.contains(address)) || !resolved(one).is_disjoint(&resolved(other))
}

/// The identities of the roles in `dir` that work with these managers: a manager's CAs first, then the members' files.
pub(crate) fn identities(dir: &Path, managers: &[String]) -> impl Iterator<Item = Vec<PathBuf>> {
    role_files(dir).unwrap_or_default().into_iter().filter_map(|path| {
        let known: Known = file::read_except(&path, MoverSettings::OTHER_TABLE).ok()?;
        let files = match (known.ca, known.identity) {
            (Some(Text(files)), _) => List::read(&files).ok()?.0,
            (None, Some(Text(file))) => vec![file.into()],
            (None, None) => vec![Path::new(&known.data_dir?.0).join(IDENTITY_FILE)],
        };
        (files[0].exists() && have_one_in_common(&managers_in(&path).ok()?, managers)).then_some(files)
    })
}

/// The name of the gateway of `dir`, if its file can be read and has one.
pub(crate) fn gateway_name(dir: &Path) -> Option<String> {
    Some(file::read::<Known>(&dir.join("gateway.toml")).ok()?.name?.0)
}

/// What the roles of `dir` call their machine, if they have that setting.
pub(crate) fn machine_names(dir: &Path) -> BTreeSet<String> {
    let name =
        |path: PathBuf| Some(file::read_except::<Known>(&path, MoverSettings::OTHER_TABLE).ok()?.machine?.0);
    role_files(dir).unwrap_or_default().into_iter().filter_map(name).collect()
}

/// Where the gateway of `dir` finds keys; nowhere if its file cannot be read.
pub(crate) fn keys(dir: &Path) -> KeyStore {
    let Ok(known) = file::read::<Known>(&dir.join("gateway.toml")) else { return KeyStore::default() };
    let path = |given: Option<Text>| given.map(|Text(text)| text.into());
    KeyStore { dir: path(known.keys_dir), command: path(known.key_command) }
}

/// Where the gateway of `dir` serves NBD without TLS, if its file can be read and says so. TCP comes first, unless
/// there are access rules: they can tell users apart only on a Unix socket, so they seldom admit the loopback address.
pub(crate) fn gateway(dir: &Path) -> Option<String> {
    let known: Known = file::read(&dir.join("gateway.toml")).ok()?;
    let List(listen) = List::<ListenAddress>::read(&known.listen?.0).ok()?;
    let needs_tls = known.tls.is_some_and(|Text(text)| TlsMode::read(&text) == Ok(TlsMode::Required));
    let tcp = listen.iter().filter(|_| !needs_tls).filter_map(|address| match address {
        ListenAddress::Tcp(SocketAddr::V4(any)) if any.ip().is_unspecified() => {
            Some((Ipv4Addr::LOCALHOST, any.port()).into())
        }
        ListenAddress::Tcp(SocketAddr::V6(any)) if any.ip().is_unspecified() => {
            Some((Ipv6Addr::LOCALHOST, any.port()).into())
        }
        ListenAddress::Tcp(address) => Some(*address),
        ListenAddress::Unix(_) | ListenAddress::Iscsi(_) => None,
    });
    let unix =
        || listen.iter().find(|address| matches!(address, ListenAddress::Unix(_))).map(ToString::to_string);
    if known.nbd_access_file.is_some()
        && let Some(socket) = unix()
    {
        return Some(socket);
    }
    tcp.min_by_key(|address: &SocketAddr| !address.ip().is_loopback())
        .map(|address| address.to_string())
        .or_else(unix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Kind;

    fn with_files(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| std::fs::write(dir.path().join(name), text).unwrap());
        dir
    }

    fn found(files: &[(&str, &str)]) -> Result<Vec<String>, Failure> {
        managers(with_files(files).path())
    }

    #[test]
    fn the_file_of_any_role_names_the_managers() {
        let manager = ("cluster-manager.toml", "id = 1\npeers = ['1=a:1', '2=b:1']");
        let node = ("storage-node-sdb.toml", "managers = 'b:1,c:1'\ncapacity = 'much'\nfrom_the_future = 1");
        let example = ("gateway.toml", include_str!("../../../deploy/config/gateway.toml"));
        let leftovers = [("gateway.toml.old", "managers = 'x:1'"), ("storage-node-sdc.toml", "managers = [")];
        assert_eq!(found(&[manager]).unwrap(), ["a:1", "b:1"]);
        assert_eq!(found(&[node]).unwrap(), ["b:1", "c:1"]);
        assert_eq!(found(&[example]).unwrap().len(), 3);
        assert_eq!(
            found(&[("mover.toml", "managers = 'd:1'\n[repositories.a]\nurl = 'x'")]).unwrap(),
            ["d:1"]
        );
        assert_eq!(
            found(&[node, example, manager, leftovers[0], leftovers[1]]).unwrap(),
            ["a:1", "b:1", "c:1"]
        );
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named_if_there_is_no_other() {
        assert_eq!(managers(Path::new("/nowhere")).unwrap_err().message, "no cluster manager is known");
        for text in ["managers = [", "managers = 'a'"] {
            let failure = found(&[("gateway.toml", text)]).unwrap_err();
            assert!(
                failure.kind == Kind::Unavailable && failure.message.contains("gateway.toml"),
                "{failure:?}"
            );
        }
    }

    #[test]
    fn one_of_two_clusters_is_never_guessed() {
        let gateway = ("gateway.toml", "managers = '127.0.0.1:1'");
        let failure = found(&[gateway, ("storage-node-a.toml", "managers = '127.0.0.1:2'")]).unwrap_err();
        assert!(
            failure.kind == Kind::BadUsage && failure.message.contains("storage-node-a.toml"),
            "{failure:?}"
        );
        assert!(found(&[gateway, ("storage-node-a.toml", "managers = 'localhost:1'")]).is_ok());
    }

    #[test]
    fn the_gateway_is_found_where_the_kernel_can_reach_it() {
        for (text, address) in [
            ("listen = ['unix:///s', '192.0.2.1:5', '127.0.0.1:6']", Some("127.0.0.1:6")),
            ("listen = 'tcp://0.0.0.0:5'", Some("127.0.0.1:5")),
            ("listen = ['tcp://0.0.0.0:5', 'unix:///s']\ntls = 'required'", Some("unix:///s")),
            ("listen = ['iscsi://192.0.2.1', 'unix:///s']", Some("unix:///s")),
            ("listen = '127.0.0.1:6'\nnbd_access_file = '/a'", Some("127.0.0.1:6")),
            (include_str!("../../../deploy/config/gateway.toml"), Some("unix:///run/quoin/nbd.sock")),
            ("name = 'g'", None),
        ] {
            assert_eq!(gateway(with_files(&[("gateway.toml", text)]).path()).as_deref(), address, "{text}");
        }
    }
}
