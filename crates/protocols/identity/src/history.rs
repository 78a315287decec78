//! The proof that a recovery of the managers has happened (rule C7).
//!
//! A manager that hears of a later history stops for good, and any member may tell it. So the recovered managers sign
//! their history. Only the owner of a CA's key can make a manager's certificate.

use crate::{Credentials, Error, Trust};
use prost::Message;
use quoin_api::v1::History;
use quoin_types::identity::Role;

const CONTEXT: &[u8] = b"Quoin history\0";

impl Credentials {
    /// The proof for a history, which only counts if these are a manager's credentials.
    pub fn prove(&self, history: &History) -> Result<Vec<u8>, Error> {
        self.sign_for(CONTEXT, claim(history))
    }
}

impl Trust {
    /// Checks that a manager has signed this history.
    pub fn verify_history(&self, history: &History) -> Result<(), Error> {
        if history.proof.is_empty() {
            return Err(Error::Invalid("the recovery is not signed".to_owned()));
        }
        let (signer, signed) = self.verify_for(CONTEXT, "the recovery", &history.proof)?;
        if signer.certified.principal.role != Role::Manager {
            return Err(Error::Invalid(format!("the recovery is signed by {}", signer.certified.principal)));
        }
        if signed != claim(history) {
            return Err(Error::Invalid("the signature belongs to another recovery".to_owned()));
        }
        Ok(())
    }
}

fn claim(history: &History) -> Vec<u8> {
    History { proof: Vec::new(), ..history.clone() }.encode_to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, Key};
    use quoin_types::identity::Principal;

    fn authority() -> Authority {
        Authority::from_pem(Authority::generate().unwrap().as_bytes()).unwrap()
    }

    fn signed(role: Role, authorities: &[&Authority]) -> History {
        let (key, principal) = (Key::generate().unwrap(), Principal::new(role, 1));
        let signer = Credentials::self_signed(key, principal, authorities.iter().copied()).unwrap();
        let history = History { cluster_id: vec![1], id: vec![2], rank: 3, proof: Vec::new() };
        History { proof: signer.prove(&history).unwrap(), ..history }
    }

    fn counts(history: &History, trusted: &Authority) -> bool {
        Trust::of([trusted.to_message().certificate]).unwrap().verify_history(history).is_ok()
    }

    #[test]
    fn only_a_manager_proves_a_history_and_only_that_one() {
        let own = authority();
        for role in Role::ALL {
            assert_eq!(counts(&signed(role, &[&own]), &own), role == Role::Manager, "{role}");
        }
        let good = signed(Role::Manager, &[&own]);
        let changed = [
            History { cluster_id: vec![9], ..good.clone() },
            History { id: vec![9], ..good.clone() },
            History { rank: 9, ..good.clone() },
            History { proof: Vec::new(), ..good },
        ];
        assert!(!changed.iter().any(|history| counts(history, &own)));
    }

    #[test]
    fn while_a_ca_is_replaced_either_one_will_do_but_a_retired_one_proves_nothing() {
        let (old, new) = (authority(), authority());
        let by_both = signed(Role::Manager, &[&old, &new]);
        assert!(counts(&by_both, &old) && counts(&by_both, &new));
        assert!(!counts(&signed(Role::Manager, &[&old]), &new));
    }
}
