//! All tests of the crate, with real sockets, as one program: a program for each file takes far longer to build.

mod changes;
mod failover;
mod health;
mod large;
mod released;
mod service;
mod support;
