//! What a stranger can bring to a secure cluster: tokens, certificates, grants, the proof of a recovery, and the beginning
//! of a handshake.

use prost::Message;
use quoin_api::v1;
use quoin_identity::{Authority, Credentials, IdentityFile, Key, Origin, Security, Token, Trust};
use quoin_types::identity::{Principal, Role};
use std::sync::LazyLock;
use tokio::io::AsyncWriteExt;

/// Things that are valid, for inputs to damage. Their keys differ from run to run; their layout does not.
struct Valid {
    trust: Trust,
    manager: Credentials,
    grant: v1::Grant,
    signed: Vec<u8>,
    history: v1::History,
    token: Token,
}

static VALID: LazyLock<Valid> = LazyLock::new(|| {
    let make = || {
        let authority = Authority::from_pem(Authority::generate()?.as_bytes())?;
        let manager =
            Credentials::self_signed(Key::generate()?, Principal::new(Role::Manager, 1), [&authority])?;
        let grant = v1::Grant { holder: "gateway/a".to_owned(), volume: 1, epoch: 2, ..Default::default() };
        let mut token = Token::generate()?;
        token.0.authorities = vec![authority.to_message().certificate];
        let (trust, signed) = (Trust::of(token.0.authorities.clone())?, manager.sign(&grant)?);
        let mut history =
            v1::History { cluster_id: vec![1; 16], id: vec![2; 16], rank: 3, proof: Vec::new() };
        history.proof = manager.prove(&history)?;
        Ok::<_, quoin_identity::Error>(Valid { trust, manager, grant, signed, history, token })
    };
    make().expect("keys can be made")
});

/// Each three bytes of the input change one byte.
fn damaged(bytes: &[u8], input: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for edit in input.chunks_exact(3).take(4) {
        let at = usize::from(u16::from_le_bytes([edit[0], edit[1]])) % bytes.len();
        bytes[at] ^= edit[2];
    }
    bytes
}

pub(crate) fn credentials(input: &[u8]) {
    let Valid { trust, manager, grant, signed, history, token } = &*VALID;
    for text in [input, &damaged(token.to_text().as_bytes(), input)] {
        assert!(
            Token::parse(text).map_or(true, |read| read == *token || text == input),
            "a damaged token is read"
        );
        assert!(IdentityFile::parse(text).is_err() && Authority::from_pem(text).is_err());
    }
    for bytes in [input, &damaged(signed, input)] {
        assert!(trust.verify_grant(bytes).map_or(true, |read| read == *grant), "a forged grant counts");
    }
    for bytes in [input, &damaged(&history.encode_to_vec(), input)] {
        let Ok(told) = v1::History::decode(bytes) else { continue };
        let is_same =
            (&told.cluster_id, &told.id, told.rank) == (&history.cluster_id, &history.id, history.rank);
        assert!(trust.verify_history(&told).is_err() || is_same, "a forged recovery counts");
    }
    for certificate in [input.to_vec(), damaged(&manager.certificates()[0], input)] {
        let principal = trust.verify(&[certificate.into()]).map(|peer| peer.certified.principal);
        assert!(principal.map_or(true, |read| read == *manager.principal()), "a forged certificate counts");
    }
    // What a newcomer with a damaged CA would do.
    if let Ok(other) = Trust::of([damaged(&token.0.authorities[0], input)]) {
        drop(other.verify_grant(signed));
    }
}

pub(crate) fn handshake(input: &[u8]) {
    let security = Security::default();
    security.set((Some(VALID.manager.clone()), VALID.trust.clone()));
    let (mut stranger, stream) = tokio::io::duplex(input.len() + (64 << 10));
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(async {
        stranger.write_all(input).await.expect("there is room");
        stranger.shutdown().await.expect("it is in memory");
        let origin = security.accept_tls(stream).await.map(|(_, origin)| origin);
        assert!(!matches!(origin, Ok(Origin::Known(_))), "a stranger is known");
    });
}
