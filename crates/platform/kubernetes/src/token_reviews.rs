//! Tells the managers which of Quoin's pods a service account token belongs to. The API server checks the token, and
//! that its pod still exists. Nothing that the pod says about itself counts.

use crate::{Error, Kubernetes};
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::PostParams;
use quoin_identity::{Unvouched, Voucher};
use quoin_types::identity::{Principal, Role};
use std::fmt;
use std::pin::Pin;
use tokio::sync::OnceCell;

/// A token for the API server is useless here, and one for Quoin is useless there.
const AUDIENCE: &str = "quoin";
const POD_NAME: &str = "authentication.kubernetes.io/pod-name";
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
/// The ConfigMap with the storage nodes that are not named after their pods.
const STORAGE_NAMES: &str = "quoin-storage-names";

/// Vouches for the chart's pods in one namespace.
pub struct TokenReviews {
    namespace: String,
    kubernetes: OnceCell<Kubernetes>,
}

impl fmt::Debug for TokenReviews {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenReviews({})", self.namespace)
    }
}

impl TokenReviews {
    /// Finds the API server on first use, so that a manager starts without it.
    pub fn new(namespace: String) -> Self {
        Self { namespace, kubernetes: OnceCell::new() }
    }

    /// Asks this API server.
    pub fn with_client(namespace: String, kubernetes: Kubernetes) -> Self {
        Self { namespace, kubernetes: OnceCell::new_with(Some(kubernetes)) }
    }

    /// No request is repeated here, because the newcomer tries again.
    async fn identify(&self, token: &str) -> Result<Principal, Unvouched> {
        if token.is_empty() {
            return Err(Unvouched::Refused("the service account token is empty".to_owned()));
        }
        let kubernetes = self.kubernetes.get_or_try_init(Kubernetes::from_environment).await;
        let kubernetes = kubernetes.map_err(|error| Unvouched::Unavailable(error.to_string()))?;
        let user = authenticate(kubernetes, token).await?;
        let mut principal = principal_of(&user, &self.namespace)?;
        if principal.role == Role::StorageNode {
            let maps = kubernetes.within::<ConfigMap>(&self.namespace);
            let names = maps.get_opt(STORAGE_NAMES).await.map_err(|error| unavailable(error, token))?;
            if let Some(name) = names.and_then(|map| map.data?.remove(&principal.name)) {
                principal.name = name;
            }
        }
        Ok(principal)
    }
}

impl Voucher for TokenReviews {
    fn review<'a>(
        &'a self,
        token: &'a str,
    ) -> Pin<Box<dyn Future<Output = Result<Principal, Unvouched>> + Send + 'a>> {
        Box::pin(self.identify(token))
    }
}

async fn authenticate(kubernetes: &Kubernetes, token: &str) -> Result<UserInfo, Unvouched> {
    let spec = TokenReviewSpec { audiences: Some(vec![AUDIENCE.to_owned()]), token: Some(token.to_owned()) };
    let (review, params) = (TokenReview { spec, ..Default::default() }, PostParams::default());
    let reviews = kubernetes.global::<TokenReview>();
    let answer = reviews.create(&params, &review).await.map_err(|error| unavailable(error, token))?;
    let status = answer.status.unwrap_or_default();
    if status.authenticated != Some(true) {
        let reason = redact(status.error.as_deref().unwrap_or("it gives no reason"), token);
        return Err(Unvouched::Refused(format!("Kubernetes refuses the token: {reason}")));
    }
    // An authenticator that knows nothing of audiences accepts tokens that are meant for others.
    if !status.audiences.unwrap_or_default().iter().any(|audience| audience == AUDIENCE) {
        return Err(Unvouched::Refused(format!("the token is not for the audience {AUDIENCE}")));
    }
    Ok(status.user.unwrap_or_default())
}

fn principal_of(user: &UserInfo, namespace: &str) -> Result<Principal, Unvouched> {
    let username = user.username.as_deref().unwrap_or_default();
    let prefix = format!("system:serviceaccount:{namespace}:");
    let (role, named_by) = match username.strip_prefix(prefix.as_str()) {
        Some("quoin-node") => (Role::Gateway, NODE_NAME),
        Some("quoin-storage") => (Role::StorageNode, POD_NAME),
        Some("quoin-mover") => (Role::Mover, POD_NAME),
        Some("quoin-controller" | "quoin-drill") => (Role::Controller, POD_NAME),
        // People name it when they log in, so it does not depend on its pod.
        Some("quoin-console") => return Ok(Principal::new(Role::ReadOnly, "console")),
        _ => {
            let reason = format!("{username} is no service account with a role in the namespace {namespace}");
            return Err(Unvouched::Refused(reason));
        }
    };
    match user.extra.as_ref().and_then(|extra| extra.get(named_by)).map(Vec::as_slice) {
        Some([name]) => Ok(Principal { role, name: name.clone() }),
        _ => Err(Unvouched::Refused(format!("the token of {username} is not that of a running pod"))),
    }
}

fn unavailable(error: kube::Error, token: &str) -> Unvouched {
    Unvouched::Unavailable(redact(&Error::from(error).to_string(), token))
}

/// A webhook or a proxy may quote the request.
fn redact(text: &str, token: &str) -> String {
    text.replace(token, "(the token)")
}
