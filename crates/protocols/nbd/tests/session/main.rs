//! Tests of whole sessions: conversations in text files, properties against a simple model, and details.

mod client;
mod details;
mod golden;
mod properties;
mod shell;
