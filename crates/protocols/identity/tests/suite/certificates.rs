use super::*;
use quoin_identity::{IdentityFile, Untrusted};
use quoin_types::identity::{Principal, Role};
use rcgen::{BasicConstraints, CertificateParams, GeneralSubtree, IsCa, Issuer, KeyPair, NameConstraints};

#[test]
fn a_revocation_reaches_only_earlier_certificates_of_its_principal() {
    let ca = authority();
    let trust = trust(&ca, &[("gateway/a", 7)]);
    let verify = |principal, serial| trust.verify(member(&ca, principal, serial).certificates()).map(drop);
    assert_eq!(verify("gateway/a", 6), Err(Untrusted::Revoked("gateway/a".to_owned())));
    assert_eq!(
        [verify("gateway/a", 7), verify("gateway/b", 6), verify("mover/a", 6)],
        [Ok(()), Ok(()), Ok(())]
    );
}

#[test]
fn the_owner_of_two_cas_is_trusted_by_those_who_know_either() {
    let (old, new, other) = (authority(), authority(), authority());
    let own =
        Credentials::self_signed(Key::generate().unwrap(), Principal::new(Role::Manager, 1), [&old, &new])
            .unwrap();
    for ca in [&old, &new] {
        assert_eq!(trust(ca, &[]).verify(own.certificates()).unwrap().issuers, [ca.id()]);
    }
    assert_eq!(trust(&other, &[]).verify(own.certificates()), Err(Untrusted::OtherAuthority));
}

#[test]
fn a_good_certificate_behind_a_forged_one_proves_nothing() {
    let (ca, forger, key) = (authority(), authority(), Key::generate().unwrap());
    let sign = |by: &Authority, principal: &str, key: &Key| {
        let certified =
            Certified { principal: principal.parse().unwrap(), serial: 1, public_key: key.public().to_vec() };
        by.sign(&certified).unwrap().into()
    };
    // Somebody else's certificate for that name, and its own for another name.
    for good in [sign(&ca, "admin/alice", &Key::generate().unwrap()), sign(&ca, "read-only/bob", &key)] {
        let shown = [sign(&forger, "admin/alice", &key), good];
        assert_eq!(trust(&ca, &[]).verify(&shown), Err(Untrusted::OtherAuthority));
    }
}

fn company_ca(name: &str) -> (CertificateParams, KeyPair) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap())
}

#[test]
fn an_intermediate_ca_counts_without_its_root_and_its_dates() {
    let ((root, root_key), (mut own, own_key)) = (company_ca("root"), company_ca("storage"));
    own.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let root_pem = root.self_signed(&root_key).unwrap().pem();
    let root_ca = Authority::from_pem((root_pem.clone() + &root_key.serialize_pem()).as_bytes()).unwrap();
    let own_pem = own.signed_by(&own_key, &Issuer::new(root, root_key)).unwrap().pem();
    let file =
        format!("Bag Attributes\n{root_pem}{own_pem}{}", own_key.serialize_pem()).replace('\n', "\r\n");
    let ca = Authority::from_pem(file.as_bytes()).unwrap();
    assert!(trust(&ca, &[]).verify(member(&ca, "admin/a", 1).certificates()).is_ok());
    assert_eq!(
        trust(&ca, &[]).verify(member(&root_ca, "admin/a", 1).certificates()),
        Err(Untrusted::OtherAuthority)
    );
}

#[test]
fn a_ca_that_cannot_be_used_says_why() {
    let refusal = |change: fn(&mut CertificateParams)| {
        let (mut params, key) = company_ca("storage");
        change(&mut params);
        let file = params.self_signed(&key).unwrap().pem() + &key.serialize_pem();
        Authority::from_pem(file.as_bytes()).unwrap_err().to_string()
    };
    assert!(refusal(|params| params.is_ca = IsCa::NoCa).contains("not that of a CA"));
    let constrained = refusal(|params| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example.net".to_owned())];
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    assert!(constrained.contains("what it signs would be refused"), "{constrained}");
    let without_key = Authority::from_pem(authority().certificate_pem().as_bytes()).unwrap_err();
    assert!(without_key.to_string().contains("no private key"));
}

#[test]
fn a_grant_needs_the_signature_of_a_manager() {
    let ca = authority();
    let (trust, grant) = (trust(&ca, &[]), v1::Grant { volume: 7, epoch: 3, ..Default::default() });
    let signed = member(&ca, "manager/1", 1).sign(&grant).unwrap();
    assert_eq!(trust.verify_grant(&signed).unwrap(), grant);
    for signer in [member(&ca, "admin/a", 1), member(&authority(), "manager/1", 1)] {
        assert!(trust.verify_grant(&signer.sign(&grant).unwrap()).is_err());
    }
    for index in 0..signed.len() {
        let mut changed = signed.clone();
        changed[index] ^= 1;
        assert!(trust.verify_grant(&changed).ok().is_none_or(|read| read == grant), "byte {index}");
    }
}

#[test]
fn debug_output_has_no_key() {
    let file = IdentityFile::generate().unwrap();
    let shown = format!("{:?} {:?} {:?}", file.key, authority(), member(&authority(), "admin/a", 1));
    assert!(shown.len() < 100 && format!("{file:?}").contains("Key(..)"), "{shown}");
}
