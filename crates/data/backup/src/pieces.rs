//! Fetches pieces from packs. Neighbours share one request, because requests cost more than bytes.

use crate::bucket::Pending;
use crate::error::Error;
use crate::format::index::{self, Entries, Entry, FANOUT, Place};
use crate::format::names::Series;
use crate::format::seal::{Opener, Scratch};
use crate::repository::Repository;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Shared;
use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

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
    span: Arc<Span>,
    content: OnceCell<Result<Bytes, Error>>,
    /// Set by its [`Sealed`] copies, so that it is fetched again.
    is_damaged: Arc<AtomicBool>,
}

/// A piece that has arrived, and that any thread may open.
pub(crate) struct Sealed {
    pub(crate) place: Place,
    entry: Entry,
    span: Arc<Span>,
    /// Those of the whole span.
    bytes: Bytes,
    is_damaged: Arc<AtomicBool>,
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
        let span = Arc::new(Span { repository: repository.clone(), opener, start: first.offset, bytes });
        let piece = |&(place, entry): &(Place, Entry)| Piece {
            place,
            entry,
            span: span.clone(),
            content: OnceCell::new(),
            is_damaged: Arc::default(),
        };
        pieces.extend(joined.iter().map(piece));
        rest = later;
    }
    pieces.sort_unstable_by_key(|piece| piece.place);
    pieces
}

impl Piece {
    pub(crate) async fn content(&self) -> Result<Bytes, Error> {
        let sealed = self.sealed().await?;
        self.content.get_or_init(|| sealed.open()).clone()
    }

    pub(crate) async fn sealed(&self) -> Result<Sealed, Error> {
        let bytes = self.span.bytes.clone().await?;
        let is_damaged = self.is_damaged.clone();
        Ok(Sealed { place: self.place, entry: self.entry, span: self.span.clone(), bytes, is_damaged })
    }

    /// The entries in a page or a directory.
    pub(crate) async fn node(&self) -> Result<Entries, Error> {
        let entries = index::decode(&self.content().await?, FANOUT as usize, self.place.level.below());
        entries.ok_or_else(|| Error::damaged(&self.span.opener.name, "a part of the index is invalid"))
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
            || matches!(self.span.bytes.clone().now_or_never(), Some(Err(_)))
    }
}

impl Sealed {
    pub(crate) fn open(&self) -> Result<Bytes, Error> {
        let opened = self.own_bytes().and_then(|own| self.span.opener.open(self.entry.offset as usize, own));
        self.note(opened.and_then(|content| self.verify(&content).map(|()| content)))
    }

    /// `content` must have the length of the piece's kind.
    pub(crate) fn open_into(&self, content: &mut [u8], scratch: &mut Scratch) -> Result<(), Error> {
        let offset = self.entry.offset as usize;
        let opened =
            self.own_bytes().and_then(|own| self.span.opener.open_into(offset, own, content, scratch));
        self.note(opened.and_then(|()| self.verify(content)))
    }

    fn own_bytes(&self) -> Result<&[u8], Error> {
        let start = self.span.start;
        let own = self.bytes.get((self.entry.offset - start) as usize..(self.entry.end() - start) as usize);
        own.ok_or_else(|| Error::damaged(&self.span.opener.name, "it is too short"))
    }

    /// The tag shows that the piece is what was written there. The hash shows that it is what the index means.
    fn verify(&self, content: &[u8]) -> Result<(), Error> {
        let is_meant = content.len() == self.place.level.kind().content_bytes_max()
            && self.span.repository.hash(content) == self.entry.hash;
        if is_meant {
            Ok(())
        } else {
            Err(Error::damaged(&self.span.opener.name, "it does not match the index"))
        }
    }

    fn note<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.inspect_err(|_| self.is_damaged.store(true, Ordering::Relaxed))
    }
}
