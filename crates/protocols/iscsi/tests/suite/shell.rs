//! Stands in for the gateway during a login. The target's name says what it decides.

use bytes::BytesMut;
use quoin_iscsi::initiator::{Request, Stage};
use quoin_iscsi::pdu::field;
use quoin_iscsi::{
    Authentication, Credentials, Isid, Login, ProtocolError, Refusal, Secret, Session, Step,
    TargetCredentials,
};

/// CHAP's identifier is 0, and its challenge 01 02 03 …
pub(crate) fn new_login(window: u32) -> Login {
    Login::new(std::array::from_fn(|index| index as u8), window)
}

/// Answers all questions, notes who is let in, and returns the first other step.
pub(crate) fn drive(
    login: &mut Login,
    input: &mut BytesMut,
    output: &mut BytesMut,
    notes: &mut impl Extend<String>,
) -> Result<Step, ProtocolError> {
    loop {
        match login.advance(input)? {
            Step::Send(bytes) => output.extend_from_slice(&bytes),
            Step::Introduced(caller) => match caller.target.as_deref().unwrap_or(&caller.initiator) {
                "forbidden" => login.refuse(Refusal::Forbidden),
                "chap" => login.require(Authentication::Chap),
                "optional" => login.require(Authentication::Optional),
                _ => login.require(Authentication::None),
            },
            Step::Credentials { user } => login.credentials(credentials(&user)),
            Step::Open(caller) => {
                let target = caller.target.as_deref().unwrap_or("discovery");
                let user = caller.user.map(|user| format!(" as {user}")).unwrap_or_default();
                notes.extend([format!("open {target} for {} {}{user}", caller.initiator, caller.isid)]);
                match target {
                    _ if caller.tsih != 0 => login.refuse(Refusal::NoSuchSession),
                    "moved" => login.redirect("[2001:db8::2]:3260"),
                    _ => login.accept(7.try_into().unwrap()),
                }
            }
            other => return Ok(other),
        }
    }
}

fn credentials(user: &str) -> Option<Credentials> {
    let secret = |text: &str| Secret::new(text.as_bytes()).unwrap();
    let target = match user {
        "alice" => Some("target-secret"),
        "one-way" => None,
        "same" => Some("alices-secret"),
        _ => return None,
    };
    let target = target.map(|text| TargetCredentials { name: "quoin".into(), secret: secret(text) });
    Some(Credentials { secret: secret("alices-secret"), target })
}

/// A session with the target `disk`, whose first `CmdSN` and `StatSN` are `first`.
pub(crate) fn session(keys: &str, first: u32, window: u32) -> Session {
    let keys: Vec<_> =
        ["InitiatorName=host", "TargetName=disk"].into_iter().chain(keys.split_whitespace()).collect();
    let request = Request::login(Isid([0; 6]), Stage::Operational, Some(Stage::FullFeature), &keys)
        .with(field::CMD_SN, first)
        .with(field::EXP_STAT_SN, first.wrapping_sub(1));
    match drive(&mut new_login(window), &mut request.encode().into(), &mut BytesMut::new(), &mut Vec::new()) {
        Ok(Step::FullFeature(session)) => *session,
        other => panic!("{other:?}"),
    }
}
