//! Carries out the steps of a [`Locator`], which finds the target for an authenticated login.

use super::Incoming;
use super::served::Served;
use crate::{manager, volumes};
use quoin_gateway::control::AttachFor;
use quoin_gateway::iscsi::locate::{Context, Event, LOGIN_WAIT_MAX, Locator, Outcome, Step};
use quoin_gateway::iscsi::login::Applicant;
use quoin_gateway::shards::Shard;
use quoin_types::{Epoch, VolumeId};
use std::io::ErrorKind::{ConnectionRefused, ConnectionReset};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// How long another gateway's portal may take to refuse a connection.
const PROBE_MAX: Duration = Duration::from_millis(100);

type Attachment = (VolumeId, Epoch);

/// Decides a login. Also returns its volume's attachment, if that is here.
pub(super) async fn find(incoming: &Incoming<'_>, applicant: &Applicant) -> (Outcome, Option<Attachment>) {
    let mut locator = Locator::new(applicant.clone(), incoming.socket.local_address());
    // A client is not displaced while it waits for the gateway.
    incoming.permit.set_stranger(false);
    let found = timeout(LOGIN_WAIT_MAX, run(incoming, &mut locator)).await;
    incoming.permit.set_stranger(true);
    found.unwrap_or_else(|_| {
        let congestion = incoming.gateway.attaching.congestion();
        (
            congestion.map_or_else(|| locator.timed_out(), |reason| Outcome::Unavailable(reason.to_owned())),
            None,
        )
    })
}

async fn run(incoming: &Incoming<'_>, locator: &mut Locator) -> (Outcome, Option<Attachment>) {
    let (shell, mut event) = (incoming.shell, Event::Start);
    loop {
        let (step, attachment) = advance(incoming, locator, event).await;
        event = match step {
            Step::LookUp(volume) => Event::LookedUp(volumes::name_of(shell, volume).await),
            Step::Announce(request) => {
                Event::Announced { refused: manager::is_login_refused(shell, request).await }
            }
            Step::Attach(client) => {
                let result = volumes::attach(incoming.gateway, &client, None).await;
                if matches!((&client, &result), (AttachFor::Login { take_over: Some(_), .. }, Ok(None))) {
                    shell.metrics.iscsi.takeovers.inc();
                }
                Event::Attached(result)
            }
            Step::Probe(portal) => Event::Probed { refused: refuses(portal).await },
            Step::Pause(time) => {
                sleep(time).await;
                Event::Start
            }
            Step::Done(outcome) => return (outcome, attachment),
        };
    }
}

/// Takes a step on the shard that has the volume.
async fn advance(incoming: &Incoming<'_>, locator: &mut Locator, event: Event) -> (Step, Option<Attachment>) {
    let (shards, socket) = (&incoming.gateway.shards, &incoming.socket);
    let volume = locator.volume(&incoming.shell.control.borrow());
    let shard = volume.map_or(Shard::FIRST, |volume| shards.home(volume));
    let (mut copy, has_hung_up) = (locator.clone(), socket.has_hung_up());
    let advanced = shards.ask(shard, move |shell| {
        let served = volume.and_then(|volume| Served::of(shell, volume));
        let step = shell.handle(|core, now| {
            let mut target = served.as_ref().map(|served| served.target.borrow_mut());
            let context = Context {
                control: &mut shell.control.borrow_mut(),
                core,
                rules: &shell.iscsi.rules(),
                target: target.as_deref_mut(),
                has_nbd_clients: volume.is_some_and(|volume| shell.clients.nbd_peers().contains_key(&volume)),
                has_hung_up,
                now,
            };
            copy.advance(event, context)
        });
        (copy, step, served.map(|served| (served.volume.id, served.volume.epoch)))
    });
    let (advanced, step, attachment) = advanced.await;
    *locator = advanced;
    // The shard may have taken a while.
    if matches!(step, Step::Done(_)) && socket.has_hung_up() {
        (locator.abandoned(), None)
    } else {
        (step, attachment)
    }
}

/// Whether nothing listens at another gateway's portal.
async fn refuses(portal: SocketAddr) -> bool {
    let connected = timeout(PROBE_MAX, TcpStream::connect(portal)).await;
    matches!(connected, Ok(Err(error)) if matches!(error.kind(), ConnectionRefused | ConnectionReset))
}
