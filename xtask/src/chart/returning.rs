//! Checks the classes whose claims come back from their backups, and the zones of classes.

use super::{check_refusals, ensure, render};

const VALUES: &str = "values-returning.yaml";
/// Changes to those values, and words of their refusals.
const MISTAKES: [(&str, &str); 17] = [
    ("returning.site=", "set both"),
    ("returning.repository=", "set both"),
    ("returning.site=my site", "schema"),
    ("returning.site=a-", "schema"),
    ("returning.repository=other", "no such entry"),
    ("storageClass.default=true", "only one class"),
    ("policies.nightly.repository=disk", "no policy backs up to 1.10"),
    ("returning.policy=hourly", "one that backs up to 1.10: nightly"),
    (
        "returning.repository=disk,policies.weekly.prefix=vm-,policies.nightly.repository=disk",
        "nightly or weekly",
    ),
    (
        "returning.repository=disk,returning.policy=_a,policies._a.every=1h,policies._a.keep=1,policies._a.repository=disk",
        "cannot name",
    ),
    ("returning=null", "pools.hdd.storageClass.returning needs"),
    ("shares.returning.size=1Gi,shares.returning.clients={192.0.2.0/24}", "already has the class"),
    (
        "shares.a.size=1Gi,shares.a.clients={192.0.2.0/24},shares.a.class=quoin-returning,storageClass.fsType=xfs",
        "with ext4",
    ),
    ("storage.volume.storageClass=quoin-returning", "its own data"),
    ("storageClass.zones=west", "schema"),
    ("storageClass.zones={a b}", "schema"),
    ("pools.hdd.storageClass.zones={a,a}", "schema"),
];

pub(super) fn check_values() -> Result<(), String> {
    check_refusals(VALUES, &MISTAKES)?;
    let policy = |name| format!("policy.csi.quoin.io/{name}: \"true\"");
    let (nightly, weekly) = (policy("nightly"), policy("weekly"));
    let returning = ["quoin-pool-hdd", "quoin-returning"].as_slice();
    let with_zones = ["quoin", "quoin-pool-ssd", "quoin-retain", "quoin-returning"].as_slice();
    // A change to the values, some text, and the classes that then have it.
    let cases: [(&str, &str, &[&str]); 10] = [
        ("", "  restoreFrom: \"1.10\"\n  site: \"2027\"\n", returning),
        ("", "is-default-class", &["quoin-returning"]),
        ("returning.default=false,storageClass.default=true", "is-default-class", &["quoin"]),
        ("storageClass.create=false", "provisioner: csi.quoin.io\n", &["quoin-returning"]),
        ("", &nightly, returning),
        ("policies.nightly.prefix=pvc-0", &nightly, returning),
        ("policies.nightly.prefix=pvc-", "policy.csi", &[]),
        ("returning.repository=disk,returning.policy=weekly", &weekly, returning),
        ("", "  zones: \"1.10,west\"\n", with_zones),
        ("", "zones:", with_zones),
    ];
    for (change, text, expected) in cases {
        let rendered = render(VALUES, change)?;
        let classes = rendered.split("---").filter(|one| one.contains("\nkind: StorageClass\n"));
        let having = classes.filter(|class| class.contains(text));
        let names: Vec<_> =
            having.filter_map(|class| class.lines().find_map(|line| line.strip_prefix("  name: "))).collect();
        ensure(names == expected, &format!("with `{change}`, {names:?} have `{text}`"))?;
    }
    let rendered = render(VALUES, "")?;
    for flag in ["--extra-create-metadata", "--retry-interval-max=15s"] {
        ensure(rendered.contains(flag), &format!("returning claims need the provisioner's {flag}"))?;
    }
    Ok(())
}
