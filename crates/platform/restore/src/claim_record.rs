//! What it takes to give a volume back to its claim in another Kubernetes cluster. That is kept in the volume's labels,
//! because backups carry those. So the keys and their values must stay readable for as long as backups are.

use quoin_cluster::claims::{CLAIM_LABEL, NAMESPACE_LABEL};
use quoin_cluster::{Labels, rules};
use quoin_types::hex;

const CREATED: &str = "csi.quoin.io/claim-created";
const CLASS: &str = "csi.quoin.io/class";
const ATTRIBUTES_CLASS: &str = "csi.quoin.io/attributes-class";
const ACCESS_MODES: &str = "csi.quoin.io/access-modes";
pub(crate) const VOLUME_MODE: &str = "csi.quoin.io/volume-mode";
const FILESYSTEM: &str = "csi.quoin.io/filesystem";
const MOUNT_OPTIONS: &str = "csi.quoin.io/mount-options";
const RECLAIM_POLICY: &str = "csi.quoin.io/reclaim-policy";

/// A claim, and the settings of its PersistentVolume. Optional texts are empty if they are not set.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ClaimRecord {
    /// The claim's namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// When it was created, in Unix seconds. That tells claims of the same name apart.
    pub created: u64,
    /// Its StorageClass, if any.
    pub class: String,
    /// Its VolumeAttributesClass, if any.
    pub attributes_class: String,
    /// Such as `ReadWriteOnce`.
    pub access_modes: Vec<String>,
    /// `Filesystem` or `Block`.
    pub volume_mode: String,
    /// The type of the filesystem, if any.
    pub filesystem: String,
    /// Its options.
    pub mount_options: Vec<String>,
    /// `Delete` or `Retain`.
    pub reclaim_policy: String,
}

impl ClaimRecord {
    /// `None` unless the operator has recorded a claim in these labels.
    pub fn read(labels: &Labels) -> Option<Self> {
        let optional = |key| labels.get(key).cloned().unwrap_or_default();
        Some(Self {
            namespace: labels.get(NAMESPACE_LABEL)?.clone(),
            name: labels.get(CLAIM_LABEL)?.clone(),
            created: labels.get(CREATED)?.parse().ok()?,
            class: optional(CLASS),
            attributes_class: optional(ATTRIBUTES_CLASS),
            access_modes: split(labels.get(ACCESS_MODES)?)?,
            volume_mode: labels.get(VOLUME_MODE)?.clone(),
            filesystem: optional(FILESYSTEM),
            mount_options: split(&optional(MOUNT_OPTIONS))?,
            reclaim_policy: labels.get(RECLAIM_POLICY)?.clone(),
        })
    }

    /// The labels to set on a volume that has these, and those to remove.
    pub fn changes(&self, labels: &Labels) -> (Labels, Vec<String>) {
        let (mut set, mut remove) = (Labels::new(), Vec::new());
        for (key, value) in [
            (NAMESPACE_LABEL, self.namespace.clone()),
            (CLAIM_LABEL, self.name.clone()),
            (CREATED, self.created.to_string()),
            (CLASS, self.class.clone()),
            (ATTRIBUTES_CLASS, self.attributes_class.clone()),
            (ACCESS_MODES, join(&self.access_modes)),
            (VOLUME_MODE, self.volume_mode.clone()),
            (FILESYSTEM, self.filesystem.clone()),
            (MOUNT_OPTIONS, join(&self.mount_options)),
            (RECLAIM_POLICY, self.reclaim_policy.clone()),
        ] {
            match labels.get(key) {
                known if known.map_or("", String::as_str) == value => {}
                _ if value.is_empty() => remove.push(key.to_owned()),
                _ => set.extend([(key.to_owned(), value)]),
            }
        }
        (set, remove)
    }

    /// Whether a label is long enough for the mount options.
    pub fn mount_options_fit(&self) -> bool {
        let value = join(&self.mount_options);
        value.is_empty() || rules::check_labels(&[(MOUNT_OPTIONS.to_owned(), value)].into()).is_ok()
    }
}

/// Puts `/` between the texts, and writes each byte that is no letter or digit as `_` and two hexadecimal digits.
fn join(texts: &[String]) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() {
        true => char::from(byte).to_string(),
        false => format!("_{}", hex::encode(&[byte])),
    };
    let texts = texts.iter().filter(|text| !text.is_empty());
    texts.map(|text| text.bytes().map(escape).collect::<String>()).collect::<Vec<_>>().join("/")
}

fn split(value: &str) -> Option<Vec<String>> {
    let unescape = |text: &str| {
        let mut parts = text.as_bytes().split(|byte| *byte == b'_');
        let mut bytes = parts.next()?.to_vec();
        for part in parts {
            let ((digits, rest), mut byte) = (part.split_at_checked(2)?, [0]);
            hex::decode_into(digits, &mut byte)?;
            bytes.extend(byte.iter().chain(rest));
        }
        String::from_utf8(bytes).ok()
    };
    value.split_terminator('/').map(unescape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_comes_back_from_valid_labels_whatever_its_mount_options_are() {
        let options = ["noatime", "context=\"a_u:b:s0:c1,c2\"", "-x=/é _5f\n"];
        let record = ClaimRecord {
            namespace: "shop".to_owned(),
            name: "db".to_owned(),
            class: "quoin".to_owned(),
            access_modes: vec!["ReadWriteOnce".to_owned(), "ReadOnlyMany".to_owned()],
            volume_mode: "Filesystem".to_owned(),
            mount_options: options.map(str::to_owned).into(),
            reclaim_policy: "Retain".to_owned(),
            ..ClaimRecord::default()
        };
        let (labels, _) = record.changes(&Labels::new());
        rules::check_labels(&labels).unwrap();
        assert_eq!(ClaimRecord::read(&labels).as_ref(), Some(&record));
        assert_eq!(record.changes(&labels), Default::default());

        let other = ClaimRecord { class: String::new(), name: "wal".to_owned(), ..record.clone() };
        assert_eq!(other.changes(&labels), ([("claim".into(), "wal".into())].into(), vec![CLASS.to_owned()]));
        assert!(record.mount_options_fit());
        assert!(!ClaimRecord { mount_options: vec!["=".repeat(106)], ..record }.mount_options_fit());
        assert_eq!(["a_", "a_4", "a_zz", "_ff"].map(split), [None, None, None, None]);
    }
}
