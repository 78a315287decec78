//! Reads every object that the backups of a series need, in parts (B15).
//!
//! It writes nothing, and runs beside the jobs of its series. So an object may be collected while it is on its way there,
//! and only counts as damaged if a head that is read afterwards still needs it.

mod damage;
mod spot;

pub use damage::{Damage, mark};
pub use spot::spot_check;

use crate::bucket::Cause;
use crate::error::Error;
use crate::format::head::Head;
use crate::format::names::{JobId, PackId, Series};
use crate::format::seal::Opener;
use crate::format::{Kind, pack};
use crate::job::Accepted;
use crate::repository::Repository;
use damage::Suspects;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Each part reads all usages, so a large series has about this many parts.
const PARTS_MAX: u64 = 64;
const PART_BYTES_MIN: u64 = 256 << 20;

/// What one call of [`read_back`] has done.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Part {
    /// The head that it has gone by, with its job. `None` if the series is empty.
    pub head: Option<(JobId, Head)>,
    /// Where the next part continues. `None` if this was the last.
    pub last: Option<String>,
    /// The size of the packs that it has tried.
    pub read_bytes: u64,
    /// That of all parts together.
    pub total_bytes: u64,
    /// How many objects the store has not given out, for example because they are archived. That is no damage.
    pub refused: u64,
    /// Why, for the first of them.
    pub refusal: Option<Error>,
    /// What that head does not note yet.
    pub damage: Option<Damage>,
}

#[derive(Clone, Copy)]
enum Object {
    Manifest(JobId),
    Pack { id: PackId, kind: Kind, bytes: u32 },
}

impl Object {
    fn bytes(self) -> u64 {
        if let Self::Pack { bytes, .. } = self { bytes.into() } else { 0 }
    }
}

struct Reading<'a> {
    repository: &'a Repository,
    series: Series,
    part: Part,
    suspects: Suspects,
}

/// Reads the objects whose ids follow `after`, oldest first. Unless it `is_thorough`, it ends at the first damaged one, so
/// that this is known at once.
///
/// # Errors
/// The head is lost, or the store fails before anything was read.
pub async fn read_back(
    repository: &Repository,
    series: Series,
    accepted: Option<Accepted>,
    after: &str,
    is_thorough: bool,
) -> Result<Part, Error> {
    let found = repository.head(series).await?;
    if let Some(Accepted(accepted)) = accepted
        && found.as_ref().is_none_or(|(highest, _)| highest.number < accepted.number)
    {
        return Err(Error::HeadLost { accepted });
    }
    let Some((_, head)) = &found else { return Ok(Part::default()) };
    let mut reading = Reading { repository, series, part: Part::default(), suspects: Suspects::default() };
    let objects = reading.needed(head, after.is_empty()).await?;
    reading.read(&objects, after, is_thorough).await?;
    let Reading { part, suspects, .. } = reading;
    Ok(Part { head: found, damage: suspects.examine(repository, series).await?, ..part })
}

impl Reading<'_> {
    /// By their ids. It leaves out what is known to be damaged, unless a sound backup needs a part of that.
    async fn needed(&mut self, head: &Head, is_first: bool) -> Result<BTreeMap<String, Object>, Error> {
        let mut packs = BTreeMap::new();
        for backup in &head.backups {
            let usage = match self.repository.usage(self.series, backup.id).await {
                Ok(usage) => usage,
                Err(error) if error.is_damage() => {
                    let is_newest = head.backups.last().is_some_and(|last| last.id == backup.id);
                    if is_newest && backup.id.number >= head.damaged_below {
                        self.suspects.add_base(backup.id, error);
                    } else if !backup.is_damaged {
                        self.suspects.add_backup(backup.id, error);
                    }
                    continue;
                }
                Err(error) => {
                    let refusal = self.refusal(error).await?;
                    if is_first {
                        self.count(refusal);
                    }
                    continue;
                }
            };
            for row in usage.rows().filter(|row| !(backup.is_damaged && head.is_damaged(row.pack))) {
                packs.insert(row.pack, Object::Pack { id: row.pack, kind: row.kind, bytes: row.end });
            }
        }
        let sound = head.backups.iter().filter(|backup| !backup.is_damaged);
        let manifests = sound.map(|backup| (backup.id.to_string(), Object::Manifest(backup.id)));
        Ok(packs.into_iter().map(|(id, pack)| (id.to_string(), pack)).chain(manifests).collect())
    }

    async fn read(
        &mut self,
        objects: &BTreeMap<String, Object>,
        after: &str,
        is_thorough: bool,
    ) -> Result<(), Error> {
        self.part.total_bytes = objects.values().map(|object| object.bytes()).sum();
        let bytes_max = PART_BYTES_MIN.max(self.part.total_bytes / PARTS_MAX);
        for (id, object) in objects.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)) {
            let has_enough = if is_thorough { self.suspects.is_full() } else { !self.suspects.is_empty() };
            if self.part.last.is_some() && (has_enough || self.part.read_bytes >= bytes_max) {
                return Ok(());
            }
            match self.try_one(*object).await {
                Ok(()) => {}
                // The next part meets the same trouble, and what this one has read is not lost.
                Err(_) if self.part.last.is_some() => return Ok(()),
                Err(error) => return Err(error),
            }
            self.part.read_bytes += object.bytes();
            self.part.last = Some(id.clone());
        }
        self.part.last = None;
        Ok(())
    }

    async fn try_one(&mut self, object: Object) -> Result<(), Error> {
        let mut verified = self.verify(object).await;
        // It may only have been damaged on its way here.
        if verified.as_ref().is_err_and(Error::is_damage) {
            verified = self.verify(object).await;
        }
        match (verified, object) {
            (Ok(()), _) => {}
            (Err(error), Object::Manifest(id)) if error.is_damage() => self.suspects.add_backup(id, error),
            (Err(error), Object::Pack { id, .. }) if error.is_damage() => self.suspects.add_pack(id, error),
            (Err(error), _) => {
                let refusal = self.refusal(error).await?;
                self.count(refusal);
            }
        }
        Ok(())
    }

    async fn verify(&self, object: Object) -> Result<(), Error> {
        match object {
            Object::Manifest(id) => self.repository.manifest(self.series, id).await.map(drop),
            Object::Pack { id, kind, .. } => {
                let opener = Opener::new(self.repository.key(), self.series.object(kind, id), kind);
                let bytes = self.repository.bucket.get(&opener.name, 0..pack::OBJECT_BYTES_MAX).await?;
                pack::verify(&opener, kind, &bytes)
            }
        }
    }

    /// Returns an error that is about one object and will last. It fails with any other, so that the object is tried again.
    async fn refusal(&self, error: Error) -> Result<Error, Error> {
        match &error {
            Error::Bucket { trouble, .. } if matches!(trouble.cause, Cause::Denied | Cause::Other) => {
                self.repository.confirm().await.map(|()| error)
            }
            _ => Err(error),
        }
    }

    fn count(&mut self, refusal: Error) {
        self.part.refused += 1;
        self.part.refusal.get_or_insert(refusal);
    }
}
