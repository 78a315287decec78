//! Runs a login: answers its questions from the access rules, and from where the volume is.

use super::connection::Admitted;
use super::metrics::Outcome;
use super::{Incoming, LOGIN_READ_BYTES, current_rules, locate};
use crate::front_end::Ended;
use bytes::{Bytes, BytesMut};
use quoin_gateway::iscsi::FIRST_WINDOW;
use quoin_gateway::iscsi::locate::Outcome as Located;
use quoin_gateway::iscsi::login::{Applicant, Denial};
use quoin_iscsi::{Caller, Login, RANDOM_BYTES, Refusal, Session, Step};
use quoin_transport::Queue;
use std::io;
use std::num::NonZeroU16;
use std::time::Duration;

/// How long a failed authentication waits for its answer, whatever was wrong.
const FAILURE_DELAY: Duration = Duration::from_millis(250);

/// A login that has succeeded.
pub(super) struct LoggedIn {
    pub(super) applicant: Applicant,
    pub(super) tsih: NonZeroU16,
    pub(super) session: Box<Session>,
    /// `None` for discovery.
    pub(super) admitted: Option<Admitted>,
}

struct Attempt<'a> {
    incoming: &'a Incoming<'a>,
    login: Login,
    tsih: NonZeroU16,
    applicant: Option<Applicant>,
    /// The CHAP user that the initiator claims to be.
    user: Option<String>,
    denial: Option<Denial>,
    admitted: Option<Admitted>,
}

/// `None` if the login ends without a session.
pub(super) async fn run(incoming: &Incoming<'_>, input: &mut BytesMut) -> Result<Option<LoggedIn>, Ended> {
    let mut attempt = Attempt::new(incoming)?;
    loop {
        match attempt.login.advance(input)? {
            Step::NeedMore => {
                if incoming.socket.fill(input, LOGIN_READ_BYTES).await? == 0 {
                    attempt.abandoned();
                    return Ok(None);
                }
            }
            Step::Send(bytes) => attempt.send(bytes).await?,
            Step::Introduced(caller) => {
                match attempt.set_applicant(caller).authentication(&current_rules(incoming.gateway)) {
                    Ok(authentication) => attempt.login.require(authentication),
                    Err(denial) => attempt.deny(denial),
                }
            }
            Step::Credentials { user } => {
                attempt.login.credentials(incoming.shell.iscsi.rules().credentials(&user));
                attempt.user = Some(user);
            }
            Step::Open(caller) => {
                if let Err(reason) = attempt.open(caller).await {
                    attempt.failed(Outcome::Unavailable, &reason);
                    return Ok(None);
                }
            }
            Step::FullFeature(session) => {
                let Attempt { applicant, tsih, admitted, .. } = attempt;
                incoming.shell.metrics.iscsi.login(if admitted.is_some() {
                    Outcome::Accepted
                } else {
                    Outcome::Discovery
                });
                return Ok(applicant.map(|applicant| LoggedIn { applicant, tsih, session, admitted }));
            }
            Step::Close(_) => return Ok(None),
        }
    }
}

impl<'a> Attempt<'a> {
    fn new(incoming: &'a Incoming<'a>) -> io::Result<Self> {
        let mut random = [0; RANDOM_BYTES];
        getrandom::fill(&mut random).map_err(|error| io::Error::other(error.to_string()))?;
        let login = Login::new(random, FIRST_WINDOW);
        let tsih = incoming.gateway.portal.next_tsih();
        Ok(Self { incoming, login, tsih, applicant: None, user: None, denial: None, admitted: None })
    }

    fn set_applicant(&mut self, caller: Caller) -> &Applicant {
        self.applicant.insert(Applicant { caller, address: self.incoming.peer.ip().to_canonical() })
    }

    /// Decides the login. An error is the reason why it gets no answer.
    async fn open(&mut self, caller: Caller) -> Result<(), String> {
        let incoming = self.incoming;
        let applicant = self.set_applicant(caller);
        if let (Some(users), None) = (&incoming.shell.config.loopback_users, &applicant.caller.user)
            && let Err(reason) = incoming.socket.check_user(incoming.peer, users).await
        {
            self.deny(Denial::LocalUser(reason));
            return Ok(());
        }
        let Some(target) = &applicant.caller.target else {
            match applicant.check_new(|_, _| false) {
                Ok(()) => self.login.accept(self.tsih),
                Err(denial) => self.deny(denial),
            }
            return Ok(());
        };
        match locate::find(incoming, applicant).await {
            (Located::Serve(grant), attachment) => {
                let (volume, epoch) = attachment.expect("only a target serves");
                self.admitted = Some(Admitted { volume, epoch, grant });
                self.login.accept(self.tsih);
            }
            (Located::Deny(denial), _) => self.deny(denial),
            (Located::Unavailable(reason), _) => return Err(reason),
            (Located::Redirect(address), _) => {
                let (peer, initiator) = (incoming.peer, &applicant.caller.initiator);
                tracing::info!(%peer, initiator, target_name = target, to = address, "an iSCSI login is redirected");
                incoming.shell.metrics.iscsi.login(Outcome::Redirected);
                self.login.redirect(&address);
            }
        }
        Ok(())
    }

    fn deny(&mut self, denial: Denial) {
        self.login.refuse(denial.refusal());
        self.denial = Some(denial);
    }

    async fn send(&self, bytes: Bytes) -> io::Result<()> {
        if let Some(refusal) = self.login.refusal() {
            let reason =
                self.denial.as_ref().map(Denial::to_string).or(self.login.fault().map(str::to_owned));
            self.failed(refusal.into(), &reason.unwrap_or_else(|| refusal.to_string()));
            if refusal == Refusal::AuthenticationFailed {
                tokio::time::sleep(FAILURE_DELAY).await;
            }
        }
        let mut queue = Queue::default();
        queue.push_payload(bytes);
        queue.send_all(&*self.incoming.socket).await
    }

    /// Connections that say nothing, such as health checks, are not worth a line.
    fn abandoned(&self) {
        if self.applicant.is_some() {
            let reason = match self.user {
                Some(_) => {
                    "the initiator left after CHAP; if it uses mutual CHAP, check `target_user` and `target_secret`"
                }
                None => "the initiator left in the middle of the login",
            };
            self.failed(Outcome::Abandoned, reason);
        }
    }

    fn failed(&self, outcome: Outcome, reason: &str) {
        let Incoming { gateway, shell, peer, .. } = self.incoming;
        shell.metrics.iscsi.login(outcome);
        let caller = self.applicant.as_ref().map(|applicant| &applicant.caller);
        gateway.portal.refusals.write(*peer, caller, self.user.as_deref(), reason);
    }
}
