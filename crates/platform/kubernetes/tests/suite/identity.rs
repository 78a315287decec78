//! The managers' CAs, and whom they admit.

use crate::support::World;
use k8s_openapi::ByteString;
use quoin_identity::{Authority, Unvouched, Voucher};
use quoin_kubernetes::TokenReviews;
use serde_json::{Value, json};

const PUBLISHED: &str = "configmaps/quoin/quoin-ca-certificates";

/// A new CA's file, and its certificate.
fn new_ca() -> (String, String) {
    let text = Authority::generate().unwrap();
    (text.as_str().to_owned(), Authority::from_pem(text.as_bytes()).unwrap().certificate_pem())
}

fn secret(certificates: &str, key: &str) -> Value {
    let [certificates, key] = [certificates, key].map(|text| ByteString(text.as_bytes().to_vec()));
    json!({ "data": { "tls.crt": certificates, "tls.key": key } })
}

/// How often pods find each of these certificates.
fn published(world: &World, certificates: [&str; 2]) -> [usize; 2] {
    let map = world.get(PUBLISHED);
    certificates.map(|certificate| map["data"]["ca.crt"].as_str().unwrap().matches(certificate).count())
}

#[tokio::test]
async fn a_ca_is_generated_once() {
    let world = World::new().await;
    let first = world.kubernetes.ca("quoin", "quoin-ca", true).await.unwrap();
    let second = world.kubernetes.ca("quoin", "quoin-ca", true).await.unwrap();
    assert_eq!(Authority::from_pem(&second.file).unwrap().certificate_pem(), first.certificate);
    assert!(!first.certificate.contains("PRIVATE"));
    assert_eq!(world.requests("POST secrets"), 1);
}

#[tokio::test]
async fn the_loser_of_a_race_takes_the_winners_ca() {
    let (world, (file, certificate)) = (World::new().await, new_ca());
    let winner = secret(&certificate, &file);
    world.api.lock().before("POST secrets/quoin", move |objects| {
        objects.apply("secrets/quoin/quoin-ca", winner);
    });
    assert_eq!(world.kubernetes.ca("quoin", "quoin-ca", true).await.unwrap().certificate, certificate);
}

#[tokio::test]
async fn the_root_above_a_ca_is_not_published() {
    let (world, (file, certificate), (_, root)) = (World::new().await, new_ca(), new_ca());
    let chain = format!("{certificate}{root}");
    world.apply("secrets/quoin/own", secret(chain.trim_end(), &file));
    assert_eq!(world.kubernetes.ca("quoin", "own", false).await.unwrap().certificate, certificate);
}

#[tokio::test]
async fn a_secret_that_is_damaged_or_not_ours_to_make_is_an_error() {
    let world = World::new().await;
    world.apply("secrets/quoin/empty", json!({}));
    world.apply("secrets/quoin/damaged", secret("nonsense", "hunter2"));
    for (name, may_generate) in [("missing", false), ("empty", true), ("damaged", true)] {
        let Err(error) = world.kubernetes.ca("quoin", name, may_generate).await else {
            panic!("{name} is used")
        };
        let message = error.to_string();
        assert!(message.contains(name) && !message.contains("hunter2"), "{message}");
    }
    assert_eq!(world.requests("POST"), 0);
}

#[tokio::test]
async fn a_certificate_is_published_while_any_manager_has_it() {
    let (world, (_, old), (_, new)) = (World::new().await, new_ca(), new_ca());
    let (old, new) = (old.as_str(), new.as_str());
    let both = format!("{old}{new}");
    for (id, managers, certificates, expected) in [
        (1, 3, old, [1, 0]),
        (3, 3, both.as_str(), [1, 1]),
        // A manager that the update has not reached restarts.
        (1, 3, old, [1, 1]),
        (1, 3, new, [1, 1]),
        (3, 3, new, [0, 1]),
        (3, 3, both.as_str(), [1, 1]),
        // The third is removed.
        (1, 1, new, [0, 1]),
    ] {
        world.kubernetes.publish_cas("quoin", id, managers, certificates).await.unwrap();
        assert_eq!(published(&world, [old, new]), expected);
    }
    assert!(world.get(PUBLISHED)["data"]["manager-3"].is_null());
}

#[tokio::test]
async fn managers_that_publish_at_once_keep_each_others_certificates() {
    let (world, (_, own), (_, other)) = (World::new().await, new_ca(), new_ca());
    let entry = json!({ "data": { "manager-2": other } });
    world.api.lock().before("POST configmaps/quoin", |objects| {
        objects.apply(PUBLISHED, json!({}));
    });
    world.api.lock().before(&format!("PATCH {PUBLISHED}"), move |objects| {
        objects.apply(PUBLISHED, entry);
    });
    world.kubernetes.publish_cas("quoin", 1, 3, &own).await.unwrap();
    assert_eq!(published(&world, [own.as_str(), other.as_str()]), [1, 1]);
}

/// The review of a token of the pod `pod-1` on the node `a`. `account` is `NAMESPACE:NAME`.
fn review(account: &str) -> Value {
    let extra = json!({
        "authentication.kubernetes.io/pod-name": ["pod-1"], "authentication.kubernetes.io/node-name": ["a"]
    });
    let user = json!({ "username": format!("system:serviceaccount:{account}"), "extra": extra });
    json!({ "status": { "authenticated": true, "audiences": ["quoin"], "user": user } })
}

#[tokio::test]
async fn the_account_gives_the_role_and_the_token_the_name() {
    let World { api, kubernetes, .. } = World::new().await;
    let reviews = TokenReviews::with_client("quoin".to_owned(), kubernetes);
    for (account, expected) in [
        ("quoin:quoin-node", "gateway/a"),
        ("quoin:quoin-mover", "mover/pod-1"),
        ("quoin:quoin-controller", "controller/pod-1"),
        ("quoin:quoin-drill", "controller/pod-1"),
        ("quoin:quoin-storage", "storage-node/pod-1"),
    ] {
        api.lock().apply("tokens/s3cret", review(account));
        assert_eq!(reviews.review("s3cret").await.unwrap().to_string(), expected);
    }
    api.lock().apply("configmaps/quoin/quoin-storage-names", json!({ "data": { "pod-1": "other" } }));
    assert_eq!(reviews.review("s3cret").await.unwrap().to_string(), "storage-node/other");
}

#[tokio::test]
async fn other_tokens_are_refused_without_being_quoted() {
    let World { api, kubernetes, .. } = World::new().await;
    let reviews = TokenReviews::with_client("quoin".to_owned(), kubernetes);
    for flaw in [
        review("other:quoin-node"),
        review("quoin:default"),
        review("quoin:quoin-manager"),
        review("quoin:quoin-attach"),
        json!({ "status": { "user": { "username": "quoin-node" } } }),
        json!({ "status": { "user": { "extra": null } } }),
        json!({ "status": { "audiences": ["https://kubernetes.default.svc"] } }),
        json!({ "status": { "audiences": null } }),
        json!({ "status": { "authenticated": false, "error": "s3cret has expired" } }),
        json!({ "status": null }),
    ] {
        api.lock().apply("tokens/s3cret", review("quoin:quoin-node"));
        api.lock().apply("tokens/s3cret", flaw);
        let answer = reviews.review("s3cret").await;
        assert!(matches!(&answer, Err(Unvouched::Refused(why)) if !why.contains("s3cret")), "{answer:?}");
    }
    assert!(matches!(reviews.review("").await, Err(Unvouched::Refused(_))));
}

#[tokio::test]
async fn trouble_with_the_api_server_is_no_verdict() {
    let World { api, kubernetes, .. } = World::new().await;
    let reviews = TokenReviews::with_client("quoin".to_owned(), kubernetes);
    api.lock().apply("tokens/s3cret", review("quoin:quoin-storage"));
    for request in ["POST tokenreviews", "GET configmaps"] {
        api.lock().forbidden = Some(request);
        assert!(matches!(reviews.review("s3cret").await, Err(Unvouched::Unavailable(_))), "{request}");
    }
}
