//! The versions that the other managers have named in their greetings. They are only shown.

use quoin_cluster_manager::member::Greeted;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The last version at each address. Every new process is greeted before its messages count, so this is current.
#[derive(Clone, Default)]
pub(crate) struct Versions(Arc<Mutex<BTreeMap<String, String>>>);

impl Versions {
    pub(crate) fn note(&self, address: &str, greeted: &Greeted) {
        let version = match greeted {
            Greeted::Answer(answer) => answer.version.clone(),
            Greeted::Older => String::new(),
            Greeted::Silent => return,
        };
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(address.to_owned(), version);
    }

    /// Empty if it is not known.
    pub(crate) fn at(&self, address: &str) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(address).cloned().unwrap_or_default()
    }
}
