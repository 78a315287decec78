//! The operator against a fake API server, fake managers, and real sockets for kubelets and node plugins.

mod claims;
mod failover;
mod identity;
mod leftovers;
mod local_volumes;
mod node_labels;
mod restraint;
mod returning;
mod rollouts;
mod support;
mod waiting_claims;
