//! Every gRPC method, called by every visitor.

use super::visitors::{self, Visitor};
use super::*;
use quoin_api::v1;
use quoin_e2e::Nbd;
use quoin_e2e::roles::free_address;
use quoin_identity::Security;
use quoin_rpc::{Connector, IdentityClient, Refusal, agent_client, cluster_client, headers, names};
use quoin_types::identity::Role::{self, *};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::{Channel, Endpoint};

const JOIN: &str = "Identity/Join";

/// Who may call what. Only `Identity/Join` is also for those without a certificate.
const TABLE: &[(&[Role], &str, &str)] = &[
    (&Role::ALL, "Identity", "Join Renew WatchTrust"),
    (&Role::ALL, "Mover", "ListBackups"),
    (
        &Role::ALL,
        "Cluster",
        "GetVolume ListVolumes GetCapacity ListSnapshots ListGateways ListNodes GetNode GetStatus GetLastKnown ListManagers ListEvents \
         GetQuotas ListPolicies GetFilesystems ListBackupJobs FindRepository ListDueDrills ListStandbys Measure \
         ListVolumeSummaries GetUsage CheckSharing ForecastLoss GetPolicyRun",
    ),
    (&[Admin, Controller, Gateway, Mover], "Cluster", "Locate"),
    (
        &[Admin, Controller, Gateway],
        "Cluster",
        "SetContent ReportFilesystem CloneVolume RestoreVolume DeleteVolume",
    ),
    (
        &[Admin, Controller],
        "Cluster",
        "CreateVolume RunPolicy RetainVolume ReportClaims FlattenVolume ResizeVolume ModifyVolume LimitVolume \
         RewrapVolume PublishVolume Fence SetReplicas CreateSnapshot DeleteSnapshot HoldSnapshot CreateSnapshotGroup \
         DeleteSnapshots SetPolicy DeletePolicy CreateBackup DeleteBackup CancelBackupJob RecordDrill \
         PlanRestore RollBack RenameVolume",
    ),
    (
        &[Admin],
        "Cluster",
        "RenameCluster UndeleteVolume ForgetSource DetachVolume HandOver ClearReservations MoveReplica SpreadReplicas AbortChange \
         SalvageVolume VerifyVolume ForgetGateway LabelNode AnnounceMaintenance AddManager ReplaceManager \
         RemoveManager TransferLeader SetQuota SetOvercommit DeleteSeries RepairSeries UnpinBackup CreateStandby \
         ConvertToStandby PromoteStandbys DemoteVolume WithdrawDemotion UndoDemotion DismissNotices CreateToken DeleteToken ListIdentities \
         ClearDiskErrors PlanRevocation RevokeIdentity RequireIdentities RotateAuthority DescribeMembers DescribeManager Dismiss \
         BeginImport FinishImport HandAuthority",
    ),
    (&[StorageNode], "Agent", "RegisterNode NodeHeartbeat WatchReplicas ReportReplicas"),
    (&[Gateway], "Agent", "Attach Detach SetReservations AnnounceLogin GatewayHeartbeat WatchGateway"),
    (
        &[Admin, Gateway],
        "Cluster",
        "GetMachine AdmitRole FetchAuthorities DrainMachine RemoveMachine RemoveNode SetNodeMode TryPorts",
    ),
    (&[Admin, StorageNode, Gateway, Mover], "Cluster", "ReportShutdown ClaimAlerts ReportAlerts"),
    (&[Mover], "Agent", "MoverHeartbeat"),
    (&[StorageNode, Gateway, Mover], "Agent", "Answer"),
    (&[Manager], "Raft", "Exchange Install InstallPieces Greet"),
];

fn rows() -> BTreeMap<String, &'static [Role]> {
    let row = |(roles, service, methods): &(_, &'static str, &'static str)| {
        methods.split_whitespace().map(|method| (format!("{service}/{method}"), *roles)).collect::<Vec<_>>()
    };
    TABLE.iter().flat_map(row).collect()
}

#[test]
fn every_method_has_a_row() {
    let mut methods = BTreeSet::new();
    for file in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto/quoin/v1")).unwrap() {
        let (text, mut service) = (std::fs::read_to_string(file.unwrap().path()).unwrap(), "");
        for line in text.lines() {
            match line.trim().split([' ', '(']).collect::<Vec<_>>()[..] {
                ["service", name, ..] => service = name,
                ["rpc", name, ..] => drop(methods.insert(format!("{service}/{name}"))),
                _ => {}
            }
        }
    }
    assert_eq!(rows().into_keys().collect::<BTreeSet<_>>(), methods);
}

fn channel(address: &str, server: Role, security: &Security) -> Channel {
    let connector = Connector { tcp: names::connector(address), security: security.clone(), server };
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect_with_connector_lazy(connector)
}

/// Why a call is refused, if that is because of its caller. It has no request, so an allowed one changes nothing.
async fn refusal(channel: &mut Channel, method: &str) -> Option<String> {
    let request =
        http::Request::post(format!("/quoin.v1.{method}")).header("content-type", "application/grpc");
    std::future::poll_fn(|cx| channel.poll_ready(cx)).await.unwrap();
    let response = channel.call(request.body(Body::empty()).unwrap()).await.unwrap();
    let status = Status::from_header_map(response.headers())?;
    assert_ne!(status.code(), tonic::Code::Unimplemented, "{method}");
    matches!(status.code(), tonic::Code::Unauthenticated | tonic::Code::PermissionDenied)
        .then(|| Refusal::from(&status).code)
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

#[test]
fn every_visitor_may_call_only_the_methods_of_its_role() {
    let mut roles = Roles::start();
    let (mover, repository, key) = (free_address().to_string(), roles.beside("backups"), roles.beside("key"));
    let visitors = visitors::all(&roles);
    command(&roles, &format!("key generate --to {}", key.display())).ok();
    let table = format!(
        "[repositories.main]\nurl = \"file://{}\"\nkey_file = {}",
        repository.display(),
        quoted(&key)
    );
    roles.start_process("mover", "mover-1", &format!("name = \"mover-1\"\nlisten = \"{mover}\"\n{table}"));
    until_logged(&roles, "mover-1", "joined the cluster");
    let manager = roles.managers.split(',').next().unwrap();
    until("the manager to know of the revocations", PATIENCE, || {
        let last = visitors.iter().rfind(|visitor| visitor.kind == Err("revoked")).unwrap();
        let refused = block_on(async { refusal(&mut channel(manager, Manager, &last.security), JOIN).await });
        refused.map(drop).ok_or_else(|| "it does not".to_owned())
    });
    block_on(async {
        for Visitor { kind, security } in &visitors {
            let (mut manager, mut mover) =
                (channel(manager, Manager, security), channel(&mover, Mover, security));
            for (method, allowed) in rows() {
                let expected = match kind {
                    Ok(role) => (!allowed.contains(role)).then_some("not_allowed"),
                    Err("no_identity") if method == JOIN => None,
                    Err(reason) => Some(*reason),
                };
                let channel = if method.starts_with("Mover/") { &mut mover } else { &mut manager };
                assert_eq!(refusal(channel, &method).await.as_deref(), expected, "{kind:?} calls {method}");
            }
        }
    });
}

#[test]
fn members_speak_only_for_themselves() {
    let mut roles = Roles::setup().managers(3).start();
    let gateway = roles.start_gateway("gateway-1");
    command(&roles, "volume create db --size 16MiB").ok();
    let _client = Nbd::open(gateway, "db").unwrap();
    command(&roles, "volume publish db gateway-1").ok();
    command(&roles, "snapshot create db monday").ok();
    let shown = command(&roles, "volume show db --output json").ok().json();
    let (volume, epoch) = (shown["id"].as_u64().unwrap(), shown["attachment"]["epoch"].as_u64().unwrap());
    let retained = [("open", ""), ("claim", " --guarded")].map(|(name, flags)| {
        let created =
            command(&roles, &format!("volume create {name} --size 1MiB --output json{flags}")).ok().json();
        command(&roles, &format!("snapshot create {name} monday")).ok();
        command(&roles, &format!("volume delete {name} --yes --keep-snapshots")).ok();
        v1::LocateRequest::by_names(&format!("{name}~{}", created["id"]), "monday")
    });
    let code = |result: Result<(), Status>| Refusal::from(&result.unwrap_err()).code;
    // One of them leads, and the others forward.
    for manager in roles.managers.split(',') {
        block_on(async {
            let to = |role| {
                let credentials = visitors::credentials(&visitors::authority(&roles), role, "visitor");
                channel(manager, Manager, &visitors::security(&roles, Some(credentials)))
            };
            let (mut node, mut other, name) =
                (agent_client(to(StorageNode)), agent_client(to(Gateway)), "gateway-1");
            let results = [
                node.register_node(v1::RegisterNodeRequest { name: "node-1".into(), ..Default::default() })
                    .await
                    .map(drop),
                node.node_heartbeat(v1::NodeHeartbeatRequest { node: 1, ..Default::default() })
                    .await
                    .map(drop),
                node.report_replicas(v1::ReportReplicasRequest { node: 1, ..Default::default() })
                    .await
                    .map(drop),
                node.watch_replicas(v1::WatchReplicasRequest { node: 1, ..Default::default() })
                    .await
                    .map(drop),
                other
                    .attach(v1::AttachRequest { gateway: name.into(), ..Default::default() })
                    .await
                    .map(drop),
                other
                    .detach(v1::DetachRequest { gateway: name.into(), ..Default::default() })
                    .await
                    .map(drop),
                other
                    .gateway_heartbeat(v1::GatewayHeartbeatRequest {
                        gateway: name.into(),
                        ..Default::default()
                    })
                    .await
                    .map(drop),
                other
                    .watch_gateway(v1::WatchGatewayRequest { gateway: name.into(), ..Default::default() })
                    .await
                    .map(drop),
                other
                    .set_reservations(v1::SetReservationsRequest { volume, epoch, ..Default::default() })
                    .await
                    .map(drop),
                other.announce_login(v1::AnnounceLoginRequest { volume, epoch }).await.map(drop),
                other
                    .answer(v1::AnswerRequest { member: "gateway/gateway-1".into(), ..Default::default() })
                    .await
                    .map(drop),
                agent_client(to(Mover))
                    .mover_heartbeat(v1::MoverHeartbeatRequest {
                        name: "mover-1".into(),
                        ..Default::default()
                    })
                    .await
                    .map(drop),
            ];
            assert_eq!(results.map(code), ["not_own"; 12]);
            let locate =
                v1::LocateRequest { volume: "db".into(), snapshot: "monday".into(), ..Default::default() };
            assert_eq!(code(cluster_client(to(Gateway)).locate(locate).await.map(drop)), "not_published");
            let [open, guarded] = retained.clone();
            cluster_client(to(Gateway)).locate(open).await.unwrap();
            assert_eq!(code(cluster_client(to(Gateway)).locate(guarded).await.map(drop)), "not_published");
        });
    }
}

/// A gateway of Kubernetes that was forgotten is not revoked, but the grants in a view are for its successor.
#[test]
fn the_earlier_holder_of_a_gateways_name_gets_no_more_views() {
    let roles = Roles::start();
    command(&roles, "volume create db --size 1MiB").ok();
    block_on(async {
        let [earlier, present] = [1, 2].map(|serial| {
            let credentials = visitors::with_serial(&visitors::authority(&roles), Gateway, "pod", serial);
            channel(&roles.managers, Manager, &visitors::security(&roles, Some(credentials)))
        });
        let watch = async |channel| {
            let request = v1::WatchGatewayRequest { gateway: "pod".into(), ..Default::default() };
            agent_client(channel).watch_gateway(request).await.unwrap().into_inner()
        };
        let mut former_views = watch(earlier).await;
        former_views.message().await.unwrap().unwrap();

        let renewal = v1::RenewRequest { transient: true, ..Default::default() };
        IdentityClient::new(present.clone()).renew(renewal).await.unwrap();
        let attach = v1::AttachRequest {
            volume: "db".into(),
            gateway: "pod".into(),
            instance: vec![1; 16],
            version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        agent_client(present.clone()).attach(attach).await.unwrap();
        assert_eq!(watch(present).await.message().await.unwrap().unwrap().volumes.len(), 1);

        roles.kill("manager-1");
        while let Ok(Some(view)) = former_views.message().await {
            assert_eq!(view.volumes, []);
        }
    });
}

#[test]
fn only_a_recovery_that_the_cas_key_has_signed_stops_a_manager() {
    let roles = Roles::start();
    let (own, other) = (visitors::authority(&roles), Authority::generate().unwrap());
    let other = Authority::from_pem(other.as_bytes()).unwrap();
    let gateway = visitors::credentials(&own, Gateway, "visitor");
    let security = visitors::security(&roles, Some(gateway.clone()));
    let cluster_id = hex::decode(roles.status()["cluster_id"].as_str().unwrap().replace('-', "")).unwrap();
    let claim = v1::History { cluster_id, id: vec![7; 16], rank: 7, proof: Vec::new() };
    let stops = |proof: Vec<u8>| {
        let mut request = tonic::Request::new(v1::GetQuotasRequest {});
        let mut headers = http::HeaderMap::new();
        headers::put(&mut headers, headers::HISTORY, &v1::History { proof, ..claim.clone() });
        *request.metadata_mut() = tonic::metadata::MetadataMap::from_headers(headers);
        let call =
            async { cluster_client(channel(&roles.managers, Manager, &security)).get_quotas(request).await };
        block_on(call).err().map(|status| Refusal::from(&status).code)
    };
    let by_manager_of = |authority| visitors::credentials(authority, Manager, "9").prove(&claim).unwrap();
    for proof in [Vec::new(), gateway.prove(&claim).unwrap(), by_manager_of(&other)] {
        assert_eq!(stops(proof), None);
    }
    until_logged(&roles, "manager-1", "its claim that the managers were recovered is ignored");
    assert_eq!(stops(by_manager_of(&own)).as_deref(), Some("history_abandoned"));
}

#[test]
fn a_manager_only_tries_the_ports_of_members() {
    let roles = Roles::start();
    let stranger = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let manager = roles.managers.split(',').next().unwrap();
    let addresses = vec![stranger.local_addr().unwrap().to_string(), manager.to_owned()];
    let credentials = visitors::credentials(&visitors::authority(&roles), Gateway, "visitor");
    let reply = block_on(async {
        let mut client =
            cluster_client(channel(manager, Manager, &visitors::security(&roles, Some(credentials))));
        client.try_ports(v1::TryPortsRequest { addresses }).await.unwrap().into_inner()
    });
    assert_eq!(reply.errors, BTreeMap::from([(manager.to_owned(), String::new())]));
    stranger.set_nonblocking(true).unwrap();
    assert!(stranger.accept().is_err());
}
