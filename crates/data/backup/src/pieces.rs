//! Fetches pieces from packs. Neighbours share one request, because requests cost more than bytes.

use crate::bucket::Pending;
use crate::error::Error;
use crate::format::index::{self, Entries, Entry, FANOUT, Place};
use crate::format::names::Series;
use crate::format::seal::Opener;
use crate::repository::Repository;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Shared;
use std::cell::OnceCell;
use std::rc::Rc;

/// The most that one request fetches: 4 MiB of extents that do not compress, with their tags.
const SPAN_BYTES_MAX: u32 = (4 << 20) + (64 << 10);
/// The longest gap in a request: one such extent.
const GAP_BYTES_MAX: u32 = 80 << 10;

/// A range of a pack that has been asked for.
struct Span {
    repository: Repository,
    opener: Opener,
    start: u32,
    bytes: Shared<Pending<Bytes>>,
}

/// A piece that has been asked for. It is verified when its content is first needed.
pub(crate) struct Piece {
    pub(crate) place: Place,
    pub(crate) entry: Entry,
    span: Rc<Span>,
    content: OnceCell<Result<Bytes, Error>>,
}

/// Asks for these pieces at once, and returns them in the order of their places.
pub(crate) fn fetch(repository: &Repository, series: Series, mut wanted: Vec<(Place, Entry)>) -> Vec<Piece> {
    wanted.sort_unstable_by_key(|(_, entry)| *entry);
    let (mut pieces, mut rest) = (Vec::with_capacity(wanted.len()), &wanted[..]);
    while let Some(&(place, first)) = rest.first() {
        let (kind, mut end) = (place.level.kind(), first.end());
        let joins = |(_, next): &&(Place, Entry)| {
            let is_near = next.pack == first.pack
                && next.offset <= end + GAP_BYTES_MAX
                && next.end() <= first.offset + SPAN_BYTES_MAX;
            end = if is_near { end.max(next.end()) } else { end };
            is_near
        };
        let (joined, later) = rest.split_at(rest.iter().take_while(joins).count());
        let opener = Opener::new(repository.key(), series.object(kind, first.pack), kind);
        let bytes = repository.bucket.get(&opener.name, first.offset.into()..end.into()).shared();
        let span = Rc::new(Span { repository: repository.clone(), opener, start: first.offset, bytes });
        let piece = |&(place, entry): &(Place, Entry)| Piece {
            place,
            entry,
            span: span.clone(),
            content: OnceCell::new(),
        };
        pieces.extend(joined.iter().map(piece));
        rest = later;
    }
    pieces.sort_unstable_by_key(|piece| piece.place);
    pieces
}

impl Piece {
    pub(crate) async fn content(&self) -> Result<Bytes, Error> {
        let bytes = self.span.bytes.clone().await?;
        self.content.get_or_init(|| self.open(&bytes)).clone()
    }

    /// The entries in a page or a directory.
    pub(crate) async fn node(&self) -> Result<Entries, Error> {
        let entries = index::decode(&self.content().await?, FANOUT as usize, self.place.level.below());
        entries.ok_or_else(|| Error::damaged(&self.span.opener.name, "a part of the index is invalid"))
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.content.get(), Some(Err(_)))
            || matches!(self.span.bytes.clone().now_or_never(), Some(Err(_)))
    }

    fn open(&self, bytes: &[u8]) -> Result<Bytes, Error> {
        let Span { repository, opener, start, .. } = &*self.span;
        let sealed = bytes.get((self.entry.offset - start) as usize..(self.entry.end() - start) as usize);
        let sealed = sealed.ok_or_else(|| Error::damaged(&opener.name, "it is too short"))?;
        let content = opener.open(self.entry.offset as usize, sealed)?;
        // The tag shows that the piece is what was written there. The hash shows that it is what the index means.
        let is_meant = content.len() == self.place.level.kind().content_bytes_max()
            && repository.hash(&content) == self.entry.hash;
        is_meant.then_some(content).ok_or_else(|| Error::damaged(&opener.name, "it does not match the index"))
    }
}
