//! Certificates, tokens, grants and handshakes, without a cluster.

mod certificates;
mod handshakes;
mod tokens;

use quoin_api::v1;
use quoin_identity::{Authority, Credentials, Key, Trust};
use quoin_types::identity::Certified;

fn authority() -> Authority {
    Authority::from_pem(Authority::generate().unwrap().as_bytes()).unwrap()
}

fn member(authority: &Authority, principal: &str, serial: u64) -> Credentials {
    let key = Key::generate().unwrap();
    let own = Certified { principal: principal.parse().unwrap(), serial, public_key: key.public().to_vec() };
    Credentials::new(key, vec![authority.sign(&own).unwrap()]).unwrap()
}

/// Trusts one CA, and of the revoked principals only certificates from these serial numbers on.
fn trust(authority: &Authority, revoked: &[(&str, u64)]) -> Trust {
    let revoked = revoked.iter().map(|(principal, least)| ((*principal).to_owned(), *least)).collect();
    Trust::new(v1::Trust {
        authorities: vec![authority.to_message()],
        required: true,
        revoked,
        ..Default::default()
    })
    .unwrap()
}
