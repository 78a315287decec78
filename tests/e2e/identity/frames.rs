//! Every kind of frame, sent to a storage node by every visitor (rule G1).

use super::visitors::{self, Visitor};
use super::*;
use bytes::BytesMut;
use quoin_api::v1::Grant;
use quoin_e2e::Nbd;
use quoin_identity::{Link, Protocol, Security};
use quoin_types::identity::Role;
use quoin_types::*;
use quoin_wire::*;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// The kinds that ask for nothing: a hello, a sync, a grant, returned memory, and a heartbeat, which is filtered.
const HARMLESS: [u8; 5] = [1, 14, 28, 31, 38];
/// The kinds that only storage nodes send.
const REPLIES: [u8; 17] = [2, 4, 6, 10, 11, 13, 15, 18, 21, 23, 24, 27, 30, 34, 36, 40, 43];

/// A copy on a storage node, and what it takes to ask for it.
#[derive(Clone, Copy)]
struct Target {
    address: SocketAddr,
    cluster: ClusterId,
    node: NodeId,
    volume: VolumeId,
    replica: ReplicaId,
    epoch: Epoch,
    snapshot: SnapshotId,
}

/// One message of each kind that needs a grant. The first two read data.
fn requests(Target { volume, replica, epoch, snapshot, node, .. }: Target) -> Vec<Message> {
    let (id, seq, offset, length, instance) = (1, Seq(1), 0, 1 << 16, InstanceId([9; 16]));
    let (history, point, extent) =
        (vec![EpochStart { epoch, first: seq }], Point { epoch, seq }, ExtentIndex(0));
    let header = PullHeader { replica, epoch, last_epoch: epoch, allow_mixed: true, after: Seq(0) };
    let source = Source { node, address: String::new(), replica };
    let (data, zero) = (zeros(4096), Zero { replica, epoch, seq, offset, length });
    let segment = SegmentId { volume, index: 0 };
    let (mode, since) = (ResyncMode::Join, Since::Beginning);
    let write = |lost| {
        let (checksums, data) = (block_checksums(&data), data.clone());
        let marks = Marks { lost, others: Others::Kept };
        Message::Write(Write { replica, epoch, seq, offset, checksums, data, prefers_journal: false, marks })
    };
    vec![
        Message::ReadSnapshot(ReadSnapshot { id, replica, snapshot, offset, length: 4096 }),
        Message::Read(Read { id, replica, epoch, after: Seq(0), offset, length: 4096 }),
        Message::Open(Open { replica, segment, epoch, generation: Generation(1), instance, void: None }),
        Message::StartEpoch(StartEpoch {
            replica,
            epoch,
            history: history.clone(),
            expect: point,
            allow_mixed: true,
            skips: 0,
        }),
        Message::Settle(Settle { replica, epoch, seq }),
        write(0),
        write(1),
        Message::WriteZeros(WriteZeros { replica, epoch, seq, offset, length }),
        Message::Zero(zero),
        Message::Erase(zero),
        Message::Snapshot(Snapshot { replica, epoch, seq, snapshot }),
        Message::Release(Release { replica, holder: LeaseHolder { instance, epoch } }),
        Message::Resync(Resync {
            replica,
            epoch,
            mode,
            common: point,
            history,
            join_at: seq,
            source_mixed: false,
            source: source.clone(),
            accepts_loss: false,
        }),
        Message::Repair(Repair { replica, epoch, extent, version: None, source, snapshot: None }),
        Message::BlockStatus(BlockStatus {
            id,
            replica,
            epoch,
            after: Seq(0),
            offset,
            length,
            since: None,
            for_write: false,
        }),
        Message::ListSnapshots(header),
        Message::List(List { header, since: Seq(0), from: extent, max: 1, view: None }),
        Message::Fetch(Fetch { header, extent, view: None }),
        Message::Compare(Compare {
            id,
            replica,
            epoch,
            at: seq,
            view: None,
            first: extent,
            count: 1,
            question: Question::Extents,
            confirms: false,
        }),
        Message::Distrust(Distrust {
            replica,
            epoch,
            view: None,
            extent,
            digest: Digest { version: Some(seq), content: 0 },
        }),
        Message::Changes(Changes {
            id,
            replica,
            of: Subject::Live { epoch, after: Seq(0) },
            since,
            offset,
            length,
        }),
        Message::Changes(Changes { id, replica, of: Subject::Snapshot(snapshot), since, offset, length }),
    ]
}

fn frame(message: &Message) -> BytesMut {
    let mut bytes = BytesMut::new();
    let data = encode(message, &mut bytes);
    bytes.extend_from_slice(&data);
    bytes
}

fn is_known(kind: u8) -> bool {
    let mut bytes = frame(&Message::Sync(Vec::new()));
    bytes[4] = kind;
    bytes[16..20].fill(0);
    let checksum = crc32fast::hash(&bytes);
    bytes[16..20].copy_from_slice(&checksum.to_le_bytes());
    Decoder::default().next(&mut bytes) != Err(FrameError::Kind(kind))
}

/// Says hello and sends the messages. Returns whether it was greeted, and the first answer to a message, if one comes
/// before the connection ends.
fn visit(
    target: Target,
    security: &Security,
    speaker: Speaker,
    messages: &[Message],
) -> (bool, Option<Message>) {
    async fn talk(mut stream: impl AsyncRead + AsyncWrite + Unpin, output: &[u8]) -> (bool, Option<Message>) {
        stream.write_all(output).await.unwrap();
        let (mut decoder, mut input, mut is_greeted) = (Decoder::default(), BytesMut::new(), false);
        loop {
            match decoder.next(&mut input).unwrap() {
                Some(Message::HelloReply(_) | Message::Positions(_)) => is_greeted = true,
                Some(answer) => return (is_greeted, Some(answer)),
                None if stream.read_buf(&mut input).await.unwrap_or(0) == 0 => return (is_greeted, None),
                None => {}
            }
        }
    }
    let hello = Message::Hello(Hello { cluster: target.cluster, speaker, node: target.node });
    let output: Vec<u8> = std::iter::once(&hello).chain(messages).flat_map(frame).collect();
    let visit = async {
        let stream = TcpStream::connect(target.address).await.unwrap();
        if !security.has_authority() {
            return talk(stream, &output).await;
        }
        match security.connect(stream, Role::StorageNode, Protocol::Frames).await.unwrap().0 {
            Link::Tls(stream) => talk(stream, &output).await,
            Link::Plain(_) => unreachable!("it has begun TLS"),
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(PATIENCE, visit).await }).expect("an answer, or the end")
}

fn has_data(answer: Option<&Message>) -> bool {
    matches!(
        answer,
        Some(Message::ReadReply(reply) | Message::ReadSnapshotReply(reply)) if matches!(reply.result, ReadResult::Data { .. })
    )
}

fn refusals(roles: &Roles, reason: &str) -> f64 {
    roles.metric("node-1", &format!("quoin_refusals_total{{reason=\"{reason}\"}}")).unwrap_or(0.0)
}

fn start() -> (Roles, Nbd, Target) {
    let mut roles = Roles::start();
    let gateway = roles.start_gateway("gateway-1");
    command(&roles, "volume create db --size 16MiB").ok();
    let mut nbd = Nbd::open(gateway, "db").unwrap();
    nbd.write_fua(0, &[7; 4096]).unwrap();
    command(&roles, "snapshot create db monday").ok();
    roles.until_healthy();
    let number = |value: &serde_json::Value| value.as_u64().unwrap();
    let node = command(&roles, "node show node-1 --output json").ok().json()["id"].take();
    let (status, shown) = (roles.status(), command(&roles, "volume show db --output json").ok().json());
    let copy = shown["segments"][0]["replicas"].as_array().unwrap().iter().find(|copy| copy["node"] == node);
    let target = Target {
        address: roles.data_address("node-1"),
        cluster: ClusterId::from_slice(&hex::decode_16(status["cluster_id"].as_str().unwrap()).unwrap())
            .unwrap(),
        node: NodeId(number(&node)),
        volume: VolumeId(number(&shown["id"])),
        replica: ReplicaId(number(&copy.unwrap()["id"])),
        epoch: Epoch(number(&shown["attachment"]["epoch"])),
        snapshot: SnapshotId(number(&shown["snapshots"][0]["id"])),
    };
    (roles, nbd, target)
}

#[test]
fn without_a_grant_no_visitor_gets_anything() {
    let (roles, mut nbd, target) = start();
    let listed: BTreeSet<u8> =
        requests(target).iter().map(|message| frame(message)[4]).chain(HARMLESS).chain(REPLIES).collect();
    assert_eq!(
        (0..=u8::MAX).filter(|kind| is_known(*kind) && !listed.contains(kind)).collect::<Vec<_>>(),
        [0; 0]
    );

    let visitors = visitors::all(&roles);
    until("the node to know of the revocations", PATIENCE, || {
        let last = visitors.iter().rfind(|visitor| visitor.kind == Err("revoked")).unwrap();
        visit(target, &last.security, Speaker::Reader, &requests(target)[..1]);
        if refusals(&roles, "revoked") > 0.0 { Ok(()) } else { Err("it does not".to_owned()) }
    });
    let readers = [Role::Admin, Role::Controller, Role::Gateway, Role::Mover];
    for (speaker, allowed) in [
        (Speaker::Gateway(InstanceId([9; 16])), &[Role::Gateway][..]),
        (Speaker::Peer(NodeId(99)), &[Role::StorageNode]),
        // That is another node's number.
        (Speaker::Peer(NodeId(target.node.0 % 3 + 1)), &[]),
        (Speaker::Reader, &readers),
    ] {
        for Visitor { kind, security } in &visitors {
            let reason = kind.map(|role| if allowed.contains(&role) { "no_grant" } else { "not_allowed" });
            let reason = reason.unwrap_or_else(|reason| reason);
            // One that is refused at its hello sends everything at once.
            for messages in requests(target).chunks(if reason == "no_grant" { 1 } else { usize::MAX }) {
                let before = refusals(&roles, reason);
                let (is_greeted, answer) = visit(target, security, speaker, messages);
                let case = format!("{kind:?} as {speaker:?} sends {:?}: {answer:?}", messages[0]);
                assert!(reason == "no_grant" || !is_greeted, "{case}");
                assert!(answer.is_none() || answer == messages[0].refusal_to_reader(), "{case}");
                assert_eq!(refusals(&roles, reason), before + 1.0, "{case}");
            }
        }
    }
    assert!(nbd.read(0, 4096).unwrap() == [7; 4096]);
    roles.until_healthy();
}

#[test]
fn a_grant_counts_only_for_its_holder_volume_epoch_and_snapshots() {
    let (roles, _nbd, target) = start();
    let authority = visitors::authority(&roles);
    let (manager, gateway) = (
        visitors::credentials(&authority, Role::Manager, "1"),
        visitors::credentials(&authority, Role::Gateway, "visitor"),
    );
    let security = visitors::security(&roles, Some(gateway.clone()));
    let good = Grant {
        cluster_id: target.cluster.as_bytes().to_vec(),
        holder: "gateway/visitor".to_owned(),
        volume: target.volume.0,
        epoch: target.epoch.0,
        snapshots: vec![target.snapshot.0],
        ..Grant::default()
    };
    // Whether the snapshot is read, and whether a read of the volume gets past the check.
    let allows = |signed: Vec<u8>| {
        let ask = |index: usize| {
            let messages = [Message::Grant(signed.clone().into()), requests(target).swap_remove(index)];
            visit(target, &security, Speaker::Gateway(InstanceId([9; 16])), &messages).1
        };
        (has_data(ask(0).as_ref()), ask(1).is_some())
    };
    // A snapshot is ready once a majority has it, which need not include this node.
    until("the node to have the snapshot", PATIENCE, || {
        if allows(manager.sign(&good).unwrap()).0 { Ok(()) } else { Err("it is not read".to_owned()) }
    });
    for (grant, expected) in [
        (good.clone(), (true, true)),
        (Grant { holder: "gateway/gateway-1".to_owned(), ..good.clone() }, (false, false)),
        (Grant { cluster_id: vec![1; 16], ..good.clone() }, (false, false)),
        (Grant { volume: good.volume + 1, ..good.clone() }, (true, false)),
        (Grant { epoch: good.epoch - 1, ..good.clone() }, (true, false)),
        (Grant { steward: true, ..good.clone() }, (true, false)),
        (Grant { snapshots: vec![target.snapshot.0 + 1], ..good.clone() }, (false, true)),
    ] {
        assert_eq!(allows(manager.sign(&grant).unwrap()), expected, "{grant:?}");
    }
    assert_eq!(allows(gateway.sign(&good).unwrap()), (false, false));
}
