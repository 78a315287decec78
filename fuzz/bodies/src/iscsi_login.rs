//! The target for iSCSI logins: raw bytes, or the requests of a login with CHAP, some of them changed.

use crate::source::Source;
use bytes::{Bytes, BytesMut};
use quoin_iscsi::initiator::{Request, Response, Stage};
use quoin_iscsi::pdu::{HEADER_BYTES, flag, opcode};
use quoin_iscsi::{Authentication, Credentials, Isid, Login, RANDOM_BYTES, Secret, Step, TargetCredentials};
use std::num::NonZeroU16;

const SEGMENT_BYTES_MAX: usize = 8192;
const KEYS: &str = "InitiatorName TargetName SessionType AuthMethod CHAP_A CHAP_I CHAP_C CHAP_N CHAP_R HeaderDigest \
    DataDigest InitialR2T ImmediateData MaxBurstLength FirstBurstLength MaxRecvDataSegmentLength MaxOutstandingR2T \
    MaxConnections ErrorRecoveryLevel DefaultTime2Wait IFMarker OFMarkInt TaskReporting SendTargets X-a";
const VALUES: &str =
    " 0 1 5,8 512 0x4000 16777215 4294967296 Yes No None CHAP,None CRC32C Discovery All 0bAA== Reject";

/// A `key=value` of likely words.
pub(crate) fn pair(source: &mut Source) -> Option<String> {
    let mut word = |words: &'static str| words.split(' ').cycle().nth(source.u8()?.into());
    Some(format!("{}={}", word(KEYS)?, word(VALUES)?))
}

fn secret(letter: u8) -> Secret {
    Secret::new(&[letter; 12]).expect("long enough")
}

pub(crate) fn login(input: &[u8]) {
    converse(&mut Source(input));
}

fn converse(source: &mut Source) -> Option<()> {
    let required = [Authentication::Chap, Authentication::Optional, Authentication::None][source.pick(3)?];
    let knows_secret = source.pick(2)? == 0;
    let mut login = Login::new([7; RANDOM_BYTES], 4);
    let (mut input, mut proof, mut round) = (BytesMut::new(), String::new(), 0);
    loop {
        match login.advance(&mut input).ok()? {
            Step::NeedMore => {
                assert!(input.len() < HEADER_BYTES + SEGMENT_BYTES_MAX);
                input.extend_from_slice(&request(source, round, &proof)?);
                round += 1;
            }
            Step::Send(bytes) => {
                let response = Response::take(&mut bytes.into()).expect("a whole PDU");
                assert!(
                    response.header.opcode() == opcode::LOGIN_RESPONSE
                        && response.data.len() <= SEGMENT_BYTES_MAX
                );
                assert!(knows_secret || response.value("CHAP_R").is_none(), "a stranger gets a response");
                proof = response.answer_challenge(&secret(knows_secret.into())).unwrap_or(proof);
            }
            Step::Introduced(_) => login.require(required),
            Step::Credentials { user } => {
                let target = Some(TargetCredentials { name: "target".into(), secret: secret(2) });
                login.credentials((user == "user").then(|| Credentials { secret: secret(1), target }));
            }
            Step::Open(caller) => {
                assert!(if caller.user.is_some() { knows_secret } else { required != Authentication::Chap });
                assert!(!caller.initiator.contains(char::is_control));
                login.accept(NonZeroU16::MIN);
            }
            Step::FullFeature(session) => {
                let agreed = session.parameters();
                assert!((512..=agreed.burst_bytes).contains(&agreed.first_burst_bytes));
                assert!(agreed.segment_bytes >= 512 && agreed.open_r2ts > 0);
                return None;
            }
            Step::Close(_) => return None,
        }
    }
}

fn request(source: &mut Source, round: usize, proof: &str) -> Option<Bytes> {
    let (stage, next, pairs): (_, _, &[&str]) = match round {
        0 => (Stage::Security, None, &["InitiatorName=host", "TargetName=disk", "AuthMethod=CHAP,None"]),
        1 => (Stage::Security, None, &["CHAP_A=5"]),
        2 => {
            (Stage::Security, Some(Stage::Operational), &["CHAP_N=user", proof, "CHAP_I=1", "CHAP_C=0x0102"])
        }
        3 => (Stage::Operational, None, &[]),
        _ => (Stage::Operational, Some(Stage::FullFeature), &[]),
    };
    let mut request = Request::login(Isid([1; 6]), stage, next, pairs);
    loop {
        let mut text = request.data.to_vec();
        match source.pick(24)? {
            0 => return source.slice().map(Bytes::copy_from_slice),
            1 => request.header.0[source.pick(HEADER_BYTES)?] = source.u8()?,
            2 => request.header.0[1] = source.u8()?,
            3 => request = request.with_flag(flag::CONTINUE, true),
            4 => text.truncate(source.pick(text.len())?),
            5 => text.extend(source.slice()?),
            6 => text.extend(b"a=\0".repeat(600)),
            7..10 => text.extend(pair(source)?.bytes().chain([0])),
            _ => return Some(request.encode()),
        }
        request.data = text.into();
    }
}
