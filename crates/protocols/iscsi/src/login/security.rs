//! The security stage: the choice of a method (12.1), and CHAP's messages (12.1.3). It looks up no secrets.

use super::chap::{Algorithm, Credentials, Secret};
use super::refusal::Fault;
use crate::keys::{
    self, AUTH_METHOD, CHAP_ALGORITHM, CHAP_CHALLENGE, CHAP_IDENTIFIER, CHAP_NAME, CHAP_RESPONSE, Key,
};
use crate::text::{self, Pairs};
use bytes::BytesMut;
use subtle::ConstantTimeEq;

/// How many random bytes a login needs: CHAP's identifier, and the longest challenge.
pub const RANDOM_BYTES: usize = 33;
const CHALLENGE_BYTES_MAX: usize = 1024;
const USER_BYTES_MAX: usize = 255;

/// What an initiator has to prove.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Authentication {
    /// Nothing, and CHAP is not available.
    None,
    /// CHAP if the initiator offers it, and otherwise nothing.
    Optional,
    /// That it knows a user's secret.
    Chap,
}

/// What the target waits for.
#[derive(Clone, Copy)]
enum Awaited {
    Method(Authentication),
    Algorithm,
    Response(Algorithm),
    Nothing,
}

impl Awaited {
    fn keys(self) -> &'static [&'static str] {
        match self {
            Self::Method(_) => &[AUTH_METHOD],
            Self::Algorithm => &[CHAP_ALGORITHM],
            Self::Response(_) => &[CHAP_NAME, CHAP_RESPONSE, CHAP_IDENTIFIER, CHAP_CHALLENGE],
            Self::Nothing => &[],
        }
    }
}

/// An initiator's response, which is not verified yet.
pub(super) struct Claim {
    pub(super) user: String,
    algorithm: Algorithm,
    response: Vec<u8>,
    /// The identifier and challenge for the target, with mutual CHAP.
    challenge: Option<(u8, Vec<u8>)>,
}

/// The authentication of one login.
pub(super) struct Security {
    awaited: Awaited,
    identifier: u8,
    challenge: [u8; RANDOM_BYTES - 1],
}

impl Security {
    pub(super) fn new([identifier, challenge @ ..]: [u8; RANDOM_BYTES]) -> Self {
        Self { awaited: Awaited::Method(Authentication::Chap), identifier, challenge }
    }

    pub(super) fn require(&mut self, authentication: Authentication) {
        self.awaited = Awaited::Method(authentication);
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self.awaited, Awaited::Nothing)
    }

    /// Answers the security keys of a request. `is_leaving`: the initiator wants to leave the stage, or is past it.
    pub(super) fn answer(
        &mut self,
        pairs: &Pairs,
        is_leaving: bool,
        out: &mut BytesMut,
    ) -> Result<Option<Claim>, Fault> {
        let sent = || pairs.iter().filter(|(key, _)| matches!(Key::of(key), Key::Security));
        if sent().any(|(key, _)| !self.awaited.keys().contains(&key)) {
            return Err(Fault::unproven("a key of the authentication is out of order"));
        }
        self.awaited = match (self.awaited, sent().next()) {
            (Awaited::Method(required), Some((_, offer))) => choose_method(required, offer, out)?,
            (Awaited::Algorithm, Some((_, offer))) => self.send_challenge(offer, out)?,
            (Awaited::Response(algorithm), Some(_)) => {
                let claim = Claim::parse(algorithm, pairs);
                return claim.map(Some).ok_or(Fault::unproven("the CHAP response is malformed"));
            }
            (awaited, None) if !is_leaving => awaited,
            (Awaited::Nothing | Awaited::Method(Authentication::None | Authentication::Optional), _) => {
                Awaited::Nothing
            }
            (_, None) => return Err(Fault::unproven("CHAP is required, but the initiator skips it")),
        };
        Ok(None)
    }

    fn send_challenge(&self, offer: &str, out: &mut BytesMut) -> Result<Awaited, Fault> {
        let algorithm =
            Algorithm::strongest(offer).ok_or(Fault::unproven("no CHAP algorithm is supported"))?;
        text::put(out, CHAP_ALGORITHM, algorithm as u8);
        text::put(out, CHAP_IDENTIFIER, self.identifier);
        text::put_binary(out, CHAP_CHALLENGE, &self.challenge[..algorithm.hash_bytes()]);
        Ok(Awaited::Response(algorithm))
    }

    /// Checks a claim. Only an initiator that has proven itself gets the target's response.
    pub(super) fn verify(
        &mut self,
        claim: &Claim,
        credentials: Option<Credentials>,
        out: &mut BytesMut,
    ) -> Result<(), Fault> {
        let own_challenge = &self.challenge[..claim.algorithm.hash_bytes()];
        let decoy = Secret::decoy();
        let secret = credentials.as_ref().map_or(&decoy, |known| &known.secret);
        let is_right =
            claim.algorithm.response(self.identifier, secret, own_challenge).ct_eq(&claim.response);
        let Credentials { secret, target } =
            credentials.ok_or(Fault::unproven("the CHAP user is unknown"))?;
        if !bool::from(is_right) {
            return Err(Fault::unproven("the CHAP secret is wrong"));
        }
        // With one secret or one challenge for both directions, a response could be reflected (9.2.1).
        if target.as_ref().is_some_and(|target| target.secret == secret) {
            return Err(Fault::unproven("both directions have the same CHAP secret"));
        }
        if let Some((identifier, challenge)) = &claim.challenge {
            if challenge == own_challenge {
                return Err(Fault::unproven("the initiator sent the target's challenge back"));
            }
            let target = target.ok_or(Fault::unproven("the target has no secret for mutual CHAP"))?;
            text::put(out, CHAP_NAME, &target.name);
            text::put_binary(
                out,
                CHAP_RESPONSE,
                &claim.algorithm.response(*identifier, &target.secret, challenge),
            );
        }
        self.awaited = Awaited::Nothing;
        Ok(())
    }
}

fn choose_method(required: Authentication, offer: &str, out: &mut BytesMut) -> Result<Awaited, Fault> {
    let (allowed, otherwise): (&[&str], _) = match required {
        Authentication::None => {
            (&["None"], "the initiator insists on authentication, but none is set up for it")
        }
        // An initiator with a secret may put `None` first, as FreeBSD's does. It would get less than its user may have.
        Authentication::Optional if keys::first_of(offer, &["CHAP"]).is_none() => {
            (&["None"], "no method of authentication is supported")
        }
        Authentication::Optional | Authentication::Chap => {
            (&["CHAP"], "CHAP is required, but the initiator does not offer it")
        }
    };
    let method = keys::first_of(offer, allowed).ok_or(Fault::unproven(otherwise))?;
    text::put(out, AUTH_METHOD, method);
    Ok(if method == "CHAP" { Awaited::Algorithm } else { Awaited::Nothing })
}

impl Claim {
    fn parse(algorithm: Algorithm, pairs: &Pairs) -> Option<Self> {
        let binary = |value| text::binary(value).filter(|bytes| bytes.len() <= CHALLENGE_BYTES_MAX);
        let challenge = match (pairs.get(CHAP_IDENTIFIER), pairs.get(CHAP_CHALLENGE)) {
            (None, None) => None,
            (identifier, challenge) => {
                Some((text::number(identifier?)?.try_into().ok()?, binary(challenge?)?))
            }
        };
        let user = pairs
            .get(CHAP_NAME)
            .filter(|user| user.len() <= USER_BYTES_MAX && !user.contains(char::is_control))?;
        Some(Self { user: user.into(), algorithm, response: binary(pairs.get(CHAP_RESPONSE)?)?, challenge })
    }
}
