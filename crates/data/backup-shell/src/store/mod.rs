//! Carries out the calls to a repository's store.

mod connector;
mod credentials;
mod directory;
mod limit;
mod s3;
mod trouble;

pub use limit::UploadLimit;

use crate::Error;
use crate::settings::Location;
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutOptions};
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
    objects: Box<dyn ObjectStore>,
    /// The same with a timeout that allows for large uploads.
    uploads: Box<dyn ObjectStore>,
    prefix: Path,
    directory: Option<directory::Root>,
    pub(crate) limit: Option<UploadLimit>,
}

impl Store {
    /// Reads the credentials, but sends no request yet. One that gets no answer is repeated for `patience`.
    ///
    /// # Errors
    /// A file cannot be read, or the directory does not exist.
    pub fn new(location: &Location, patience: Duration) -> Result<Self, Error> {
        match location {
            Location::Directory(root) => directory::store(root),
            Location::S3(place) => s3::store(place, patience),
        }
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
                reply.send(self.guarded(self.get(&name, range)).await);
            }
            BucketCall::Put { name, data, reply } if reply.is_wanted() => {
                reply.send(self.guarded(self.put(&name, data)).await);
            }
            BucketCall::List { folder, reply } if reply.is_wanted() => {
                reply.send(self.guarded(self.list(folder)).await);
            }
            BucketCall::Delete { name, reply } if reply.is_wanted() => {
                reply.send(self.guarded(self.delete(&name)).await);
            }
            _ => {}
        }
    }

    /// While a disk is not mounted, writes would succeed in the directory below it, and all objects would seem missing.
    async fn guarded<T>(&self, call: impl Future<Output = Result<T, Trouble>>) -> Result<T, Trouble> {
        let Some(root) = &self.directory else { return call.await };
        directory::confirm(root.clone()).await?;
        let result = call.await;
        directory::confirm(root.clone()).await.and(result)
    }

    fn path(&self, name: &str) -> Result<Path, Trouble> {
        let path = Path::parse(format!("{}/{name}", self.prefix));
        path.map_err(|error| Trouble { cause: Cause::Other, detail: error.to_string() })
    }

    fn trouble(&self, error: &object_store::Error) -> Trouble {
        match &self.directory {
            Some(_) => trouble::of_file(error),
            None => trouble::of_request(error),
        }
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, Trouble> {
        let (path, start) = (self.path(name)?, range.start);
        let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
        let read = async { self.objects.get_opts(&path, options).await?.bytes().await };
        match read.await.map_err(|error| self.trouble(&error)) {
            // A range that begins beyond the end is refused, but must come back empty: the object is damaged.
            Err(Trouble { cause: Cause::Other, .. })
                if self.objects.head(&path).await.is_ok_and(|found| found.size <= start) =>
            {
                Ok(Bytes::new())
            }
            result => result,
        }
    }

    async fn put(&self, name: &str, data: Bytes) -> Result<(), Trouble> {
        if let Some(root) = &self.directory {
            directory::prepare(root.clone(), name.to_owned()).await?;
        }
        let (is_large, mut options) = (data.len() > s3::SMALL_BYTES_MAX, PutOptions::default());
        match &self.limit {
            Some(limit) if is_large && self.directory.is_none() => {
                drop(options.extensions.insert(limit.clone()));
            }
            Some(limit) => limit.wait_for(data.clone()).await,
            None => {}
        }
        let store = if is_large { &self.uploads } else { &self.objects };
        let put = store.put_opts(&self.path(name)?, data.into(), options).await;
        put.map(drop).map_err(|error| self.trouble(&error))
    }

    async fn delete(&self, name: &str) -> Result<(), Trouble> {
        if let Some(root) = self.directory.clone().filter(|_| name.contains('#')) {
            return directory::delete_unfinished(root, name.to_owned()).await;
        }
        self.objects.delete(&self.path(name)?).await.map_err(|error| self.trouble(&error))
    }

    async fn list(&self, folder: String) -> Result<Vec<Listed>, Trouble> {
        if let Some(root) = &self.directory {
            return directory::list(root.clone(), folder).await;
        }
        let path = self.path(&folder)?;
        let (mut objects, mut listed) = (self.objects.list(Some(&path)), Vec::new());
        while let Some(ObjectMeta { location, size, .. }) =
            objects.try_next().await.map_err(|error| self.trouble(&error))?
        {
            let rest = location.as_ref().strip_prefix(path.as_ref()).filter(|rest| rest.starts_with('/'));
            // Some consoles create an empty object for each folder.
            let Some(rest) = rest else { continue };
            push_listed(&mut listed, Listed { name: format!("{folder}{rest}"), bytes: size })?;
        }
        Ok(listed)
    }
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
