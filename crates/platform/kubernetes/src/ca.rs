//! The cluster's CAs: their keys in Secrets that only the managers read, and their certificates in a ConfigMap by which
//! the other pods recognize the managers. Which CA signs is decided by the managers, not here.

use crate::{Error, Kubernetes, Result};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{ObjectMeta, PostParams};
use quoin_identity::Authority;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The entries of a Secret, as cert-manager and `kubectl create secret tls` name them.
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
/// The ConfigMap, and its entry that pods mount.
const PUBLISHED: &str = "quoin-ca-certificates";
const BUNDLE: &str = "ca.crt";
/// An attempt is only lost to another manager that succeeds, and there are at most seven.
const ATTEMPTS: usize = 16;

type Entries = BTreeMap<String, String>;

/// A CA that can sign. It has no `Debug`, which would show the key.
pub struct Ca {
    /// The content of its file, with the key.
    pub file: Vec<u8>,
    /// Its own certificate in PEM, without those of the CAs above it.
    pub certificate: String,
}

impl Kubernetes {
    /// Reads the CA in a Secret. With `may_generate`, a missing one is created, and all who race get the same.
    ///
    /// # Errors
    /// The Secret cannot be read or created, or holds no usable CA.
    pub async fn ca(&self, namespace: &str, name: &str, may_generate: bool) -> Result<Ca> {
        let unusable = |reason: String| Error::Ca { secret: name.to_owned(), reason };
        let secrets = self.within::<Secret>(namespace);
        let secret = match self.retry(async || secrets.get_opt(name).await).await? {
            Some(secret) => secret,
            None if may_generate => {
                let new = generate(name).map_err(|error| unusable(error.to_string()))?;
                self.change(async || secrets.create(&PostParams::default(), &new).await).await?;
                self.retry(async || secrets.get(name).await).await?
            }
            None => return Err(unusable("it does not exist".to_owned())),
        };
        let (data, mut file) = (secret.data.unwrap_or_default(), Vec::new());
        for entry in [CERTIFICATE, KEY] {
            let text = data.get(entry).ok_or_else(|| unusable(format!("it has no entry {entry}")))?;
            file.extend_from_slice(&text.0);
            file.push(b'\n');
        }
        let authority = Authority::from_pem(&file).map_err(|error| unusable(error.to_string()))?;
        Ok(Ca { certificate: authority.certificate_pem(), file })
    }

    /// Publishes the certificates of manager `id`, which is one of those numbered from 1 to `managers`.
    ///
    /// Each manager has its own entry, and pods trust them all. So whatever the order in which managers with different
    /// CAs start, a CA is published for exactly as long as one of them has it.
    ///
    /// # Errors
    /// The ConfigMap cannot be read or written.
    pub async fn publish_cas(
        &self,
        namespace: &str,
        id: u32,
        managers: u32,
        certificates: &str,
    ) -> Result<()> {
        let maps = self.within::<ConfigMap>(namespace);
        for _ in 0..ATTEMPTS {
            let found = self.retry(async || maps.get_opt(PUBLISHED).await).await?.unwrap_or_default();
            let old = found.data.unwrap_or_default();
            let new = entries(&old, id, managers, certificates);
            let is_published = if new == old {
                true
            } else if let Some(version) = found.metadata.resource_version {
                let mut data: BTreeMap<String, Option<String>> =
                    old.into_keys().map(|key| (key, None)).collect();
                data.extend(new.into_iter().map(|(key, text)| (key, Some(text))));
                let patch = json!({ "metadata": { "resourceVersion": version }, "data": data });
                self.patch(&maps, PUBLISHED, patch).await?
            } else {
                let map = ConfigMap { metadata: metadata(PUBLISHED), data: Some(new), ..Default::default() };
                self.change(async || maps.create(&PostParams::default(), &map).await).await?
            };
            if is_published {
                return Ok(());
            }
        }
        Err(Error::Contended(PUBLISHED))
    }
}

fn generate(name: &str) -> Result<Secret, quoin_identity::Error> {
    let text = Authority::generate()?;
    let certificate = Authority::from_pem(text.as_bytes())?.certificate_pem();
    let key = text.replace(certificate.as_str(), "");
    let data = [(CERTIFICATE, certificate), (KEY, key)];
    Ok(Secret {
        metadata: metadata(name),
        type_: Some("kubernetes.io/tls".to_owned()),
        data: Some(
            data.into_iter().map(|(entry, pem)| (entry.to_owned(), ByteString(pem.into_bytes()))).collect(),
        ),
        ..Default::default()
    })
}

/// Without the release's label, because Argo CD would prune an object that has it and is not in the chart.
fn metadata(name: &str) -> ObjectMeta {
    let labels = BTreeMap::from([("app.kubernetes.io/name".to_owned(), "quoin".to_owned())]);
    ObjectMeta { name: Some(name.to_owned()), labels: Some(labels), ..Default::default() }
}

/// What the ConfigMap is to contain. Entries of managers that no longer exist are left out.
fn entries(old: &Entries, id: u32, managers: u32, certificates: &str) -> Entries {
    let key = |id: u32| format!("manager-{id}");
    let mut new: Entries =
        (1..=managers).map(key).filter_map(|key| old.get(&key).cloned().map(|text| (key, text))).collect();
    new.insert(key(id), certificates.to_owned());
    let distinct: BTreeSet<&str> =
        new.values().flat_map(|text| text.split_inclusive("-----END CERTIFICATE-----\n")).collect();
    let bundle: String = distinct.into_iter().collect();
    new.insert(BUNDLE.to_owned(), bundle);
    new
}
