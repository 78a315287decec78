//! A mover without sockets, threads and a clock. It does the jobs in repositories of backups that the managers give it,
//! and stores nothing.
//!
//! [`Mover`] follows the managers' orders, and makes the heartbeats. [`Work`] is one attempt, which a [`Feed`]
//! connects to a reader. [`list`] answers those who ask what a repository holds, and [`Server`] serves the backups that
//! are being restored. A [`Lookout`] watches repositories for standbys, and [`Repositories`] keeps them open.
//! `quoin_mover_shell` runs them.

mod agent;
pub mod current;
mod feed;
mod listing;
mod lookout;
mod pins;
mod read_back;
mod repositories;
mod serving;
mod stall;
mod standbys;
mod survey;
mod upkeep;
mod work;
mod write_trials;

pub use agent::{Mover, Output, Profile};
pub use feed::{Feed, subject};
pub use listing::{Listed, list};
pub use lookout::Lookout;
pub use pins::{head_of, wrappings};
pub use repositories::{Access, NotOpened, Opened, Repositories, Tended};
pub use serving::{Grants, Mark, MarkError, Reply, Server, Surroundings, greet};
pub use stall::{StallLimits, upload_wait_max};
pub use standbys::{is_rival, latest, look, newest, predates, summary};
pub use upkeep::expired;
pub use work::{BackUp, Work, failed};
