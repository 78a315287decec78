//! Applies the access rules to NBD clients: in the handshake, and to open sessions when the rules change.

use crate::access_file::{AccessError, NbdAccessFile, REFRESH_RULES};
use crate::metrics::Metrics;
use crate::socket::{ClientSocket, Peer};
use crate::{Gateway, Shell, volumes};
use quoin_api::v1;
use quoin_gateway::access::{NbdClient, NbdRights, NbdRules, Origin};
use quoin_gateway::control::{OpenError, OpenErrorKind};
use quoin_gateway::nbd::exported_volume;
use quoin_nbd::{ExportError, ExportErrorKind};
use quoin_os::clock;
use quoin_service::loopback::LoopbackUsers;
use quoin_tls::Session;
use quoin_types::{SnapshotName, VolumeId, import_name};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::watch;

/// What all handshakes of a gateway with an access file share.
pub(crate) struct Access {
    file: NbdAccessFile,
    /// Brings new rules to the sessions on all threads.
    in_use: watch::Sender<Arc<NbdRules>>,
}

impl Access {
    pub(crate) fn open(path: &Path) -> Result<Self, AccessError> {
        let file = NbdAccessFile::open(Some(path))?;
        Ok(Self { in_use: watch::Sender::new(file.rules()), file })
    }

    fn current_rules(&self, metrics: &Metrics) -> Arc<NbdRules> {
        match self.file.refresh() {
            Some(true) => {
                self.in_use.send_replace(self.file.rules());
                metrics.nbd_reloads.inc();
            }
            Some(false) => {
                metrics.nbd_reloads_failed.inc();
            }
            None => {}
        }
        self.file.rules()
    }
}

/// Applies changes of the access file to the sessions that exist.
pub(crate) async fn watch_rules(gateway: Rc<Gateway>) {
    let Some(access) = &gateway.nbd_access else { return };
    loop {
        tokio::time::sleep(REFRESH_RULES).await;
        access.current_rules(&gateway.shell.metrics);
    }
}

/// Decides what one client gets in its handshake.
pub(super) struct Gate<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) socket: &'a ClientSocket,
    pub(super) peer: Peer,
}

/// A client's permission to use an export.
pub(super) struct Pass {
    pub(super) rights: NbdRights,
    /// `None` without an access file.
    terms: Option<Terms>,
}

struct Terms {
    rules: watch::Receiver<Arc<NbdRules>>,
    client: NbdClient,
    volume: String,
}

impl Gate<'_> {
    /// Not remembered, because TLS may begin between two options.
    fn client(&self) -> NbdClient {
        let origin = match self.peer {
            Peer::Tcp(address) | Peer::Initiator(address) => Origin::Network(address.ip()),
            Peer::Unix(process) => Origin::Unix(process.map(|(_, user)| user)),
        };
        NbdClient {
            origin,
            certificate_names: self.socket.ask_tls(Session::certificate_names).unwrap_or_default(),
            psk_identity: self.socket.ask_tls(Session::psk_identity).flatten(),
        }
    }

    /// The client may not be told the reason, so this is where an operator finds it.
    fn note_refusal(&self, client: &NbdClient, export: &str, reason: &str) {
        self.gateway.shell.metrics.nbd_refusals.inc();
        let Some(left_out) = self.gateway.nbd_refusals.count(clock::now()) else { return };
        if left_out > 0 {
            tracing::warn!(count = left_out, "more NBD clients were refused than were logged");
        }
        let names = client.certificate_names.join(", ");
        let certificate = Some(names.as_str()).filter(|names| !names.is_empty());
        let psk_identity = client.psk_identity.as_deref();
        tracing::warn!(peer = %self.peer, certificate, psk_identity, export, reason, "an NBD client is refused");
    }

    /// Refuses the machine's other users on loopback. The answer is the same for every export, so it can give the reason.
    async fn check_user(&self, export: &str) -> Result<(), OpenError> {
        let Peer::Tcp(address) = self.peer else { return Ok(()) };
        let users = match (&self.gateway.shell.config.loopback_users, &self.gateway.nbd_access) {
            (Some(users), _) => users,
            (None, Some(_)) => return Ok(()),
            (None, None) => &LoopbackUsers::OwnAnd(Vec::new()),
        };
        let client = self.client();
        if !client.certificate_names.is_empty() || client.psk_identity.is_some() {
            return Ok(());
        }
        self.socket.check_user(address, users).await.map_err(|reason| {
            self.note_refusal(&client, export, &reason);
            OpenError::new(OpenErrorKind::Denied, reason)
        })
    }

    /// The names of the volumes that the client may use.
    pub(super) async fn list(&self) -> Result<Vec<String>, OpenError> {
        self.check_user("").await?;
        let shell = &self.gateway.shell;
        let mut names: Vec<String> =
            volumes::list(shell, |_| true).await?.into_iter().map(|(_, name)| name).collect();
        if let Some(access) = &self.gateway.nbd_access {
            let (rules, client) = (access.current_rules(&shell.metrics), self.client());
            names.retain(|name| rules.grant(&client, name).is_some());
        }
        Ok(names)
    }

    /// Must come before anything else is done about an export. Pass all errors through [`Gate::conceal`].
    pub(super) async fn admit(&self, export: &str) -> Result<Pass, OpenError> {
        self.check_user(export).await?;
        let Some(access) = &self.gateway.nbd_access else {
            return Ok(Pass {
                rights: NbdRights { writes: true, snapshots: true, write_back: false },
                terms: None,
            });
        };
        let (shell, (name, _)) = (&self.gateway.shell, exported_volume(export));
        let snapshot = SnapshotName::parse(name);
        let volume = match snapshot {
            None => import_name::split(name).0.to_owned(),
            Some(SnapshotName::Words(volume, _)) => volume.to_owned(),
            Some(SnapshotName::Ids(volume, _)) => name_of(shell, volume).await?,
        };
        let client = self.client();
        let reason = match access.current_rules(&shell.metrics).grant(&client, &volume) {
            Some(rights) if rights.snapshots || snapshot.is_none() => {
                let terms = Terms { rules: access.in_use.subscribe(), client, volume };
                return Ok(Pass { rights, terms: Some(terms) });
            }
            Some(_) => "its rule in `nbd_access_file` lacks `snapshots = true`",
            None => "no [[allow]] rule in `nbd_access_file` gives it the volume",
        };
        self.note_refusal(&client, export, reason);
        Err(OpenError::new(OpenErrorKind::Unknown, reason))
    }

    /// Gives unknown and forbidden exports the same words, so that clients do not learn which exist.
    pub(super) fn conceal(&self, export: &str, error: &OpenError) -> ExportError {
        if self.gateway.nbd_access.is_none() || error.kind != OpenErrorKind::Unknown {
            return ExportError::from(error);
        }
        let message =
            format!("there is no export `{export}`, or the gateway's access rules hide it from this client");
        ExportError::new(ExportErrorKind::Unknown, message)
    }
}

async fn name_of(shell: &Shell, volume: VolumeId) -> Result<String, OpenError> {
    volumes::patiently(async || {
        let cluster = shell.control.borrow().cluster();
        let cluster = cluster.ok_or_else(|| {
            OpenError::new(OpenErrorKind::Unavailable, "no cluster manager has answered yet")
        })?;
        volumes::name_of(shell, v1::VolumeRef { cluster_id: cluster.0.to_vec(), id: volume.0 }).await
    })
    .await
}

impl Pass {
    /// Waits until the rules no longer allow what a session has. They may have changed during its handshake already.
    pub(super) async fn revoked(self, needed: NbdRights) {
        if let Some(Terms { mut rules, client, volume }) = self.terms {
            let is_lost = |rules: &Arc<NbdRules>| {
                rules.grant(&client, &volume).is_none_or(|rights| !rights.cover(needed))
            };
            if rules.wait_for(is_lost).await.is_ok() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }
}
