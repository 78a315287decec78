//! Chooses among the volumes that have had the same name or the same claim. [`current`] says which of them live on; this
//! adds what the flags say, and what is in this cluster already.

use super::{Candidate, Wish};
use crate::claims::{claim_name, last_of_each_claim};
use crate::listing::{offer, outdated};
use crate::{ClaimRecord, Obstacle, Question};
use quoin_api::v1::Ancestor;
use quoin_mover::Listed;
use quoin_mover::current::current;
use quoin_types::ClusterId;
use std::collections::BTreeMap;

/// The volumes of each claim, and those of each name that has no claim.
pub(super) fn families<'a>(all: &[Candidate<'a>]) -> Vec<Vec<Candidate<'a>>> {
    let mut by_name = BTreeMap::<&str, Vec<Candidate<'a>>>::new();
    for one in all {
        by_name.entry(one.contender.name()).or_default().push(*one);
    }
    let mut by_claim = BTreeMap::<String, Vec<Candidate<'a>>>::new();
    let mut families = Vec::new();
    for mut namesakes in by_name.into_values() {
        namesakes.sort_by_key(Candidate::time);
        match namesakes.last().and_then(|one| claim_name(&one.volume().labels)) {
            Some(claim) => by_claim.entry(claim).or_default().extend(namesakes),
            None => families.push(namesakes),
        }
    }
    families.extend(by_claim.into_values());
    families
}

/// Those that are neither continued by another, nor mere copies.
pub(crate) fn survivors<'a>(family: &[Candidate<'a>]) -> Vec<Candidate<'a>> {
    // A clone or a restored copy inherits the claim's record from the claim's own volume, which is older.
    let claim = |one: &Candidate<'_>| ClaimRecord::read(&one.volume().labels).map(|claim| claim.created);
    let mut left = family.to_vec();
    left.sort_by_cached_key(|one| (Ancestor::all_in(&one.volume().settings).len(), one.id()));
    let mut originals = BTreeMap::new();
    left.retain(|one| {
        let name = one.contender.name();
        claim(one).is_none_or(|created| *originals.entry(created).or_insert(name) == name)
    });
    let living = current(&Vec::from_iter(left.iter().map(|one| one.contender)));
    left.retain(|one| living.iter().any(|other| other.series() == one.listed.series));
    left
}

/// The volumes of a cluster, and those of others that they have come from or gone to.
fn kin<'a>(family: &[Candidate<'a>], cluster: ClusterId) -> Vec<Candidate<'a>> {
    let (mut found, mut rest): (Vec<Candidate<'a>>, Vec<Candidate<'a>>) =
        family.iter().copied().partition(|one| one.listed.series.cluster == cluster);
    let mut next = 0;
    while let Some(one) = found.get(next).copied() {
        found.extend(rest.extract_if(.., |other| other.contender.is_related(one.contender)));
        next += 1;
    }
    found
}

/// Keeps those that are preferred, if there are any.
fn prefer<'a>(all: &mut Vec<Candidate<'a>>, is_preferred: impl Fn(&Candidate<'a>) -> bool) {
    if all.iter().any(&is_preferred) {
        all.retain(is_preferred);
    }
}

/// The volume to restore, of a family that has one in `cluster`.
pub(super) fn decide<'a>(
    family: &[Candidate<'a>],
    cluster: ClusterId,
    listed: &[Listed],
    wish: &Wish,
) -> Result<Candidate<'a>, Question> {
    let mut left = family.to_vec();
    left.retain(|one| wish.choose.contains(&one.listed.series));
    if !left.is_empty() {
        return only(&left);
    }
    let related = kin(family, cluster);
    // An earlier run has made the choice.
    if let Some(one) = related.iter().find(|one| one.restored().is_some()) {
        return Ok(*one);
    }
    left = survivors(&related);
    prefer(&mut left, |one| one.is_wanted(wish));
    // None of the others could have its name back.
    if left.iter().all(|one| one.namesake.is_some()) {
        prefer(&mut left, |one| one.is_alive);
    }
    if wish.prefer_last {
        prefer(&mut left, |one| one.listed.series.cluster == cluster);
    }
    // Ids and the numbers of jobs mean nothing across clusters.
    if (wish.prefer_last && left.iter().all(|one| one.listed.series.cluster == cluster))
        || left.iter().all(|one| one.is_alive)
    {
        left.sort_by_key(|one| one.contender.last.id.number);
        let by_name: BTreeMap<_, _> = left.iter().map(|one| (one.contender.name(), *one)).collect();
        let last = last_of_each_claim(by_name.values(), |one| (&one.volume().labels, one.id()));
        left = last.into_iter().copied().collect();
    }
    let one = only(&left)?;
    match one.contender.unreadable_successor(listed).filter(|_| !one.is_alive) {
        Some(successor) => Err(outdated("--choose", one.contender, successor)),
        None => Ok(one),
    }
}

fn only<'a>(left: &[Candidate<'a>]) -> Result<Candidate<'a>, Question> {
    if let [one] = left {
        return Ok(*one);
    }
    let what = match left.iter().find_map(|one| claim_name(&one.volume().labels)) {
        Some(claim) => format!("the claim {claim}"),
        None => format!("the name {}", left.first().map_or("", |one| one.contender.name())),
    };
    let choices = offer("--choose", left.iter().map(|one| one.contender));
    Err(Question::new(Obstacle::Ambiguous, format!("{} volumes have had {what}", left.len()))
        .hint(format!("add {choices}; --before TIME or --prefer-last chooses for all volumes")))
}
