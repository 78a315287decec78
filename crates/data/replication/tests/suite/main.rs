//! All tests of the crate that use it from outside, as one program: a program for each file takes far longer to build.

mod any_message;
mod choice;
mod comparisons;
mod configuration;
mod flow;
mod flushes;
mod losses;
mod reader;
mod reports;
mod room;
mod rules;
mod snapshots;
mod support;
mod versions;
