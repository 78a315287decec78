//! Attaches volumes for clients, and answers questions about them.

use super::Shell;
use quoin_api::v1;
use quoin_gateway::convert;
use quoin_gateway::core::Attachment;
use quoin_rpc::is_unreachable;
use quoin_scsi::Reservations;
use quoin_types::collections::HashMap;
use quoin_types::{ClusterId, Epoch, InstanceId, NodeId, Purpose, SnapshotId, VolumeId};
use quoin_wire::LeaseHolder;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::{Code, Status};

/// How long an attach keeps trying to reach a cluster manager.
const ATTACH_MAX: Duration = Duration::from_secs(20);
/// The pause between attempts.
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// A volume that this gateway has.
#[derive(Debug)]
pub(super) struct Attached {
    pub(super) name: String,
    pub(super) id: VolumeId,
    pub(super) epoch: Epoch,
    /// Whether its publication forbids writing (rule P1).
    pub(super) read_only: bool,
    /// Its persistent reservations at the start of the attachment, with their revision.
    pub(super) reservations: (u64, Reservations),
}

/// The attached volumes by name.
#[derive(Default)]
pub(super) struct Volumes {
    attached: RefCell<HashMap<String, Rc<Attached>>>,
    /// Only one volume is attached at a time. A second client of the same volume then finds it attached.
    attaching: Mutex<()>,
}

impl Volumes {
    fn get(&self, name: &str) -> Option<VolumeId> {
        self.attached.borrow().get(name).map(|volume| volume.id)
    }

    pub(super) fn by_id(&self, id: VolumeId) -> Option<Rc<Attached>> {
        self.attached.borrow().values().find(|volume| volume.id == id).cloned()
    }

    fn is_read_only(&self, name: &str) -> bool {
        self.attached.borrow().get(name).is_some_and(|volume| volume.read_only)
    }

    pub(super) fn forget(&self, id: VolumeId) {
        self.attached.borrow_mut().retain(|_, volume| volume.id != id);
    }

    /// All attached volumes, by name.
    pub(super) fn attached(&self) -> Vec<Rc<Attached>> {
        let mut list: Vec<_> = self.attached.borrow().values().cloned().collect();
        list.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        list
    }
}

/// What a client is told of a volume that was attached for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Description {
    pub(super) id: VolumeId,
    pub(super) size_bytes: u64,
    pub(super) read_only: bool,
    pub(super) attachment: AttachmentInfo,
}

/// The attachment under which a gateway has a volume. Clients use it to find out whether data that they have kept is
/// still true.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct AttachmentInfo {
    pub(super) cluster: ClusterId,
    pub(super) volume: VolumeId,
    pub(super) epoch: Epoch,
    /// The first epoch since which no other gateway had the volume for clients, and no accepted write was lost.
    pub(super) unbroken_since: Epoch,
}

impl AttachmentInfo {
    /// Whether it continues an earlier attachment.
    pub(super) fn goes_on(&self) -> bool {
        self.unbroken_since < self.epoch
    }
}

/// Why a client does not get a volume, or an answer about it.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) kind: RefusalKind,
    /// The reason, for people.
    pub(super) message: String,
    /// If another gateway has the volume, its attachment there. It tells clients whether waiting for its end is of any
    /// use.
    pub(super) elsewhere: Option<AttachmentInfo>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RefusalKind {
    /// There is no such volume.
    Unknown,
    /// The gateway cannot tell or serve now, whatever the volume.
    Unavailable,
    /// The volume exists, but this client cannot have it, or not now.
    Denied,
}

impl Refusal {
    fn new(kind: RefusalKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), elsewhere: None }
    }

    fn invalid() -> Self {
        Self::new(RefusalKind::Denied, "the cluster manager sent an invalid description of the volume")
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        if std::error::Error::source(&status).is_some() {
            // It was made here, for a broken connection, and says little more than "http2 error".
            return Self::new(
                RefusalKind::Unavailable,
                format!("no cluster manager answers ({})", status.message()),
            );
        }
        let kind = match status.code() {
            Code::NotFound => RefusalKind::Unknown,
            Code::Unavailable | Code::DeadlineExceeded => RefusalKind::Unavailable,
            _ => RefusalKind::Denied,
        };
        Self::new(kind, status.message())
    }
}

/// Attaches a volume unless it already is.
pub(super) async fn attach(shell: &Rc<Shell>, name: &str) -> Result<Description, Refusal> {
    let id = match shell.volumes.get(name) {
        Some(id) => id,
        None => attach_now(shell, name).await?,
    };
    describe(shell, id)
        .ok_or_else(|| Refusal::new(RefusalKind::Unavailable, "the volume has just been detached; try again"))
}

/// A volume that this gateway has for clients.
pub(super) fn describe(shell: &Shell, id: VolumeId) -> Option<Description> {
    let (size_bytes, read_only) = (shell.core.borrow().size_bytes(id)?, shell.volumes.by_id(id)?.read_only);
    Some(Description { id, size_bytes, read_only, attachment: attachment(shell, id)? })
}

async fn attach_now(shell: &Rc<Shell>, name: &str) -> Result<VolumeId, Refusal> {
    let one_at_a_time = shell.volumes.attaching.lock().await;
    if let Some(id) = shell.volumes.get(name) {
        return Ok(id);
    }
    let ask = async {
        loop {
            match ask(shell, v1::AttachRequest { volume: name.into(), ..Default::default() }).await {
                Err(status) if is_unreachable(&status) => tokio::time::sleep(TRY_AGAIN).await,
                answer => return answer,
            }
        }
    };
    let asked = tokio::time::timeout(ATTACH_MAX, ask)
        .await
        .map_err(|_| Refusal::new(RefusalKind::Unavailable, "no cluster manager answers; try again later"))?;
    let reply = match asked {
        Ok(reply) => reply,
        Err(status) => {
            drop(one_at_a_time);
            let refusal = Refusal::from(status);
            let elsewhere = match refusal.kind {
                RefusalKind::Denied => elsewhere(shell, name).await,
                RefusalKind::Unknown | RefusalKind::Unavailable => None,
            };
            return Err(Refusal { elsewhere, ..refusal });
        }
    };
    begin(shell, &reply).ok_or_else(Refusal::invalid)
}

/// Tries once to attach a volume, unless it already is, for a client that can be sent to another gateway instead. That
/// one loses the volume if `take_over` is the epoch under which it has it.
pub(super) async fn attach_or_redirect(
    shell: &Rc<Shell>,
    id: VolumeId,
    take_over: Option<Epoch>,
) -> Result<Option<v1::Redirect>, Refusal> {
    let is_attached = || shell.core.borrow().is_attached(id);
    // First without the lock, whose holder may be waiting for a manager.
    if is_attached() {
        return Ok(None);
    }
    let _one_at_a_time = shell.volumes.attaching.lock().await;
    if is_attached() {
        return Ok(None);
    }
    let take_over_epoch = take_over.map(|epoch| epoch.0);
    let wish = v1::AttachRequest { volume_id: id.0, redirects: true, take_over_epoch, ..Default::default() };
    let reply = ask(shell, wish).await?;
    if reply.redirect.is_none() {
        begin(shell, &reply).ok_or_else(Refusal::invalid)?;
    }
    Ok(reply.redirect)
}

/// The attachment of a volume that this gateway has for clients.
pub(super) fn attachment(shell: &Shell, volume: VolumeId) -> Option<AttachmentInfo> {
    let attachment =
        shell.core.borrow().attachment(volume).filter(|attachment| !attachment.purpose.is_steward())?;
    let (epoch, unbroken_since) = (attachment.epoch, attachment.unbroken_since);
    Some(AttachmentInfo { cluster: shell.cluster.get()?, volume, epoch, unbroken_since })
}

/// The attachment under which another gateway has a volume, or the next one if this gateway was fenced.
async fn elsewhere(shell: &Rc<Shell>, name: &str) -> Option<AttachmentInfo> {
    let volume = described(shell, name).await.ok()?;
    let is_ours =
        volume.publication.is_some_and(|known| known.gateway == shell.config.id && !known.withdrawn);
    let (epoch, unbroken_since) = match volume.attachment.filter(|given| !given.steward) {
        Some(given) => (Epoch(given.epoch), convert::unbroken_since(&given)),
        None if volume.guarded && !is_ours => (Epoch(volume.epoch).next(), Epoch(volume.epoch).next()),
        None => return None,
    };
    Some(AttachmentInfo { cluster: shell.cluster.get()?, volume: VolumeId(volume.id), epoch, unbroken_since })
}

/// The ids and names of all volumes that clients can use.
pub(super) async fn list(shell: &Rc<Shell>) -> Result<Vec<(VolumeId, String)>, Refusal> {
    let (mut names, asked) =
        (Vec::new(), v1::ListVolumesRequest { without_segments: true, ..Default::default() });
    let take = |volume: v1::Volume| {
        if volume.state() == v1::VolumeState::Ready {
            names.push((VolumeId(volume.id), volume.name));
        }
    };
    let listed = shell.managers.each_volume(asked, take).await;
    listed.map_err(|status| Refusal::new(RefusalKind::Unavailable, status.message()))?;
    Ok(names)
}

/// A volume's size in bytes, and whether it is read-only. Does not attach the volume, because a client that only asks
/// does not use it.
pub(super) async fn look(shell: &Rc<Shell>, name: &str) -> Result<(u64, bool), Refusal> {
    if let Some(size_bytes) = shell.volumes.get(name).and_then(|id| shell.core.borrow().size_bytes(id)) {
        return Ok((size_bytes, shell.volumes.is_read_only(name)));
    }
    let volume = described(shell, name).await?;
    match volume.state() {
        v1::VolumeState::Ready => Ok((volume.size_bytes, is_read_only(&volume))),
        _ => Err(Refusal::new(RefusalKind::Denied, "the volume is being created or deleted")),
    }
}

/// The snapshots of a volume that clients can compare with. Without `with_snapshots`, only checks that the volume
/// exists.
pub(super) async fn snapshots(
    shell: &Rc<Shell>,
    name: &str,
    with_snapshots: bool,
) -> Result<Vec<(String, SnapshotId)>, Refusal> {
    if !with_snapshots && shell.volumes.get(name).is_some() {
        return Ok(Vec::new());
    }
    let volume = described(shell, name).await?;
    let ready = volume.snapshots.into_iter().filter(|one| one.state() == v1::SnapshotState::Ready);
    Ok(ready.map(|snapshot| (snapshot.name, SnapshotId(snapshot.id))).collect())
}

/// A volume's name. The cluster managers are only asked if it is not attached.
pub(super) async fn name_of(shell: &Rc<Shell>, id: VolumeId) -> Result<String, Refusal> {
    if let Some(volume) = shell.volumes.by_id(id) {
        return Ok(volume.name.clone());
    }
    let unheard = || Refusal::new(RefusalKind::Unavailable, "no cluster manager has answered yet");
    let volume = v1::VolumeRef { cluster_id: shell.cluster.get().ok_or_else(unheard)?.0.to_vec(), id: id.0 };
    Ok(get(shell, v1::GetVolumeRequest { name: String::new(), volume: Some(volume) }).await?.name)
}

/// Asks the cluster managers for a volume.
async fn described(shell: &Rc<Shell>, name: &str) -> Result<v1::Volume, Refusal> {
    get(shell, v1::GetVolumeRequest { name: name.into(), volume: None }).await
}

async fn get(shell: &Rc<Shell>, request: v1::GetVolumeRequest) -> Result<v1::Volume, Refusal> {
    let ask =
        shell.managers.cluster(async |mut client| Ok(client.get_volume(request.clone()).await?.into_inner()));
    ask.await.map_err(Refusal::from)
}

/// Asks for an attachment in the name of this gateway.
async fn ask(shell: &Rc<Shell>, wish: v1::AttachRequest) -> Result<v1::AttachReply, Status> {
    let request = v1::AttachRequest {
        gateway: shell.config.id.clone(),
        instance: shell.core.borrow().instance().as_bytes().to_vec(),
        knows_publications: true,
        machine: shell.machine.clone(),
        gone: shell.instance_lock.gone(),
        ..wish
    };
    shell.managers.agent(async |mut client| Ok(client.attach(request.clone()).await?.into_inner())).await
}

fn begin(shell: &Rc<Shell>, reply: &v1::AttachReply) -> Option<VolumeId> {
    let volume = reply.volume.as_ref()?;
    let spec = convert::spec(volume, &reply.nodes)?;
    let (name, reservations) = (&volume.name, convert::reservations(volume)?);
    let given = volume.attachment.as_ref()?;
    let (epoch, unbroken_since) = (Epoch(given.epoch), convert::unbroken_since(given));
    let previous = InstanceId::from_slice(&reply.previous_instance)
        .map(|instance| LeaseHolder { instance, epoch: Epoch(reply.previous_epoch) });
    let void = previous.filter(|holder| shell.instance_lock.is_gone(holder.instance));
    shell.cluster.set(Some(ClusterId::from_slice(&reply.cluster_id)?));
    let id = spec.id;
    tracing::info!(volume = name, %id, %epoch, %unbroken_since, former_lease_voided = void.is_some(), "attaching");
    let attached = Attached { name: name.clone(), id, epoch, read_only: is_read_only(volume), reservations };
    shell.volumes.attached.borrow_mut().insert(name.clone(), Rc::new(attached));
    shell.event(|core, now| {
        for node in &reply.nodes {
            core.on_address(NodeId(node.node), &node.data_address);
        }
        let revision = volume.revision;
        let attachment = Attachment { epoch, unbroken_since, void, purpose: Purpose::Clients, revision };
        core.attach(spec, attachment, now);
    });
    Some(id)
}

fn is_read_only(volume: &v1::Volume) -> bool {
    volume.publication.as_ref().is_some_and(|publication| publication.read_only)
}
