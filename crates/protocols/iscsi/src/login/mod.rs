//! The login phase (6.3): from a new connection to a session. Who may log in where is the caller's decision.

pub(crate) mod chap;
mod negotiation;
mod refusal;
mod request;
mod security;

pub use refusal::Refusal;
pub use request::{Caller, Stage};
pub use security::{Authentication, RANDOM_BYTES};

use crate::keys::{TARGET_ADDRESS, TARGET_NAME, TARGET_PORTAL_GROUP_TAG};
use crate::limits::{LOGIN_REQUESTS_MAX, SEGMENT_BYTES_DEFAULT};
use crate::numbering::Numbering;
use crate::pdu::{Digests, Header, field, flag, opcode};
use crate::text::{self, Collector, Pairs};
use crate::{PORTAL_GROUP_TAG, ProtocolError, Session};
use bytes::{Bytes, BytesMut};
use chap::Credentials;
use negotiation::Negotiation;
use refusal::Fault;
use security::{Claim, Security};
use std::mem;
use std::num::NonZeroU16;

const SEGMENT_BYTES: usize = SEGMENT_BYTES_DEFAULT as usize;
const MOVED_TEMPORARILY: u32 = 0x0101;

/// What a login needs next.
#[derive(Debug)]
pub enum Step {
    /// More bytes from the initiator.
    NeedMore,
    /// Send these bytes.
    Send(Bytes),
    /// The initiator has said who it is, and proven nothing. Answer with [`Login::require`] or [`Login::refuse`].
    Introduced(Caller),
    /// Answer with [`Login::credentials`].
    Credentials {
        /// The CHAP user that the initiator claims to be.
        user: String,
    },
    /// Only the last response is missing. Answer with [`Login::accept`], [`Login::redirect`] or [`Login::refuse`].
    Open(Caller),
    /// The login has succeeded. What is left in the input belongs to the session.
    FullFeature(Box<Session>),
    /// Close the connection.
    Close(CloseReason),
}

/// Why a login ends without a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseReason {
    /// It has failed.
    Refused(Refusal),
    /// The initiator was sent to another portal.
    Redirected,
}

enum State {
    Reading,
    Introduced(Pairs),
    Claimed(Claim),
    Opening,
    Accepted,
    Closed(CloseReason),
}

/// One connection's login.
///
/// Call [`advance`](Self::advance) until it returns a session or the end. A question is repeated until it is answered,
/// so the answer may come later. Answering a question that was not asked panics.
pub struct Login {
    state: State,
    /// The latest request, and how many there were.
    request: Header,
    requests: u32,
    stage: Stage,
    /// The stage that the latest request wants to move to.
    next: Option<Stage>,
    caller: Option<Caller>,
    security: Security,
    negotiation: Negotiation,
    numbering: Numbering,
    collector: Collector,
    /// Answers that are not in a response yet.
    answers: BytesMut,
    unsent: BytesMut,
    fault: Option<&'static str>,
}

impl Login {
    /// `random` must be fresh and unpredictable. `window` is how many commands the session allows at first.
    pub fn new(random: [u8; RANDOM_BYTES], window: u32) -> Self {
        Self {
            state: State::Reading,
            request: Header::new(opcode::LOGIN, 0, 0),
            requests: 0,
            stage: Stage::Security,
            next: None,
            caller: None,
            security: Security::new(random),
            negotiation: Negotiation::default(),
            numbering: Numbering::new(window),
            collector: Collector::default(),
            answers: BytesMut::new(),
            unsent: BytesMut::new(),
            fault: None,
        }
    }

    /// Takes at most one request from the input, and says what is next.
    pub fn advance(&mut self, input: &mut BytesMut) -> Result<Step, ProtocolError> {
        if self.unsent.is_empty() && matches!(self.state, State::Reading) {
            self.read(input)?;
        }
        Ok(match &self.state {
            _ if !self.unsent.is_empty() => Step::Send(self.unsent.split().freeze()),
            State::Reading => Step::NeedMore,
            State::Introduced(_) => Step::Introduced(self.caller()),
            State::Claimed(claim) => Step::Credentials { user: claim.user.clone() },
            State::Opening => Step::Open(self.caller()),
            State::Accepted => {
                let (target, cid) = (self.caller().target, self.request.get(field::CID));
                Step::FullFeature(Box::new(Session::new(
                    target,
                    cid,
                    self.negotiation.agreed,
                    self.numbering,
                )))
            }
            State::Closed(reason) => Step::Close(*reason),
        })
    }

    /// Answers [`Step::Introduced`].
    pub fn require(&mut self, authentication: Authentication) {
        let State::Introduced(pairs) = mem::replace(&mut self.state, State::Reading) else {
            panic!("no initiator was introduced");
        };
        self.security.require(authentication);
        if pairs.get(TARGET_NAME).is_some() {
            text::put(&mut self.answers, TARGET_PORTAL_GROUP_TAG, PORTAL_GROUP_TAG);
        }
        self.answer(&pairs).unwrap_or_else(|fault| self.fail(fault));
    }

    /// Answers [`Step::Credentials`]. An unknown user (`None`) is told the same as one with a wrong secret.
    pub fn credentials(&mut self, credentials: Option<Credentials>) {
        let State::Claimed(claim) = mem::replace(&mut self.state, State::Reading) else {
            panic!("no credentials were asked for");
        };
        if let Err(fault) = self.security.verify(&claim, credentials, &mut self.answers) {
            return self.fail(fault);
        }
        self.caller = Some(Caller { user: Some(claim.user), ..self.caller() });
        self.respond();
    }

    /// Answers [`Step::Open`] with the handle of the new session.
    pub fn accept(&mut self, tsih: NonZeroU16) {
        assert!(matches!(self.state, State::Opening), "the login is not complete");
        self.send(self.response(self.stage.flags(self.next)).with(field::TSIH, tsih.get().into()));
        self.state = State::Accepted;
    }

    /// Answers [`Step::Open`]: for now, the target is at this `host:port`.
    pub fn redirect(&mut self, address: &str) {
        assert!(matches!(self.state, State::Opening), "the login is not complete");
        self.answers.clear();
        text::put(&mut self.answers, TARGET_ADDRESS, format_args!("{address},{PORTAL_GROUP_TAG}"));
        self.close(MOVED_TEMPORARILY, CloseReason::Redirected);
    }

    /// Answers any question by ending the login.
    pub fn refuse(&mut self, refusal: Refusal) {
        self.answers.clear();
        self.close(refusal as u32, CloseReason::Refused(refusal));
    }

    /// The status with which the login fails. It is known at the last [`Step::Send`], so that this can be delayed.
    pub fn refusal(&self) -> Option<Refusal> {
        match self.state {
            State::Closed(CloseReason::Refused(refusal)) => Some(refusal),
            _ => None,
        }
    }

    /// What the initiator did wrong, if the login has refused it by itself.
    pub fn fault(&self) -> Option<&'static str> {
        self.fault
    }

    fn caller(&self) -> Caller {
        self.caller.clone().expect("the first request was read")
    }

    fn read(&mut self, input: &mut BytesMut) -> Result<(), ProtocolError> {
        let Some(header) = Header::peek(input) else { return Ok(()) };
        if header.opcode() != opcode::LOGIN {
            if self.requests == 0 {
                return Err(ProtocolError::NoLogin);
            }
            self.fail(Fault(Refusal::InvalidDuringLogin, "another PDU interrupts the login"));
        } else if header.get(field::AHS_WORDS) != 0 {
            return Err(ProtocolError::Format("only commands have additional headers"));
        } else if header.data_bytes() > SEGMENT_BYTES {
            return Err(ProtocolError::SegmentTooLong(header.data_bytes()));
        } else if input.len() >= Digests::NONE.pdu_bytes(&header) {
            let pdu = input.split_to(Digests::NONE.pdu_bytes(&header));
            let segment = &pdu[Digests::NONE.data_at(&header)..][..header.data_bytes()];
            self.take_header(header)
                .and_then(|()| self.take_text(segment))
                .unwrap_or_else(|fault| self.fail(fault));
        }
        Ok(())
    }

    fn take_header(&mut self, header: Header) -> Result<(), Fault> {
        let previous = mem::replace(&mut self.request, header);
        let is_first = self.requests == 0;
        self.requests += 1;
        if is_first {
            self.numbering.begin(&header);
        }
        if header.get(field::VERSION_MIN) != 0 {
            return Err(Fault(Refusal::UnsupportedVersion, "only version 0 exists"));
        }
        if self.requests > LOGIN_REQUESTS_MAX {
            return Err(Fault::malformed("the login has too many requests"));
        }
        let (stage, next) = Stage::of(&header)?;
        let identity = |header: Header| (header.isid(), header.get(field::TSIH), header.get(field::CID));
        if !is_first && (stage != self.stage || identity(header) != identity(previous)) {
            return Err(Fault::malformed("the stage, ISID, TSIH or CID changes"));
        }
        (self.stage, self.next) = (stage, next);
        Ok(())
    }

    fn take_text(&mut self, segment: &[u8]) -> Result<(), Fault> {
        let has_more_answers = !self.answers.is_empty();
        if has_more_answers && (!segment.is_empty() || self.request.has(flag::CONTINUE)) {
            return Err(Fault::malformed("keys interrupt the target's answers"));
        }
        if !self.collector.add(segment) {
            return Err(Fault(Refusal::OutOfResources, "the login has too much text"));
        }
        if has_more_answers || self.request.has(flag::CONTINUE) {
            self.respond();
            return Ok(());
        }
        let pairs = self.collector.take().ok_or(Fault::malformed("the text is malformed"))?;
        if self.caller.is_some() {
            return self.answer(&pairs);
        }
        self.caller = Some(Caller::parse(&self.request, &pairs)?);
        self.state = State::Introduced(pairs);
        Ok(())
    }

    fn answer(&mut self, pairs: &Pairs) -> Result<(), Fault> {
        self.negotiation.answer(&self.caller(), self.stage, pairs, &mut self.answers)?;
        let is_leaving = self.stage != Stage::Security || self.next.is_some();
        match self.security.answer(pairs, is_leaving, &mut self.answers)? {
            Some(claim) => self.state = State::Claimed(claim),
            None => self.respond(),
        }
        Ok(())
    }

    /// Sends the next answers. This is the only way to another stage, and it is blocked until authentication is
    /// complete.
    fn respond(&mut self) {
        if self.answers.len() > SEGMENT_BYTES {
            return self.send(self.response(self.stage.flags(None) | flag::CONTINUE));
        }
        match self.next.filter(|_| self.security.is_complete()) {
            Some(Stage::FullFeature) => self.state = State::Opening,
            next => {
                self.send(self.response(self.stage.flags(next)));
                self.stage = next.unwrap_or(self.stage);
            }
        }
    }

    fn fail(&mut self, Fault(refusal, reason): Fault) {
        self.fault = Some(reason);
        self.refuse(refusal);
    }

    fn close(&mut self, status: u32, reason: CloseReason) {
        self.send(self.response(self.stage.flags(None)).with(field::LOGIN_STATUS, status));
        self.state = State::Closed(reason);
    }

    fn response(&self, flags: u8) -> Header {
        Header::new(opcode::LOGIN_RESPONSE, flags, self.request.tag())
            .with_isid(self.request.isid())
            .with(field::TSIH, self.request.get(field::TSIH))
    }

    fn send(&mut self, header: Header) {
        let segment = self.answers.split_to(self.answers.len().min(SEGMENT_BYTES));
        Digests::NONE.put(self.numbering.status(header), &segment, &mut self.unsent);
    }
}
