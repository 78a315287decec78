//! Decides what the cluster consists of: what it had at its last start, and what is asked for now.

use super::{RunArgs, VOLUME};
use crate::dev_cluster::member::{Member, Role};
use crate::dev_cluster::ports::Ports;
use crate::dev_cluster::state::{MemberState, State};
use crate::failure::Failure;
use std::net::SocketAddr;

/// How many storage nodes and cluster managers there are by default.
const COUNT_DEFAULT: u32 = 3;
/// Where NBD is served by default: at the port that IANA gave it.
const NBD_DEFAULT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 10809);

/// The cluster to start. Earlier ports are kept if they are still free.
pub(crate) fn plan(args: &RunArgs, former: Option<&State>) -> Result<State, Failure> {
    let mut ports = Ports::new();
    let nodes = nodes(args, former)?;
    let managers = managers(args, former)?;
    let durability = durability(args, former)?;
    // The fixed addresses come first, so that none of them is chosen as a free one.
    let listen = nbd(args, former, &mut ports)?;
    let mut members = Vec::new();
    for n in 1..=managers {
        let member = Member::new(Role::ClusterManager, n);
        let listen = manager(member, former, &mut ports)?;
        members.push((member, listen));
    }
    let portal =
        former.map(|state| state.portal.clone()).unwrap_or_default().plan(&args.iscsi, &mut ports)?;
    for n in 1..=nodes {
        // A node tells the managers its address at each start, so it may change.
        let member = Member::new(Role::StorageNode, n);
        let listen = kept(former.and_then(|state| state.find(member)).map(|state| state.listen), &mut ports)?;
        members.push((member, listen));
    }
    members.push((Member::new(Role::Gateway, 1), listen));
    for n in 2..=gateways(args, former)? {
        let member = Member::new(Role::Gateway, n);
        let listen = kept(former.and_then(|state| state.find(member)).map(|state| state.listen), &mut ports)?;
        members.push((member, listen));
    }
    let mover = Member::new(Role::Mover, 1);
    members.push((
        mover,
        kept(former.and_then(|state| state.find(mover)).map(|state| state.listen), &mut ports)?,
    ));
    let members = members
        .into_iter()
        .map(|(member, listen)| {
            let former_admin = former.and_then(|state| state.find(member)).map(|state| state.admin);
            Ok(MemberState::new(member, listen, kept(former_admin, &mut ports)?))
        })
        .collect::<Result<_, Failure>>()?;
    let mut state = State::new(VOLUME, durability, members);
    state.portal = portal;
    state.secure = secure(args, former)?;
    Ok(state)
}

/// The earlier address if it is free, otherwise another one.
fn kept(former: Option<SocketAddr>, ports: &mut Ports) -> Result<SocketAddr, Failure> {
    match former {
        Some(address) if ports.take(address) => Ok(address),
        _ => ports.free(),
    }
}

/// A manager's address. It is in the raft configuration, so it cannot change.
fn manager(member: Member, former: Option<&State>, ports: &mut Ports) -> Result<SocketAddr, Failure> {
    let Some(address) = former.and_then(|state| state.find(member)).map(|state| state.listen) else {
        return ports.free();
    };
    if ports.take(address) {
        return Ok(address);
    }
    Err(Failure::failed(format!("{address}, the address of {member}, is in use by another program"))
        .hint(format!("`ss -ltnp 'sport = :{}'` shows which; stop it and start again", address.port())))
}

fn nbd(args: &RunArgs, former: Option<&State>, ports: &mut Ports) -> Result<SocketAddr, Failure> {
    let former = former.map(|state| state.gateway().listen);
    let wanted = args.nbd.or(former).unwrap_or(NBD_DEFAULT);
    if wanted.port() == 0 {
        let chosen = match former {
            Some(address) if address.ip() == wanted.ip() => kept(Some(address), ports)?,
            _ => ports.free()?,
        };
        return Ok(SocketAddr::new(wanted.ip(), chosen.port()));
    }
    if ports.take(wanted) {
        return Ok(wanted);
    }
    Err(Failure::failed(format!("cannot serve NBD at {wanted}: the address is in use or not this machine's"))
        .hint("--nbd 127.0.0.1:0 chooses a free port; another `quoin dev` may be running"))
}

fn nodes(args: &RunArgs, former: Option<&State>) -> Result<u32, Failure> {
    let Some(had) = former.map(|state| count(state, Role::StorageNode)) else {
        return Ok(args.nodes.unwrap_or(COUNT_DEFAULT));
    };
    match args.nodes {
        Some(nodes) if nodes < had => Err(Failure::bad_usage(format!(
            "option `nodes` = {nodes}: the cluster has {had} storage nodes, and their data is needed"
        ))
        .hint(format!("leave --nodes out, or give {had} or more, or start afresh with --reset"))),
        nodes => Ok(nodes.unwrap_or(had)),
    }
}

fn gateways(args: &RunArgs, former: Option<&State>) -> Result<u32, Failure> {
    let had = former.map_or(1, |state| count(state, Role::Gateway));
    match args.gateways {
        Some(gateways) if gateways < had => Err(Failure::bad_usage(format!(
            "option `gateways` = {gateways}: the cluster has {had} gateways, and volumes may be published to them"
        ))
        .hint(format!("leave --gateways out, or give {had} or more, or start afresh with --reset"))),
        gateways => Ok(gateways.unwrap_or(had)),
    }
}

fn managers(args: &RunArgs, former: Option<&State>) -> Result<u32, Failure> {
    let Some(had) = former.map(|state| count(state, Role::ClusterManager)) else {
        return Ok(args.managers.unwrap_or(COUNT_DEFAULT));
    };
    match args.managers {
        Some(managers) if managers != had => Err(Failure::bad_usage(format!(
            "option `managers` = {managers}: the cluster has {had} cluster managers"
        ))
        .hint("leave --managers out, or start afresh with --reset")),
        _ => Ok(had),
    }
}

fn durability(args: &RunArgs, former: Option<&State>) -> Result<quoin_types::Durability, Failure> {
    let Some(had) = former.map(State::durability) else {
        return Ok(args.durability.unwrap_or_default());
    };
    match args.durability {
        Some(durability) if durability != had => Err(Failure::bad_usage(format!(
            "option `durability` = {durability}: {VOLUME} was created with {had}"
        ))
        .hint("leave --durability out, or start afresh with --reset")),
        _ => Ok(had),
    }
}

fn secure(args: &RunArgs, former: Option<&State>) -> Result<bool, Failure> {
    match former {
        Some(state) if args.secure && !state.secure => {
            Err(Failure::bad_usage("the cluster was created without --secure")
                .hint("leave it out, or start afresh with --reset"))
        }
        _ => Ok(former.map_or(args.secure, |state| state.secure)),
    }
}

fn count(state: &State, role: Role) -> u32 {
    u32::try_from(state.of(role).count()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::Durability;
    use std::net::TcpListener;

    fn args() -> RunArgs {
        RunArgs { nbd: Some("127.0.0.1:0".parse().unwrap()), ..RunArgs::default() }
    }

    #[test]
    fn a_new_cluster_has_three_of_each_and_ports_of_its_own() {
        let state = plan(&args(), None).unwrap();
        assert_eq!(count(&state, Role::ClusterManager), 3);
        assert_eq!(count(&state, Role::StorageNode), 3);
        let mut ports: Vec<u16> =
            state.members.iter().flat_map(|member| [member.listen.port(), member.admin.port()]).collect();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 16);
    }

    #[test]
    fn the_next_start_keeps_what_it_can() {
        let first = plan(&args(), None).unwrap();
        assert_eq!(plan(&RunArgs::default(), Some(&first)).unwrap(), first);

        let node = first.find(Member::new(Role::StorageNode, 1)).unwrap().listen;
        let taken = TcpListener::bind(node).unwrap();
        let second = plan(&RunArgs::default(), Some(&first)).unwrap();
        assert_ne!(second.find(Member::new(Role::StorageNode, 1)).unwrap().listen, node);
        drop(taken);

        let manager = first.find(Member::new(Role::ClusterManager, 2)).unwrap().listen;
        let _taken = TcpListener::bind(manager).unwrap();
        let refusal = plan(&RunArgs::default(), Some(&first)).unwrap_err();
        assert!(refusal.message.contains("cluster-manager-2"), "{}", refusal.message);
    }

    #[test]
    fn a_cluster_grows_but_does_not_shrink() {
        let first = plan(&args(), None).unwrap();
        let with =
            |nodes, managers, durability| RunArgs { nodes, managers, durability, ..RunArgs::default() };
        let grown = plan(&with(Some(5), None, None), Some(&first)).unwrap();
        assert_eq!(count(&grown, Role::StorageNode), 5);
        assert!(plan(&with(Some(2), None, None), Some(&first)).is_err());
        assert!(plan(&with(None, Some(1), None), Some(&first)).is_err());
        assert!(plan(&with(None, Some(3), Some(Durability::Flush)), Some(&first)).is_ok());
        assert!(plan(&with(None, None, Some(Durability::WriteThrough)), Some(&first)).is_err());
    }

    #[test]
    fn further_gateways_are_kept() {
        let first = plan(&RunArgs { gateways: Some(3), ..args() }, None).unwrap();
        assert_eq!(count(&plan(&args(), Some(&first)).unwrap(), Role::Gateway), 3);
        assert!(plan(&RunArgs { gateways: Some(2), ..args() }, Some(&first)).is_err());
    }

    #[test]
    fn a_taken_nbd_address_is_an_error_with_a_hint() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let args = RunArgs { nbd: Some(taken.local_addr().unwrap()), ..RunArgs::default() };
        assert!(plan(&args, None).unwrap_err().hint.unwrap().contains("--nbd"));
    }
}
