//! What a login request says (11.12): its stages, and who is logging in. It answers nothing.

use super::refusal::{Fault, Refusal};
use crate::keys::{INITIATOR_NAME, SESSION_TYPE, TARGET_NAME};
use crate::names::{self, Isid};
use crate::pdu::{Header, field, flag};
use crate::text::Pairs;

const STAGE_BITS: u8 = 2;
const STAGE_MASK: u8 = 0b11;

/// A stage of a login (11.12.3).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stage {
    /// Authentication.
    Security = 0,
    /// The negotiation of parameters.
    Operational = 1,
    /// The login is over.
    FullFeature = 3,
}

impl Stage {
    fn from_bits(bits: u8) -> Option<Self> {
        [Self::Security, Self::Operational, Self::FullFeature]
            .into_iter()
            .find(|stage| *stage as u8 == bits & STAGE_MASK)
    }

    /// The flags of a PDU in this stage that may move to another.
    pub(crate) fn flags(self, next: Option<Self>) -> u8 {
        (self as u8) << STAGE_BITS | next.map_or(0, |next| flag::TRANSIT | next as u8)
    }

    /// The stage of a request, and the one that it wants to move to.
    pub(super) fn of(request: &Header) -> Result<(Self, Option<Self>), Fault> {
        let current =
            Self::from_bits(request.flags() >> STAGE_BITS).filter(|stage| *stage != Self::FullFeature);
        let current = current.ok_or(Fault::malformed("the current stage is invalid"))?;
        if !request.has(flag::TRANSIT) {
            return Ok((current, None));
        }
        match Self::from_bits(request.flags()) {
            Some(next) if next > current && !request.has(flag::CONTINUE) => Ok((current, Some(next))),
            _ => Err(Fault::malformed("the transition to the next stage is invalid")),
        }
    }
}

/// Who logs in, and where. Names are in lower case, and have no control characters or spaces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    /// The name that the initiator claims.
    pub initiator: String,
    /// With the name, this identifies the initiator's port.
    pub isid: Isid,
    /// Zero for a new session. Otherwise the initiator wants to add the connection to the session with this handle.
    pub tsih: u16,
    /// The target's name; `None` for discovery.
    pub target: Option<String>,
    /// The user whose CHAP secret the initiator has proven to know.
    pub user: Option<String>,
}

impl Caller {
    /// Reads the first request, which must have all names (6.3).
    pub(super) fn parse(request: &Header, pairs: &Pairs) -> Result<Self, Fault> {
        let name = |key, missing| {
            let name = pairs.get(key).ok_or(Fault(Refusal::MissingParameter, missing))?;
            names::normalize(name).ok_or(Fault::malformed("a name is invalid"))
        };
        let initiator = name(INITIATOR_NAME, "InitiatorName is missing")?;
        let target = match pairs.get(SESSION_TYPE) {
            None | Some("Normal") => Some(name(TARGET_NAME, "TargetName is missing")?),
            Some("Discovery") => None,
            Some(_) => return Err(Fault(Refusal::UnsupportedSessionType, "SessionType is unknown")),
        };
        Ok(Self {
            initiator,
            isid: request.isid(),
            tsih: request.get(field::TSIH) as u16,
            target,
            user: None,
        })
    }

    /// Whether a key of the identity says what the first request said. libiscsi repeats them in each stage.
    pub(super) fn agrees_with(&self, key: &str, value: &str) -> bool {
        match key {
            INITIATOR_NAME => names::normalize(value).as_ref() == Some(&self.initiator),
            TARGET_NAME => self.target.is_none() || names::normalize(value) == self.target,
            _ => value == if self.target.is_some() { "Normal" } else { "Discovery" },
        }
    }
}
