//! The gRPC service through which commands learn what a repository holds, without its credentials and key.

use crate::driver::{Event, Events};
use futures_util::Stream;
use quoin_api::v1;
use quoin_backup::{Error, Series};
use quoin_identity::Security;
use quoin_mover::{Listed, Repositories};
use quoin_rpc::connections::{Connection, Guarded, Visitor};
use quoin_rpc::{Mover, MoverServer, Refusal};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore};
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status};

/// Further listings wait for their turn. A repository that hangs must leave some for the others.
const LISTINGS_MAX: usize = 9;
const LISTINGS_PER_REPOSITORY_MAX: usize = 4;

struct Service {
    repositories: Repositories,
    turns: Arc<Semaphore>,
    own_turns: Mutex<BTreeMap<[u8; 16], Arc<Semaphore>>>,
    events: Events,
}

pub(crate) async fn serve(
    incoming: impl Stream<Item = io::Result<Connection>>,
    security: Security,
    repositories: Repositories,
    events: Events,
) -> Result<(), tonic::transport::Error> {
    let service = Service {
        repositories,
        turns: Arc::new(Semaphore::new(LISTINGS_MAX)),
        own_turns: Mutex::default(),
        events,
    };
    // Every role may see which backups exist, as it may see the cluster's state.
    let admit = move |_: &mut _, visitor: &Visitor| {
        if visitor.origin.principal().is_some() || !security.is_required() {
            return Ok(());
        }
        let (code, message) = ("no_identity".to_owned(), "this cluster requires a certificate".to_owned());
        Err(Refusal { code, message, hint: String::new() }.into_status(Code::Unauthenticated))
    };
    let routes = Guarded(Routes::new(MoverServer::new(service)).prepare(), admit);
    Server::builder().serve_with_incoming(routes, incoming).await
}

#[tonic::async_trait]
impl Mover for Service {
    async fn list_backups(
        &self,
        request: Request<v1::ListBackupsRequest>,
    ) -> Result<Response<v1::ListBackupsReply>, Status> {
        let v1::ListBackupsRequest { repository_id, series, volume } = request.into_inner();
        let series = (!series.is_empty()).then(|| series.parse::<Series>()).transpose();
        let series = series.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let repository = self.repositories.find(&repository_id);
        let repository =
            repository.ok_or_else(|| Status::unavailable("the mover cannot open the repository"))?;
        let new = || Arc::new(Semaphore::new(LISTINGS_PER_REPOSITORY_MAX));
        let own_turns = self.own_turns.lock().await.entry(repository.id()).or_insert_with(new).clone();
        let own_turn = own_turns.acquire_owned().await;
        let (turn, runtime) = (self.turns.clone().acquire_owned().await, Handle::current());
        // Decoding the heads of many volumes must not delay the heartbeats.
        let listing = tokio::task::spawn_blocking(move || {
            let volume = Some(volume.as_str()).filter(|name| !name.is_empty());
            let listed = runtime.block_on(quoin_mover::list(&repository, series, volume));
            drop((turn, own_turn));
            listed.map(|all| v1::ListBackupsReply { series: all.iter().map(Listed::to_message).collect() })
        });
        let listed = listing.await.map_err(|_| Status::internal("the listing has crashed"))?;
        // The mover may be stopping.
        let _ = self.events.send(Event::Listed);
        listed.map(Response::new).map_err(|error| status(&error))
    }
}

fn status(error: &Error) -> Status {
    let code =
        if matches!(error, Error::Bucket { .. }) { Code::Unavailable } else { Code::FailedPrecondition };
    let (message, hint) = (error.to_string(), error.hint().unwrap_or_default().to_owned());
    Refusal { code: "repository_unusable".to_owned(), message, hint }.into_status(code)
}
