//! Kubernetes objects that commands print for `kubectl apply`.

use crate::failure::Failure;
use crate::view::{Report, json_line};
use quoin_api::v1::Volume;
use quoin_cluster::Labels;
use quoin_csi::{ClaimRecord, DRIVER, TOPOLOGY_ATTACH, VolumeHandle};
use quoin_restore::claims::claim_name;
use serde_json::{Value, json};

/// The longest name of a namespace. Other names may be longer, but some end up in labels.
const NAME_BYTES_MAX: usize = 63;

/// The objects in YAML after these comments, or as a `List` in JSON.
pub(crate) fn report(mut text: String, objects: &[Value]) -> Report {
    for object in objects {
        text += "---\n";
        write_yaml(&mut text, object, 0);
    }
    Report::new(text, json!({ "apiVersion": "v1", "kind": "List", "items": objects }))
}

/// Values are written as in JSON. So strings keep their quotes, or a namespace such as `2027` would become a number.
fn write_yaml(text: &mut String, object: &Value, indent: usize) {
    for (key, value) in object.as_object().into_iter().flatten() {
        let rest = if value.is_object() { "\n".to_owned() } else { format!(" {}", json_line(value)) };
        // YAML 1.1 takes these for line breaks.
        let rest = rest.replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029");
        *text += &format!("{:indent$}{key}:{rest}", "");
        write_yaml(text, value, indent + 2);
    }
}

/// A name that Kubernetes accepts for anything. A long one keeps its end, which has the time of a scheduled snapshot.
pub(super) fn fitted(name: &str) -> String {
    let fit = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let name: String = name.chars().map(fit).collect();
    let name = name[name.len().saturating_sub(NAME_BYTES_MAX)..].trim_matches('-');
    if name.is_empty() { "snapshot" } else { name }.to_owned()
}

/// The claim in a volume's labels, or `None` if it has never had one.
///
/// Nothing is guessed: a claim ignores a PersistentVolume that does not match it, and gets an empty volume instead.
pub(crate) fn claim(labels: &Labels) -> Result<Option<ClaimRecord>, Failure> {
    match (ClaimRecord::read(labels), claim_name(labels)) {
        (None, Some(name)) => Err(Failure::failed(format!("the operator had not recorded claim {name} yet"))
            .hint("write its PersistentVolume yourself, as the manual shows under \"Restore a namespace\"")),
        (record, _) => Ok(record),
    }
}

/// A PersistentVolume as the provisioner makes it, which waits for the claim.
pub(crate) fn persistent_volume(volume: &Volume, claim: &ClaimRecord) -> Value {
    let handle = VolumeHandle::from(volume.reference()).to_string();
    let name =
        if fitted(&volume.name) == volume.name { volume.name.clone() } else { format!("quoin-{handle}") };
    let can_attach = json!({ "key": TOPOLOGY_ATTACH, "operator": "In", "values": ["true"] });
    let mut spec = json!({
        "accessModes": claim.access_modes,
        "capacity": { "storage": volume.size_bytes.to_string() },
        "claimRef": { "namespace": claim.namespace, "name": claim.name },
        "csi": { "driver": DRIVER, "volumeHandle": handle },
        "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [can_attach] }] } },
        "persistentVolumeReclaimPolicy": claim.reclaim_policy,
        "volumeMode": claim.volume_mode,
    });
    for (key, text) in
        [("storageClassName", &claim.class), ("volumeAttributesClassName", &claim.attributes_class)]
    {
        if !text.is_empty() {
            spec[key] = json!(text);
        }
    }
    if !claim.filesystem.is_empty() {
        spec["csi"]["fsType"] = json!(claim.filesystem);
    }
    if !claim.mount_options.is_empty() {
        spec["mountOptions"] = json!(claim.mount_options);
    }
    // Without this, Kubernetes would look for a built-in plugin when the volume is to be deleted with its claim.
    let annotations = json!({ "pv.kubernetes.io/provisioned-by": DRIVER });
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": { "name": name, "annotations": annotations },
        "spec": spec,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persistent_volume_has_all_that_was_recorded_and_text_stays_text() {
        let record = ClaimRecord {
            namespace: "2027".to_owned(),
            name: "no".to_owned(),
            created: 1,
            class: "1e3".to_owned(),
            attributes_class: "null".to_owned(),
            access_modes: vec!["ReadWriteOncePod".to_owned()],
            volume_mode: "Filesystem".to_owned(),
            filesystem: "xfs".to_owned(),
            mount_options: vec!["a=\"b\"\n---\u{85}\u{2028}#".to_owned()],
            reclaim_policy: "Delete".to_owned(),
        };
        let name = "pvc-1".to_owned();
        let volume = Volume { id: 2, name, size_bytes: 4096, cluster_id: vec![1; 16], ..Volume::default() };
        let text = report(String::new(), &[persistent_volume(&volume, &record)]).text;
        for line in [
            r#"  name: "pvc-1""#,
            r#"    pv.kubernetes.io/provisioned-by: "csi.quoin.io""#,
            r#"  accessModes: ["ReadWriteOncePod"]"#,
            r#"    storage: "4096""#,
            r#"    namespace: "2027""#,
            r#"    name: "no""#,
            r#"    fsType: "xfs""#,
            r#"    volumeHandle: "01010101010101010101010101010101.2""#,
            r#"  mountOptions: ["a=\"b\"\n---\u0085\u2028#"]"#,
            r#"  persistentVolumeReclaimPolicy: "Delete""#,
            r#"  storageClassName: "1e3""#,
            r#"  volumeAttributesClassName: "null""#,
        ] {
            assert!(text.lines().any(|one| one == line), "{line} is not in {text}");
        }
        let odd =
            persistent_volume(&Volume { name: "Team/db".to_owned(), ..volume }, &ClaimRecord::default());
        assert_eq!(odd["metadata"]["name"], "quoin-01010101010101010101010101010101.2");
        assert!(odd["spec"].get("volumeAttributesClassName").is_none(), "an empty one is refused");
    }
}
