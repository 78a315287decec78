//! The operator: everything in Quoin that talks to the Kubernetes API server. It moves pods off dead machines,
//! creates the local volumes on which the managers and storage nodes run, explains why pods are not scheduled, sets
//! the chart's policies, does what the annotations of claims ask for, and finds what deleted claims leave. The managers'
//! pods also use it, to keep their CAs in Secrets and to learn whose a service account token is.
//!
//! Any number of operators may run at once. An election would cost seconds just when the elected one has died, so
//! every step can be repeated instead, and every change has a precondition.

mod api;
mod ca;
mod claims;
mod failover;
mod leftovers;
mod local_volumes;
mod metrics;
mod missing_nbd;
mod policies;
mod quantity;
mod rollouts;
mod storage;
mod token_reviews;
mod waiting_claims;

pub use api::Kubernetes;
pub use ca::Ca;
pub use local_volumes::is_local_path;
pub use storage::Storage;
pub use token_reviews::TokenReviews;

use futures_util::future::{LocalBoxFuture, OptionFuture};
use metrics::Metrics;
use prometheus_client::registry::Registry;
use quoin_cluster::policy::Policy;
use quoin_rpc::Managers;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The operator's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The cluster managers, as `host:port`.
    pub managers: Vec<String>,
    /// The CSI controller's identity file, which need not exist yet.
    pub identity: Option<std::path::PathBuf>,
    /// Where `/healthz`, `/readyz` and `/metrics` are served.
    pub admin_listen: SocketAddr,
    /// What it does.
    pub duties: Duties,
}

/// What an operator does.
#[derive(Clone, Debug)]
pub struct Duties {
    /// The namespace of Quoin's own pods.
    pub namespace: String,
    /// The node that the operator runs on.
    pub node: Option<String>,
    /// How long a machine must be silent before its pods are moved. `None`: they never are.
    pub failover_after: Option<Duration>,
    /// The directory of each StorageClass for which it creates local volumes.
    pub local_classes: BTreeMap<String, String>,
    /// The shortest pause between two rounds through all claims.
    pub check_claims_every: Duration,
    /// Whether it deletes the snapshots that rollbacks and standbys leave after their claim. Otherwise it reports them.
    pub delete_leftovers: bool,
    /// How long it keeps them before it deletes them, unless they are imported.
    pub keep_leftovers_for: Duration,
    /// The policies that it sets when it starts.
    pub policies: Vec<Policy>,
}

/// Why the operator cannot start, or a step has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is neither a service account nor a kubeconfig.
    #[error(
        "cannot find the Kubernetes API server; run this in a pod with a service account, or set KUBECONFIG: {0}"
    )]
    Unconfigured(String),
    /// The API server refuses a request.
    #[error("the Kubernetes API server refused: {}", .0.message)]
    Refused(Box<kube::core::Status>),
    /// A request has no answer, so it may or may not have been carried out.
    #[error("cannot talk to the Kubernetes API server: {0}")]
    Unanswered(Box<kube::Error>),
    /// A Secret holds no CA that can be used.
    #[error("cannot use the Secret {secret} as a CA: {reason}")]
    Ca {
        /// Its name.
        secret: String,
        /// What is wrong with it.
        reason: String,
    },
    /// Every attempt to write a ConfigMap has met somebody else's change.
    #[error("cannot write the ConfigMap {0}, because something else keeps changing it")]
    Contended(&'static str),
    /// The managers refuse a request, or do not answer.
    #[error("{}", .0.message())]
    Managers(#[from] tonic::Status),
    /// A manager's address is malformed.
    #[error(transparent)]
    Address(#[from] quoin_rpc::AddressError),
    /// The admin port cannot be served.
    #[error(transparent)]
    Admin(#[from] std::io::Error),
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::Refused(status),
            error => Self::Unanswered(Box::new(error)),
        }
    }
}

type Result<T, E = Error> = std::result::Result<T, E>;

/// Runs the operator until `stop`. It is ready without the managers, which wait for their local volumes.
///
/// # Errors
/// It cannot start. Later failures are logged, counted and retried.
pub async fn run(config: Config, stop: CancellationToken) -> Result<()> {
    let (kubernetes, managers) = (Kubernetes::from_environment().await?, Managers::new(&config.managers)?);
    if let Some(path) = config.identity {
        quoin_rpc::membership::share(path, managers.security().clone());
    }
    let mut registry = Registry::default();
    let work = operate(config.duties, &kubernetes, &managers, &mut registry);
    let admin =
        quoin_service::admin::serve(config.admin_listen, Arc::new(registry), Arc::new(|| Ok(())), stop);
    tracing::info!(admin = %config.admin_listen, "started");
    tokio::select! {
        () = work => Ok(()),
        served = admin => Ok(served?),
    }
}

/// Registers the operator's metrics and returns its work, which never ends and may be dropped at any point.
pub fn operate<'a>(
    duties: Duties,
    kubernetes: &'a Kubernetes,
    storage: &'a dyn Storage,
    registry: &mut Registry,
) -> LocalBoxFuture<'a, ()> {
    let metrics = Metrics::new(registry);
    Box::pin(async move {
        let operator = Operator { duties, kubernetes, storage, metrics };
        let failover = operator.duties.failover_after.map(|after| failover::run(&operator, after));
        tokio::join!(
            OptionFuture::from(failover),
            claims::run(&operator),
            leftovers::run(&operator),
            local_volumes::run(&operator),
            missing_nbd::run(&operator),
            policies::run(&operator),
            rollouts::run(&operator),
            waiting_claims::run(&operator)
        );
    })
}

/// What all of an operator's tasks share.
struct Operator<'a> {
    duties: Duties,
    kubernetes: &'a Kubernetes,
    storage: &'a dyn Storage,
    metrics: Metrics,
}
