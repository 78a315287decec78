//! The handshake: answers a client's questions about exports, until it has chosen one.

use super::{Chosen, HANDSHAKE_READ_BYTES};
use crate::Shell;
use crate::front_end::Ended;
use crate::socket::ClientSocket;
use crate::volumes;
use bytes::BytesMut;
use quoin_gateway::nbd::{export_info, exported_volume};
use quoin_nbd::{ExportError, ExportSnapshot, ExportSummary, Handshake, Limits, OpenKind, Step, TlsPolicy};
use quoin_service::admission::Permit;
use quoin_transport::Outbox;
use std::rc::Rc;

/// Runs the handshake until an export is chosen; `None` if the client leaves without one.
pub(super) async fn run(
    shell: &Rc<Shell>,
    socket: &Rc<ClientSocket>,
    permit: &Permit,
    input: &mut BytesMut,
) -> Result<Option<Chosen>, Ended> {
    let mut handshake = Handshake::with_tls(Limits::default(), tls_policy(shell, socket));
    let outbox = Outbox::new(socket.clone());
    let mut attached = None;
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
                let credentials = shell.tls.as_ref().expect("TLS is offered only with credentials");
                socket.start_tls(credentials.session(&shell.metrics)?, input).await?;
                handshake.tls_started();
            }
            // A client is not displaced while it waits for the gateway. After that it may be, unless transmission
            // begins.
            Step::ListExports => {
                permit.set_stranger(false);
                let volumes = volumes::list(shell).await;
                permit.set_stranger(true);
                let list =
                    volumes.map(|all| all.into_iter().map(|(_, name)| summary(name)).collect::<Vec<_>>());
                handshake.answer_list(list.as_deref().map_err(ExportError::from));
            }
            Step::MetaContexts { export, with_snapshots } => {
                let (volume, _) = exported_volume(&export);
                permit.set_stranger(false);
                let snapshots = volumes::snapshots(shell, volume, with_snapshots).await;
                permit.set_stranger(true);
                let snapshots = snapshots.map(|all| {
                    all.into_iter().map(|(name, id)| ExportSnapshot { name, key: id.0 }).collect::<Vec<_>>()
                });
                handshake.answer_contexts(snapshots.as_deref().map_err(ExportError::from));
            }
            Step::OpenExport { name, kind } => {
                let (volume, _) = exported_volume(&name);
                permit.set_stranger(false);
                let answer = if kind == OpenKind::Info {
                    volumes::info(shell, volume)
                        .await
                        .map(|(size_bytes, read_only)| export_info(&name, size_bytes, read_only, None))
                } else {
                    let volume = volumes::open(shell, volume).await;
                    volume.map(|volume| {
                        attached = Some(volume);
                        export_info(&name, volume.size_bytes, volume.read_only, Some(volume.attachment))
                    })
                };
                handshake.answer_open(answer.map_err(|error| ExportError::from(&error)));
                permit.set_stranger(true);
            }
            Step::Transmission { export, negotiated } => {
                permit.set_stranger(false);
                return Ok(attached.map(|volume| Chosen { volume, export, negotiated }));
            }
            Step::Close(_) => return Ok(None),
        }
    }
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
