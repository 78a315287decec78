//! The labels and snapshots through which the CSI controller, the operator and a later cluster know a returning claim.

use quoin_cluster::claims::{BORN_LABEL, CLAIM_LABEL, UNBOUND_LABEL, born_unix_ms};
use quoin_cluster::{Labels, rules};
use quoin_diagnosis::states::count;

/// The label with the site of a claim's cluster. Backups carry it, so it must stay readable for as long as they are.
pub const SITE_LABEL: &str = "csi.quoin.io/site";
/// The label with the time at which a claim's volume was created, in Unix seconds. A life may be over before the operator has
/// recorded its claim.
pub const PROVISIONED_LABEL: &str = "csi.quoin.io/provisioned";
const DELETION_PREFIX: &str = "deleted-";

/// Why a volume has a claim's labels, although no claim is bound to it. It is no life of that claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unbound {
    /// It was restored beside the claim's own volume.
    Copy,
    /// It was restored for the claim, which must wait for it.
    Awaited,
}

impl Unbound {
    const fn value(self) -> &'static str {
        match self {
            Self::Copy => "copy",
            Self::Awaited => "awaited",
        }
    }

    /// The label for a volume that is restored from a backup with these labels, if they name a claim.
    pub fn label(self, inherited: &Labels) -> Option<(String, String)> {
        let has_room = inherited.len() + 1 < rules::LABELS_MAX;
        (inherited.contains_key(CLAIM_LABEL) && has_room)
            .then(|| (UNBOUND_LABEL.to_owned(), self.value().to_owned()))
    }

    pub(super) fn read(labels: &Labels) -> Option<Self> {
        [Self::Copy, Self::Awaited]
            .into_iter()
            .find(|one| labels.get(UNBOUND_LABEL).is_some_and(|value| value == one.value()))
    }
}

/// The label by which a returned volume inherits its age. `unix_ms` is when its data is known to have existed.
pub(super) fn born_label(unix_ms: u64, former: &Labels) -> (String, String) {
    (BORN_LABEL.to_owned(), born_unix_ms(unix_ms, former).to_string())
}

/// The name of the snapshot that is taken when a claim is deleted at this time.
pub fn deletion_snapshot_name(unix_ms: u64) -> String {
    format!("{DELETION_PREFIX}{}", quoin_retention::utc(unix_ms).strftime("%Y%m%d-%H%M%S"))
}

/// Whether a name has exactly that form.
pub fn is_deletion_snapshot(name: &str) -> bool {
    let Some((day, time)) = name.strip_prefix(DELETION_PREFIX).and_then(|rest| rest.split_once('-')) else {
        return false;
    };
    (day.len(), time.len()) == (8, 6) && day.bytes().chain(time.bytes()).all(|byte| byte.is_ascii_digit())
}

/// Where a returning claim has got its data. Its volume has this as a label until the operator has reported it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Origin {
    /// This repository had no backup of it.
    Nothing { repository: String },
    /// The claim that was deleted at this time. `handle` is that of its last snapshot, or empty.
    Deleted { handle: String, unix_ms: u64 },
    /// The backup with this name and time. `passed_over` is the name of a newer one, or empty.
    Backup { repository: String, name: String, unix_ms: u64, passed_over: String },
}

impl Origin {
    /// The key of its label.
    pub const LABEL: &str = "csi.quoin.io/origin";

    /// Its label.
    pub fn to_label(&self) -> (String, String) {
        let value = match self {
            Self::Nothing { repository } => format!("nothing/{repository}"),
            Self::Deleted { handle, unix_ms } => format!("deleted/{handle}/{unix_ms}"),
            Self::Backup { repository, name, unix_ms, passed_over } => {
                format!("backup/{repository}/{name}/{unix_ms}/{passed_over}")
            }
        };
        (Self::LABEL.to_owned(), value)
    }

    /// The one in a volume's labels.
    pub fn read(labels: &Labels) -> Option<Self> {
        Some(match Vec::from_iter(labels.get(Self::LABEL)?.split('/'))[..] {
            ["nothing", repository] => Self::Nothing { repository: repository.to_owned() },
            ["deleted", handle, time] => {
                Self::Deleted { handle: handle.to_owned(), unix_ms: time.parse().ok()? }
            }
            ["backup", repository, name, time, passed_over] => Self::Backup {
                repository: repository.to_owned(),
                name: name.to_owned(),
                unix_ms: time.parse().ok()?,
                passed_over: passed_over.to_owned(),
            },
            _ => return None,
        })
    }

    /// The same for the claim's owner, at this time.
    pub fn in_words(&self, now_unix_ms: u64) -> String {
        let age = |unix_ms: &u64| age(now_unix_ms.saturating_sub(*unix_ms));
        match self {
            Self::Nothing { repository } => {
                format!("{repository} has no backup of this claim from this site")
            }
            Self::Deleted { unix_ms, .. } => {
                format!("from the claim of this name that was deleted {} ago", age(unix_ms))
            }
            Self::Backup { repository, name, unix_ms, passed_over } => {
                let newer = match passed_over.as_str() {
                    "" => String::new(),
                    newer => {
                        format!(". The newer backup {newer} is damaged, or the others of its group lack it")
                    }
                };
                format!("from backup {name} in {repository}, which is {} old{newer}", age(unix_ms))
            }
        }
    }
}

fn age(ms: u64) -> String {
    match (ms / 60_000) as usize {
        0 => "less than a minute".to_owned(),
        minutes @ ..120 => count(minutes, "minute", "minutes"),
        minutes @ ..2880 => count(minutes / 60, "hour", "hours"),
        minutes => count(minutes / 1440, "day", "days"),
    }
}
