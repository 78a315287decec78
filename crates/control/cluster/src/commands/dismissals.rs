//! Takes from the status what an operator has decided to live with. Nothing else changes.

use super::Outcome;
use crate::codec::{Codec, CodecError, codec};
use crate::read_back::Dismissal;
use crate::{Refusal, State};
use quoin_api::v1;

/// Hides the note that no machine can send alerts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DismissAlerts {}

impl Codec<v1::DismissAlertsCommand> for DismissAlerts {
    fn to_message(&self) -> v1::DismissAlertsCommand {
        v1::DismissAlertsCommand {}
    }

    fn from_message(_: v1::DismissAlertsCommand) -> Result<Self, CodecError> {
        Ok(Self {})
    }
}

impl DismissAlerts {
    #[expect(clippy::unused_self, clippy::unnecessary_wraps, reason = "all commands have this signature")]
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        state.are_alerts_dismissed = true;
        state.record("dismissed", "", "the note that no machine can send alerts was dismissed".to_owned());
        Ok(Outcome::Done)
    }
}

impl State {
    /// Whether the operator knows that no machine can send alerts.
    pub fn are_alerts_dismissed(&self) -> bool {
        self.are_alerts_dismissed
    }
}

/// Hides what is wrong with some backups now. Later damage is shown again, and so is what a new backup can heal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DismissBackups {
    /// The name of their volume, which may be deleted. Empty for all.
    pub volume: String,
}

codec!(DismissBackups <=> v1::DismissBackupsCommand { volume });

impl DismissBackups {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let (name, mut has_any) = (&self.volume, false);
        let living = state.volume_named(name).map(|volume| volume.id);
        for record in state.backups.records.values_mut() {
            if name.is_empty() || record.volume == *name || Some(record.volume_id) == living {
                let (backups, trouble) = (record.damage.backups(), record.read_back.trouble.clone());
                (record.dismissed, has_any) = (Dismissal { backups, trouble, absence: true }, true);
            }
        }
        let whose = if name.is_empty() { "any volume".to_owned() } else { name.escape_debug().to_string() };
        if !has_any {
            let message = format!("the cluster knows of no backups of {whose}");
            return Err(Refusal::Invalid(message, "`quoin status` shows what can be dismissed"));
        }
        state.record(
            "dismissed",
            name,
            format!("the present warnings about the backups of {whose} were dismissed"),
        );
        Ok(Outcome::Done)
    }
}
