//! The web interface. It is an ordinary client of the managers.
//!
//! A request passes `server` (connections), `routes` (who may ask for what) and `pages` (what to show). Pages read
//! through `source`, whose answers all viewers share. `actions` turns a form into a command line, which the CLI's own
//! code carries out through [`Commands`], so the command that is shown is the one that runs.

mod actions;
mod cache;
mod fields;
mod http;
mod pages;
mod routes;
mod server;
mod sessions;
mod source;
mod view;

pub use http::Address;
pub use server::{Certificate, Console};
pub use sessions::{Access, LINK_LASTS, sign_link};

use quoin_rpc::Managers;

/// Why something was not done, for people.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Trouble {
    /// What went wrong.
    pub message: String,
    /// What to do about it.
    pub hint: Option<String>,
}

impl Trouble {
    fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None }
    }

    fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

/// The command line. Except for `check`, these are called on a thread that may block.
pub trait Commands: Send + Sync {
    /// Checks the words of a command, without running it. The first is `quoin`.
    fn check(&self, words: &[String]) -> Result<(), Trouble>;
    /// Runs a command, and returns what it would print.
    fn run(&self, words: &[String], managers: Managers) -> Result<String, Trouble>;
    /// Makes a support bundle, and returns its file name and contents.
    fn support_bundle(&self, managers: Managers) -> Result<(String, Vec<u8>), Trouble>;
}
