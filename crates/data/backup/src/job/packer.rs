//! Fills packs with pieces, and uploads each when it is full.

use super::{Order, Progress, Tuning};
use crate::bucket::Pending;
use crate::error::Error;
use crate::format::Kind;
use crate::format::index::{Entry, Place};
use crate::format::keys::Hash;
use crate::format::names::PackId;
use crate::format::pack::Contents;
use crate::format::seal::{OVERHEAD_BYTES, Sealer};
use crate::repository::Repository;
use std::collections::VecDeque;

struct Pack {
    id: PackId,
    name: String,
    sealer: Sealer,
    contents: Contents,
}

pub(super) struct Packer<'a> {
    repository: &'a Repository,
    order: Order,
    tuning: Tuning,
    progress: &'a Progress,
    next_number: u32,
    /// The packs of data and of the index that are being filled.
    open: [Option<Pack>; 2],
    uploads: VecDeque<(u64, Pending<()>)>,
    /// The names of all packs that it has begun to upload.
    sent: Vec<String>,
    /// The size of the packs that are known to be durable.
    pub(super) uploaded_bytes: u64,
}

impl<'a> Packer<'a> {
    pub(super) fn new(
        repository: &'a Repository,
        order: Order,
        tuning: Tuning,
        progress: &'a Progress,
    ) -> Self {
        let (open, uploads, sent) = Default::default();
        Self { repository, order, tuning, progress, next_number: 0, open, uploads, sent, uploaded_bytes: 0 }
    }

    /// Adds a piece. Its entry may only be named by a manifest after [`Self::flush`].
    pub(super) async fn push(&mut self, place: Place, content: &[u8], hash: Hash) -> Result<Entry, Error> {
        let kind = place.level.kind();
        let slot = usize::from(kind == Kind::Index);
        let bytes_max =
            self.tuning.pack_bytes.min(self.progress.pack_bytes_max(self.uploaded_bytes, self.uploads.len()));
        let is_full = |pack: &mut Pack| {
            pack.sealer.offset() + content.len() + OVERHEAD_BYTES > bytes_max as usize
                || pack.contents.is_full()
        };
        if let Some(full) = self.open[slot].take_if(is_full) {
            self.upload(full).await?;
        }
        let pack = self.open[slot].get_or_insert_with(|| {
            let id = PackId { job: self.order.job, number: self.next_number };
            self.next_number += 1;
            let name = self.order.series.object(kind, id);
            Pack {
                id,
                sealer: Sealer::new(self.repository.key(), &name, kind),
                name,
                contents: Contents::default(),
            }
        });
        let (offset, length) = (pack.sealer.offset() as u32, pack.sealer.push(content) as u32);
        pack.contents.push(place, length);
        Ok(Entry { pack: pack.id, offset, length, hash })
    }

    /// Uploads what is left, and waits until everything is durable.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        for pack in std::mem::take(&mut self.open).into_iter().flatten() {
            self.upload(pack).await?;
        }
        self.wait_until(0).await
    }

    /// Forgets the packs that are not full. Their numbers are not used again.
    pub(super) fn discard(&mut self) {
        self.open = Default::default();
    }

    /// Ends a job that has failed before it sent its manifest, so that nothing names its packs. In a full store it deletes
    /// them, because a collection could only do so after a later head. Returns the error.
    pub(super) async fn fail(&mut self, error: Error) -> Error {
        if error.is_full() {
            while self.wait_until(0).await.is_err() {}
            for name in &self.sent {
                if self.repository.bucket.delete(name).await.is_err() {
                    break;
                }
            }
        }
        error
    }

    async fn upload(&mut self, pack: Pack) -> Result<(), Error> {
        self.wait_until(self.tuning.uploads.saturating_sub(1)).await?;
        let object = pack.contents.append_to(pack.sealer);
        self.uploads.push_back((object.len() as u64, self.repository.bucket.put(&pack.name, object)));
        self.sent.push(pack.name);
        Ok(())
    }

    async fn wait_until(&mut self, in_flight: usize) -> Result<(), Error> {
        while self.uploads.len() > in_flight
            && let Some((bytes, upload)) = self.uploads.pop_front()
        {
            upload.await?;
            self.uploaded_bytes += bytes;
        }
        Ok(())
    }
}
