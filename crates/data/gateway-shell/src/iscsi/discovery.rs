//! Discovery sessions. They have no volume, so they may be displaced, and end when they are idle.

use super::{Incoming, LOGIN_READ_BYTES};
use crate::front_end::Ended;
use crate::{Shell, volumes};
use bytes::BytesMut;
use quoin_gateway::iscsi::login::Applicant;
use quoin_iscsi::{Event, Session, Target, Wanted};
use quoin_transport::Queue;
use std::ops::ControlFlow;
use std::time::Duration;

/// The pause between attempts to get the list of volumes.
const TRY_AGAIN: Duration = Duration::from_millis(200);

pub(super) async fn run(
    incoming: &Incoming<'_>,
    applicant: &Applicant,
    mut session: Box<Session>,
    input: &mut BytesMut,
) -> Result<(), Ended> {
    let limit = incoming.shell.config.limits.handshake_timeout;
    while incoming.without_volume(limit, turn(incoming, applicant, &mut session, input)).await?
        == Some(ControlFlow::Continue(()))
    {}
    Ok(())
}

/// Answers a request, or waits for more bytes.
async fn turn(
    incoming: &Incoming<'_>,
    applicant: &Applicant,
    session: &mut Session,
    input: &mut BytesMut,
) -> Result<ControlFlow<()>, Ended> {
    tokio::task::coop::consume_budget().await;
    let mut output = BytesMut::new();
    let event = session.next_event(input, &mut output);
    if let Ok(Some(Event::SendTargets(wanted))) = &event {
        session.send_targets(&targets(incoming.shell, applicant, wanted).await, &mut output);
    }
    let mut queue = Queue::default();
    queue.push_payload(output.freeze());
    queue.send_all(&*incoming.socket).await?;
    Ok(match event? {
        Some(Event::LoggedOut) => ControlFlow::Break(()),
        None if incoming.socket.fill(input, LOGIN_READ_BYTES).await? == 0 => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    })
}

/// Waits for the cluster managers rather than send a partial list, because initiators forget the missing targets.
async fn targets(shell: &Shell, applicant: &Applicant, wanted: &Wanted) -> Vec<Target> {
    loop {
        let has_names = shell.control.borrow().naming().is_some();
        if has_names
            && let Ok(volumes) = volumes::list(shell, |volume| !volume.shared).await
            && let Some(targets) =
                shell.control.borrow().discover(applicant, wanted, &shell.iscsi.rules(), &volumes)
        {
            return targets;
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
}
