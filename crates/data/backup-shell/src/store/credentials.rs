//! Credentials that are read from their file for each request, so that a long job outlasts temporary ones.

use crate::Error;
use crate::secrets::read_credentials;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// The `Debug` output of an [`AwsCredential`] hides its secrets.
#[derive(Debug)]
pub(super) struct CredentialsFile {
    path: PathBuf,
    last: Mutex<Arc<AwsCredential>>,
}

impl CredentialsFile {
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        Ok(Self { path: path.to_owned(), last: Mutex::new(Arc::new(read_credentials(path)?)) })
    }
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let path = self.path.clone();
        let read = tokio::task::spawn_blocking(move || read_credentials(&path)).await;
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        // The file may just be being replaced. If it stays unreadable, the next attempt to open the repository says so.
        if let Ok(Ok(current)) = read {
            *last = Arc::new(current);
        }
        Ok(last.clone())
    }
}
