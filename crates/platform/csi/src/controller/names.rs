//! Maps CSI names, which may be nearly any text, to Quoin's names and labels.

use crate::{CLAIM_LABEL, NAMESPACE_LABEL};
use aws_lc_rs::digest::{SHA256, digest};
use quoin_cluster::{Labels, Refusal, rules};
use quoin_types::hex;
use std::collections::BTreeMap;
use tonic::Result;

/// The name itself if it is valid in Quoin, as all that Kubernetes generates are. Otherwise its hash.
pub(super) fn name(given: &str, check: fn(&str) -> Result<(), Refusal>) -> Result<String> {
    Ok(match check(crate::required(given, "name")?) {
        Ok(()) => given.to_owned(),
        Err(_) => hashed(given),
    })
}

pub(super) fn hashed(given: &str) -> String {
    format!("csi-{}", hex::encode(&digest(&SHA256, given.as_bytes()).as_ref()[..20]))
}

/// Labels that tell operators which claim a volume was made for.
pub(super) fn labels(parameters: &BTreeMap<String, String>) -> Labels {
    let known =
        [(NAMESPACE_LABEL, "csi.storage.k8s.io/pvc/namespace"), (CLAIM_LABEL, "csi.storage.k8s.io/pvc/name")];
    let found =
        known.into_iter().filter_map(|(label, key)| Some((label.to_owned(), parameters.get(key)?.clone())));
    Some(found.collect()).filter(|labels| rules::check_labels(labels).is_ok()).unwrap_or_default()
}
