//! The configuration files of a dev cluster's processes. They are like those of processes on separate machines.

use crate::dev_cluster::layout::{Layout, write_atomically};
use crate::dev_cluster::member::Role;
use crate::dev_cluster::state::{MemberState, State};
use crate::failure::Failure;
use std::str::FromStr;
use toml::{Table, Value};

/// The journal of a dev cluster's storage node: smaller than usual, to start sooner.
const JOURNAL: [(&str, &str); 2] = [("journal_file_size", "16MiB"), ("journal_files", "4")];
/// Shorter than on real machines, so that `quoin status` notices a loss sooner.
const HEARTBEAT_INTERVAL: &str = "500ms";

/// A setting that the user has chosen for all processes of a role. The role checks it when it starts.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Override {
    role: Role,
    setting: String,
    value: String,
}

impl FromStr for Override {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('=').and_then(|(name, value)| Some((name.split_once('.')?, value)));
        let ((role, setting), value) = parts.ok_or("write for example gateway.busy_poll=0s")?;
        let role =
            role.parse().map_err(|_| format!("the roles are {}", Role::ALL.map(Role::name).join(", ")))?;
        Ok(Self { role, setting: setting.to_owned(), value: value.to_owned() })
    }
}

/// Writes the configuration of every process.
pub(crate) fn write_all(layout: &Layout, state: &State, overrides: &[Override]) -> Result<(), Failure> {
    for member in &state.members {
        let mut table = table(layout, state, member);
        let own = overrides.iter().filter(|one| one.role == member.role);
        table.extend(own.map(|one| (one.setting.clone(), Value::String(one.value.clone()))));
        let body = toml::to_string(&table).expect("a table of strings can be written");
        let text = format!("# {}: written by `quoin dev` at each start.\n\n{body}", member.member());
        write_atomically(&layout.config(member.member()), &text)?;
    }
    state.portal.write_rule(layout)
}

fn table(layout: &Layout, state: &State, member: &MemberState) -> Table {
    let mut table = Table::new();
    let mut set = |key: &str, value: String| table.insert(key.to_owned(), Value::String(value));
    if member.role != Role::Mover {
        set("data_dir", layout.data(member.member()).display().to_string());
    }
    set("admin_listen", member.admin.to_string());
    set("heartbeat_interval", HEARTBEAT_INTERVAL.to_owned());
    if state.secure && member.role == Role::ClusterManager {
        set("ca", layout.ca().display().to_string());
    } else if state.secure {
        set("identity", layout.identity(member.member()).display().to_string());
        // With this setting, a removed storage node would wait for a token instead of failing to start.
        if member.role == Role::Gateway {
            set("join", layout.join_token(member.member()).display().to_string());
        }
    }
    // Each process stands for a machine that can be lost.
    set("machine", member.name.clone());
    if matches!(member.role, Role::StorageNode | Role::Gateway) {
        set("local_sockets", layout.local_sockets().display().to_string());
    }
    match member.role {
        Role::ClusterManager => {
            set("id", member.n.to_string());
            set("listen", member.listen.to_string());
            let peers = state.of(Role::ClusterManager).map(|peer| format!("{}={}", peer.n, peer.listen));
            table.insert("peers".to_owned(), strings(peers));
        }
        Role::StorageNode => {
            set("name", member.name.clone());
            set("listen", member.listen.to_string());
            for (key, value) in JOURNAL {
                set(key, value.to_owned());
            }
            table.insert("managers".to_owned(), strings(state.manager_addresses().into_iter()));
        }
        Role::Mover => {
            // Listing a directory costs nothing.
            set("poll_every", "5s".to_owned());
            set("name", member.name.clone());
            set("listen", member.listen.to_string());
            table.insert("managers".to_owned(), strings(state.manager_addresses().into_iter()));
            let (mut own, mut all) = (Table::new(), Table::new());
            own.insert("url".to_owned(), Value::String(format!("file://{}", layout.repository().display())));
            own.insert("key_file".to_owned(), Value::String(layout.repository_key().display().to_string()));
            all.insert(super::repository::NAME.to_owned(), Value::Table(own));
            table.insert("repositories".to_owned(), Value::Table(all));
        }
        Role::Gateway => {
            set("name", member.name.clone());
            set("keys_dir", layout.keys().display().to_string());
            // Every user can reach the storage nodes of an open cluster anyway.
            set("loopback_users", if state.secure { "0" } else { "*" }.to_owned());
            let serves_iscsi = member.n == 1;
            if serves_iscsi
                && let Some((file, advertise)) =
                    state.portal.access_file(layout).zip(state.portal.advertise())
            {
                set("iscsi_access_file", file.display().to_string());
                set("iscsi_advertise", advertise);
            }
            let portal =
                state.portal.listen.filter(|_| serves_iscsi).map(|address| format!("iscsi://{address}"));
            let socket = layout.nbd_socket(member.n).map(|path| format!("unix://{}", path.display()));
            let listen = std::iter::once(format!("tcp://{}", member.listen)).chain(socket).chain(portal);
            table.insert("listen".to_owned(), strings(listen));
            table.insert("managers".to_owned(), strings(state.manager_addresses().into_iter()));
        }
    }
    table
}

fn strings(items: impl Iterator<Item = String>) -> Value {
    Value::Array(items.map(Value::String).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev_cluster::member::Member;
    use crate::dev_cluster::state::tests::a_state;
    use crate::options::gateway::GatewayOptions;
    use crate::options::manager::ManagerOptions;
    use crate::options::storage_node::StorageNodeOptions;
    use crate::options::{Options, RoleArgs, Settings};
    use clap::{Args, Command, FromArgMatches};

    fn load<O: Options + Args>(layout: &Layout, member: Member) -> O::Merged {
        let config = layout.config(member).display().to_string();
        let command = RoleArgs::<O>::augment_args(Command::new("role"));
        let matches = command.try_get_matches_from(["role", "--config", config.as_str()]).unwrap();
        RoleArgs::<O>::from_arg_matches(&matches).unwrap().load(&matches).unwrap()
    }

    #[test]
    fn a_setting_needs_a_role_and_a_value() {
        for text in ["busy_poll=0.5s", "gateway.busy_poll", "node.busy_poll=0s"] {
            assert!(text.parse::<Override>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_roles_understand_their_files() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::prepare(&directory.path().join("a \"quoted\" name")).unwrap();
        layout.make_dirs().unwrap();
        write_all(&layout, &a_state(), &["storage-node.journal_files=6".parse().unwrap()]).unwrap();

        let member = Member::new(Role::ClusterManager, 2);
        let (config, _) = load::<ManagerOptions>(&layout, member).resolve().unwrap();
        assert_eq!((config.id, config.listen.port(), config.peers.len()), (2, 7402, 2));
        assert_eq!(config.data_dir, layout.data(member));

        let member = Member::new(Role::StorageNode, 1);
        let (config, _) = load::<StorageNodeOptions>(&layout, member).resolve().unwrap();
        assert_eq!((config.name.as_str(), config.journal_file_bytes), ("node-1", 16 << 20));
        assert_eq!(config.journal_files, 6);

        let member = Member::new(Role::Gateway, 1);
        let (config, _) = load::<GatewayOptions>(&layout, member).resolve().unwrap();
        assert_eq!(
            (config.id.as_str(), config.listen[0].to_string()),
            ("gateway-1", "127.0.0.1:10809".to_owned())
        );
        assert_eq!(config.managers, ["127.0.0.1:7400", "127.0.0.1:7402"]);
    }
}
