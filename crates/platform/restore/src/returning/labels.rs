//! The labels and snapshots through which the CSI controller, the operator and a later cluster know a returning claim.

use quoin_cluster::Labels;
use quoin_diagnosis::states::count;

/// The label with the site of a claim's cluster. Backups carry it, so it must stay readable for as long as they are.
pub const SITE_LABEL: &str = "csi.quoin.io/site";
/// The label of a volume that gets a last snapshot when its claim is deleted.
pub const RETURNS_LABEL: &str = "csi.quoin.io/returns";
const DELETION_PREFIX: &str = "deleted-";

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
    /// The snapshot with this CSI handle, which was taken at this time, when the former claim was deleted.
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
