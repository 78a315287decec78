//! Chooses among the volumes that have had the same Kubernetes claim.

use crate::{CLAIM_LABEL, ClaimRecord, NAMESPACE_LABEL, Obstacle, Question};
use quoin_api::v1::Volume;
use quoin_cluster::Labels;
use std::collections::BTreeMap;

/// `NAMESPACE/NAME` of the claim that these labels name.
pub fn claim_name(labels: &Labels) -> Option<String> {
    Some(format!("{}/{}", labels.get(NAMESPACE_LABEL)?, labels.get(CLAIM_LABEL)?))
}

/// Leaves out the volumes whose claim's name has had another one since. `about` gives a volume's labels, and its id in
/// the cluster of the claims.
///
/// The times of backups say nothing, because a volume that has outlived its claim is still backed up. A new claim may
/// also have been given an old volume, so the ids only count if the age of a claim is unknown.
pub fn last_of_each_claim<'a, T>(
    volumes: impl Iterator<Item = &'a T>,
    about: impl Fn(&'a T) -> (&'a Labels, u64),
) -> Vec<&'a T> {
    let (mut by_claim, mut last) = (BTreeMap::<String, Vec<_>>::new(), Vec::new());
    for volume in volumes {
        let (labels, id) = about(volume);
        let created = ClaimRecord::read(labels).map(|claim| claim.created);
        match claim_name(labels) {
            Some(claim) => by_claim.entry(claim).or_default().push((created, id, volume)),
            None => last.push(volume),
        }
    }
    for rivals in by_claim.into_values() {
        let are_dated = rivals.iter().all(|(created, ..)| created.is_some());
        // A clone or a restored copy inherits the claim's record from the claim's own volume, which is older.
        let rank =
            |created: Option<u64>, id: u64| if are_dated { (created, u64::MAX - id) } else { (None, id) };
        let newest = rivals.into_iter().max_by_key(|(created, id, _)| rank(*created, *id));
        last.extend(newest.map(|(.., volume)| volume));
    }
    last
}

/// B10: a claim that was deleted by mistake and created again has an empty volume, so the last is no safe guess.
///
/// # Errors
/// Another of the `promoted` volumes has had a claim with the name that is in `labels`.
pub fn check_unrivalled(labels: &Labels, promoted: &[(Volume, Labels, u64)]) -> Result<(), Question> {
    let Some(claim) = claim_name(labels) else { return Ok(()) };
    let created = |labels: &Labels| ClaimRecord::read(labels).map(|claim| claim.created);
    let mut rivals = Vec::from_iter(promoted);
    rivals.retain(|(_, other, _)| claim_name(other).as_ref() == Some(&claim));
    if rivals.iter().all(|(_, other, _)| created(other) == created(labels)) {
        return Ok(());
    }
    let names = Vec::from_iter(rivals.iter().map(|(volume, ..)| volume.name.as_str())).join(", ");
    Err(Question::new(
        Obstacle::Other,
        format!("{} volumes have had the claim {claim}: {names}", rivals.len()),
    )
    .hint("compare them in `quoin backup list`, and apply what `quoin csi manifest VOLUME` prints"))
}
