//! The control plane's gRPC services: clients and servers, generated from `/proto`, and [`Managers`], which calls
//! whichever cluster manager answers. The messages are in `quoin_api`.

mod answers;
pub mod connections;
mod connector;
mod ending;
pub mod headers;
mod known;
pub mod known_file;
mod managers;
pub mod membership;
mod movers;
pub mod names;
mod pages;
mod patience;
mod peers;
pub mod ports;
mod refusal;
mod request_id;
pub mod sealed;
mod versions;
mod volume_stream;

#[allow(missing_docs, clippy::all, unused_qualifications, unreachable_pub)]
mod generated {
    tonic::include_proto!("quoin.v1");
}

pub use answers::{describe_process, processor_waits};
pub use connector::{Connector, explain};
pub use generated::agent_client::AgentClient;
pub use generated::agent_server::{Agent, AgentServer};
pub use generated::cluster_client::ClusterClient;
pub use generated::cluster_server::{Cluster, ClusterServer};
pub use generated::identity_client::IdentityClient;
pub use generated::identity_server::{Identity, IdentityServer};
pub use generated::mover_client::MoverClient;
pub use generated::mover_server::{Mover, MoverServer};
pub use generated::raft_client::RaftClient;
pub use generated::raft_server::{Raft, RaftServer};
pub use managers::{ANSWER_BYTES_MAX, REQUEST_BYTES_MAX};
pub use managers::{
    AddressError, AgentAttempt, Attempt, Managers, Watch, agent_client, cluster_client, is_distrust,
    is_unreachable,
};
pub use movers::list_backups;
pub use refusal::{Refusal, is_unfinished, unfinished};
pub use request_id::{DELEGATION, REQUEST_ID, RequestId};
