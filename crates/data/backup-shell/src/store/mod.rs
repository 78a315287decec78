//! Carries out the calls to a repository's store.

mod connector;
mod credentials;
mod directory;
mod lane;
mod limit;
mod replies;
mod reserve;
mod s3;
mod trouble;

pub(crate) use lane::Lane;
pub use limit::{Limit, Limits};

use crate::Error;
use crate::settings::Location;
use bytes::Bytes;
use directory::Directory;
use object_store::path::Path;
use quoin_backup::{Bucket, BucketCall, Cause, Listed, Trouble};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The most requests in flight to one store.
const REQUESTS_MAX: usize = 32;
/// Twice as many as the largest volume has packs.
const LISTED_MAX: usize = 8 << 20;

/// A bucket or a directory. Its `Debug` output shows where its credentials come from, but no secret.
#[derive(Debug)]
pub struct Store {
    place: Place,
    pub(crate) limits: Limits,
}

#[derive(Debug)]
enum Place {
    Directory(Directory),
    S3(s3::Client),
}

impl Store {
    /// Reads the credentials, but sends no request yet. One that gets no answer is repeated for `patience`. This
    /// blocks for as long as a filesystem hangs.
    ///
    /// # Errors
    /// A file cannot be read, or the directory does not exist.
    pub fn new(location: &Location, patience: Duration) -> Result<Self, Error> {
        let place = match location {
            Location::Directory(root) => Place::Directory(
                Directory::open(root, patience)
                    .map_err(|trouble| Error::unusable(root.display(), trouble))?,
            ),
            Location::S3(place) => Place::S3(s3::Client::new(place, patience)?),
        };
        Ok(Self { place, limits: Limits::default() })
    }

    /// Answers the calls to the bucket in tasks of the current runtime, until all its clones are dropped.
    pub fn start(self) -> Bucket {
        let (bucket, mut calls) = Bucket::new();
        let (store, turns) = (Arc::new(self), Arc::new(Semaphore::new(REQUESTS_MAX)));
        tokio::spawn(async move {
            while let Some(call) = calls.next().await {
                let (store, turn) = (store.clone(), turns.clone().acquire_owned().await);
                tokio::spawn(async move {
                    store.carry_out(call).await;
                    drop(turn);
                });
            }
        });
        bucket
    }

    async fn carry_out(&self, call: BucketCall) {
        match call {
            BucketCall::Get { name, range, reply } if reply.is_wanted() => {
                reply.send(self.get(name, range).await);
            }
            BucketCall::Put { name, data, reply } if reply.is_wanted() => {
                reply.send(self.put(name, data).await);
            }
            BucketCall::List { folder, reply } if reply.is_wanted() => {
                reply.send(self.list(folder).await);
            }
            BucketCall::Delete { name, reply } if reply.is_wanted() => {
                reply.send(self.delete(name).await);
            }
            _ => {}
        }
    }

    async fn get(&self, name: String, range: Range<u64>) -> Result<Bytes, Trouble> {
        let limit = self.limits.downloads.as_ref();
        match &self.place {
            Place::Directory(directory) => directory.get(name, range, limit).await,
            Place::S3(client) => s3::persist(false, || client.get(&name, range.clone(), limit)).await,
        }
    }

    async fn put(&self, name: String, data: Bytes) -> Result<(), Trouble> {
        let limit = self.limits.uploads.as_ref();
        match &self.place {
            Place::Directory(directory) => directory.put(name, data, limit).await,
            Place::S3(client) => {
                s3::persist(s3::is_large(&data), || client.put(&name, data.clone(), limit)).await
            }
        }
    }

    async fn delete(&self, name: String) -> Result<(), Trouble> {
        match &self.place {
            Place::Directory(directory) => directory.delete(name).await,
            Place::S3(client) => s3::persist(false, || client.delete(&name)).await,
        }
    }

    async fn list(&self, folder: String) -> Result<Vec<Listed>, Trouble> {
        match &self.place {
            Place::Directory(directory) => directory.list(folder).await,
            Place::S3(client) => s3::persist(false, || client.list(&folder)).await,
        }
    }
}

fn parse_path(name: &str) -> Result<Path, Trouble> {
    Path::parse(name).map_err(|error| Trouble { cause: Cause::Other, detail: error.to_string() })
}

fn push_listed(listed: &mut Vec<Listed>, found: Listed) -> Result<(), Trouble> {
    if listed.len() == LISTED_MAX {
        return Err(Trouble {
            cause: Cause::Other,
            detail: format!("it has more than {LISTED_MAX} objects"),
        });
    }
    listed.push(found);
    Ok(())
}
