//! All tests of the crate that use it from outside, as one program: a program for each file takes far longer to build.

mod changes;
mod events;
mod health;
mod invariants;
mod io_limits;
mod limits;
mod lineage;
mod machines;
mod outdated;
mod placement;
mod plans;
mod policies;
mod quotas;
mod rebuild;
mod repair;
mod reservations;
mod rules;
mod snapshots;
mod support;
