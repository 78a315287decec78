//! The requests about the cluster as a whole, its members and their identities.

use super::*;
use crate::enrollment::{asking, join, terms};
use quoin_fleet::network::{address, peers};
use quoin_types::identity::PUBLIC_KEY_BYTES;
use sha2::{Digest, Sha256};

pub(super) fn try_all(t: &mut Trial) {
    cluster(t);
    nodes(t);
    identities(t);
    managers(t);
}

fn cluster(t: &mut Trial) {
    let verdict = t.ok(request!(GetStatusRequest)).verdict.unwrap();
    assert!(![v1::Condition::Safe, v1::Condition::Stalled].contains(&verdict.condition()), "{verdict:?}");
    t.ok(request!(GetLastKnownRequest));
    t.ok(request!(ListEventsRequest));
    t.ok(request!(MeasureRequest, last_ms: 10_000_u64, all_nodes: true));
    t.ok(request!(DescribeMembersRequest));
    t.ok(request!(AnswerRequest, member: format!("gateway/{}", t.gateway())));
    t.ok(request!(SetQuotaRequest, prefix: "team/", bytes: 1 << 40));
    t.ok(request!(SetOvercommitRequest, percent: 300));
    t.ok(request!(GetQuotasRequest));
    t.ok(request!(RenameClusterRequest, name: "north"));
    t.ok(request!(ListGatewaysRequest, with_absent: true));
}

fn nodes(t: &mut Trial) {
    let name = &format!("node-{}", t.away.min(t.servers));
    t.ok(request!(ListNodesRequest));
    t.ok(request!(GetNodeRequest, name: name));
    t.ok(request!(ClearDiskErrorsRequest, name: name));
    t.ok(request!(LabelNodeRequest, name: name, set: [("rack".to_owned(), "1".to_owned())]));
    for mode in [v1::NodeMode::Cordoned, v1::NodeMode::Open] {
        t.ok(request!(SetNodeModeRequest, name: name, mode: mode));
    }
    t.refused(request!(AnnounceMaintenanceRequest, name: format!("node-{}", t.here), for_ms: 1000_u64));
    t.ok(request!(ReportShutdownRequest, names: [format!("machine-{}", t.here)]));
    if t.servers == 3 {
        t.refused(request!(RemoveNodeRequest, name: name));
    }

    // A disk comes and goes.
    let here = format!("machine-{}", t.here);
    t.site.fleet.add_node_with(|node| node.set_machine(&here));
    t.site.fleet.nodes.pop().unwrap().id().expect("it has registered");
    t.site.fleet.run(5 * SECOND);
    t.ok(request!(RemoveNodeRequest, name: format!("node-{}", t.servers + 1)));
}

fn identities(t: &mut Trial) {
    let owner = &known(OWNER);
    let request = v1::CreateTokenRequest { hash: Sha256::digest([2; 32]).to_vec(), ..terms("", 9, 1) };
    let token = t.ok_as(owner, request).token.unwrap();
    t.ok(asking(2, "client", 20));
    let client = &join(&mut t.site.fleet, asking(2, "client", 20)).unwrap();
    t.ok_as(client, request!(RenewRequest, issuer: [1; 16], newest: [1; 16]));
    t.ok_as(client, request!(GetMachineRequest, name: "client"));
    t.ok_as(client, request!(FetchAuthoritiesRequest, machine: "client"));
    let disk = "storage-node/client-sdb";
    t.ok_as(
        client,
        request!(AdmitRoleRequest, machine: "client", principal: disk, public_key: [21; PUBLIC_KEY_BYTES]),
    );
    t.ok_as(owner, request!(PlanRevocationRequest, principal: disk));
    t.ok_as(owner, request!(RevokeIdentityRequest, principal: disk));
    t.ok_as(owner, request!(DrainMachineRequest, name: "client"));
    t.ok_as(owner, request!(ForgetGatewayRequest, name: "client"));
    t.ok_as(owner, request!(RemoveMachineRequest, name: "client"));
    t.ok_as(owner, request!(DeleteTokenRequest, id: token.id));
    t.ok_as(owner, request!(ListIdentitiesRequest));
    // The models have no certificates, so the cluster cannot stay closed.
    t.ok_as(owner, request!(RequireIdentitiesRequest, required: false));
    t.refused(request!(RotateAuthorityRequest));
}

fn managers(t: &mut Trial) {
    t.ok(request!(ListManagersRequest));
    t.refused(request!(TransferLeaderRequest, to: t.away));
    t.refused(request!(RemoveManagerRequest, id: t.here));
    t.ok(request!(TransferLeaderRequest, from: t.site.fleet.managers.network.leader().unwrap()));

    let directories = [MemDir::new(), MemDir::new()];
    for (machine, directory) in (4..).zip(&directories) {
        let network = &mut t.site.fleet.managers.network;
        let config = network.config(4, peers(3).into_iter().chain([(4, address(machine))]).collect());
        network.start(machine, config, directory);
    }
    t.ok(request!(AddManagerRequest, id: 4_u64, address: address(4)));
    t.ok(request!(ReplaceManagerRequest, id: 4_u64, address: address(5)));
    t.ok(request!(RemoveManagerRequest, id: 4_u64));
    (4..=5).for_each(|machine| t.site.fleet.managers.network.lose(machine));
}
