//! The handshake: answers a client's questions about exports, until it has chosen one.

use super::access::{Gate, Pass};
use super::{Chosen, Exported, HANDSHAKE_READ_BYTES};
use crate::clients::Arriving;
use crate::front_end::Ended;
use crate::socket::{ClientSocket, Peer};
use crate::{Gateway, Shell, keys, snapshots, volumes};
use bytes::BytesMut;
use quoin_gateway::control::{OpenError, OpenErrorKind};
use quoin_gateway::nbd::{SHARED_SUFFIX, export_info, exported_volume, snapshot_info};
use quoin_nbd::{
    ExportError, ExportInfo, ExportSnapshot, ExportSummary, Handshake, Limits, OpenKind, Step, TlsPolicy,
    freeze,
};
use quoin_service::admission::Permit;
use quoin_transport::Outbox;
use quoin_types::SnapshotName;
use std::rc::Rc;

/// Runs the handshake until an export is chosen; `None` if the client leaves without one.
pub(super) async fn run(
    gateway: &Gateway,
    socket: &Rc<ClientSocket>,
    peer: Peer,
    permit: &Permit,
    arriving: &Arriving,
    input: &mut BytesMut,
) -> Result<Option<(Chosen, Pass)>, Ended> {
    let shell = &gateway.shell;
    let mut handshake = Handshake::with_tls(Limits::default(), tls_policy(shell, socket));
    let outbox = Outbox::new(socket.clone());
    let gate = Gate { gateway, socket: socket.as_ref(), peer };
    let mut exported = None;
    loop {
        match handshake.advance(input)? {
            Step::NeedMore { missing } => {
                if socket.fill(input, missing.max(HANDSHAKE_READ_BYTES)).await? == 0 {
                    return Ok(None);
                }
            }
            Step::Send(bytes) => {
                outbox.with(|queue| queue.push_payload(bytes));
                outbox.drain().await?;
            }
            Step::StartTls => {
                let credentials = gateway.tls.as_ref().expect("TLS is offered only with credentials");
                socket.start_tls(credentials.session(&shell.metrics)?, input).await?;
                handshake.tls_started();
            }
            // A client is not displaced while it waits for the gateway. After that it may be, unless transmission
            // begins.
            Step::ListExports => {
                permit.set_stranger(false);
                let volumes = gate.list().await;
                permit.set_stranger(true);
                let list = volumes.map(|all| all.into_iter().map(summary).collect::<Vec<_>>());
                handshake.answer_list(list.as_deref().map_err(ExportError::from));
            }
            Step::MetaContexts { export, with_snapshots } => {
                permit.set_stranger(false);
                let snapshots = comparable(&gate, &export, with_snapshots).await;
                permit.set_stranger(true);
                handshake.answer_contexts(snapshots.as_deref().map_err(|error| gate.conceal(&export, error)));
            }
            Step::OpenExport { name, kind } => {
                permit.set_stranger(false);
                let answer =
                    open_if_allowed(&gate, &name, kind, arriving).await.map(|(info, opened, pass)| {
                        exported = opened.map(|opened| (opened, pass));
                        info
                    });
                handshake.answer_open(answer.map_err(|error| gate.conceal(&name, &error)));
                permit.set_stranger(true);
            }
            Step::Transmission { export, negotiated } => {
                permit.set_stranger(false);
                return Ok(exported.map(|(exported, pass)| (Chosen { exported, export, negotiated }, pass)));
            }
            Step::Close(_) => return Ok(None),
        }
    }
}

/// The snapshots that an export can be compared with.
async fn comparable(
    gate: &Gate<'_>,
    export: &str,
    with_snapshots: bool,
) -> Result<Vec<ExportSnapshot>, OpenError> {
    let (gateway, rights) = (gate.gateway, gate.admit(export).await?.rights);
    let (name, _) = exported_volume(export);
    let all = match SnapshotName::parse(name) {
        Some(snapshot) => snapshots::find(&gateway.shell, snapshot).await?.earlier,
        None => volumes::snapshots(gateway, name, with_snapshots).await?,
    };
    let visible = all.into_iter().filter(|_| rights.snapshots);
    Ok(visible.map(|(name, id)| ExportSnapshot { name, key: id.0 }).collect())
}

async fn open_if_allowed(
    gate: &Gate<'_>,
    export: &str,
    kind: OpenKind,
    arriving: &Arriving,
) -> Result<(ExportInfo, Option<Exported>, Pass), OpenError> {
    if let Some(name) = export.strip_suffix(freeze::SUFFIX) {
        return take_offer(gate, export, name).await;
    }
    if let Some(name) = export.strip_suffix(SHARED_SUFFIX) {
        return confirm_shared(gate, export, name).await;
    }
    let pass = gate.admit(export).await?;
    let (mut info, exported) = open(gate.gateway, export, kind, arriving).await?;
    info.read_only |= !pass.rights.writes;
    Ok((info, exported, pass))
}

/// An offer to freeze never attaches its volume. It can delay snapshots, so it takes the right to write.
async fn take_offer(
    gate: &Gate<'_>,
    export: &str,
    name: &str,
) -> Result<(ExportInfo, Option<Exported>, Pass), OpenError> {
    let pass = gate.admit(name).await?;
    if !pass.rights.writes || !gate.gateway.shell.config.freeze_filesystems {
        return Err(OpenError::new(
            OpenErrorKind::Denied,
            "freezing is turned off, or this client may only read",
        ));
    }
    let volume = volumes::describe(gate.gateway, name).await?;
    let info = export_info(export, volume.size_bytes, false, Some(volume.attachment));
    Ok((info, Some(Exported::Freezer(volume)), pass))
}

/// This needs no manager and takes no turn.
async fn confirm_shared(
    gate: &Gate<'_>,
    export: &str,
    name: &str,
) -> Result<(ExportInfo, Option<Exported>, Pass), OpenError> {
    let pass = gate.admit(name).await?;
    if !volumes::describe(gate.gateway, name).await?.is_shared {
        return Err(OpenError::new(OpenErrorKind::Unknown, "the volume is not shared"));
    }
    Ok((export_info(export, 0, true, None), None, pass))
}

/// Describes an export. A volume is attached, unless the client only asks about it.
async fn open(
    gateway: &Gateway,
    export: &str,
    kind: OpenKind,
    arriving: &Arriving,
) -> Result<(ExportInfo, Option<Exported>), OpenError> {
    let (name, _) = exported_volume(export);
    if let Some(snapshot) = SnapshotName::parse(name) {
        let found = snapshots::find(&gateway.shell, snapshot).await?;
        let info = snapshot_info(export, found.cluster, found.of, found.location.size_bytes());
        // A client that only asks needs no key, and opens nothing.
        if kind == OpenKind::Info {
            return Ok((info, None));
        }
        let cipher = keys::unwrap(&gateway.shell, found.wrapped_key.as_slice()).await?.pop();
        return Ok((info, Some(Exported::Snapshot(found.of, found.location, cipher))));
    }
    if kind == OpenKind::Info {
        let (size_bytes, read_only) = volumes::info(gateway, name).await?;
        return Ok((export_info(export, size_bytes, read_only, None), None));
    }
    let volume = volumes::open(gateway, name, arriving).await?;
    let info = export_info(export, volume.size_bytes, volume.read_only, Some(volume.attachment));
    Ok((info, Some(Exported::Volume(volume))))
}

fn tls_policy(shell: &Shell, socket: &ClientSocket) -> TlsPolicy {
    match &shell.config.tls {
        None => TlsPolicy::Off,
        Some(tls) if tls.required && !socket.is_local() => TlsPolicy::Required,
        Some(_) => TlsPolicy::Available,
    }
}

fn summary(name: String) -> ExportSummary {
    ExportSummary { name, description: String::new() }
}
