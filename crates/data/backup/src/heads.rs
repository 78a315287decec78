//! Reads the heads of all series with one listing, for those who look again and again.

use crate::error::Error;
use crate::format::Kind;
use crate::format::head::Head;
use crate::format::names::{self, JobId, Series};
use crate::repository::Repository;
use std::collections::BTreeMap;

impl Repository {
    /// What `keep` makes of the highest head of each series. Those that cannot be read are left out. Only one head is in
    /// memory at a time.
    ///
    /// # Errors
    /// The store fails as a whole.
    pub async fn each_head<T>(&self, keep: fn(Series, Head) -> T) -> Result<Vec<T>, Error> {
        let mut highest = BTreeMap::<Series, JobId>::new();
        for found in self.bucket.list(Kind::Head.folder()).await? {
            if let Some((series, job)) = names::parse::<JobId>(&found.name) {
                let known = highest.entry(series).or_insert(job);
                *known = job.max(*known);
            }
        }
        let mut all = Vec::new();
        for (series, job) in highest {
            let head = self.listed_head(series, job).await;
            if let Ok(Some((_, head))) = self.confine(head).await? {
                all.push(keep(series, head));
            }
        }
        Ok(all)
    }
}
