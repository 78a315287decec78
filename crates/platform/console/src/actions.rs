//! What admins can do: for each action its form, its effect and its command.

use crate::Trouble;
use crate::fields::{Facts, Field, Kind};
use crate::http::{Params, link};
use quoin_api::v1::Volume;
use quoin_diagnosis::copies::risk_of;
use quoin_diagnosis::states::stays_for_clones;

/// The longest value in a form.
const VALUE_BYTES_MAX: usize = 256;

/// In `effect` and `command`, `{key}` stands for a field, or for a parameter of the link that leads to the action.
#[derive(Clone, Copy)]
pub(crate) struct Action {
    name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) fields: &'static [Field],
    effect: &'static str,
    command: &'static str,
    /// The parameter that has to be typed to confirm it, if it destroys or replaces data.
    typed: Option<&'static str>,
}

const fn action(
    name: &'static str,
    title: &'static str,
    fields: &'static [Field],
    effect: &'static str,
    command: &'static str,
) -> Action {
    Action { name, title, fields, effect, command, typed: None }
}

const fn dangerous(typed: &'static str, action: Action) -> Action {
    Action { typed: Some(typed), ..action }
}

const NEW_NAME: Field =
    Kind::NewVolume.field("name", "Name of the new volume", "It is also the name of its NBD export.", "");
const COPIES: Field = Kind::Copies.field("copies", "Copies", "With three, any one machine can fail.", "3");
/// Only the managers know what suits the cluster.
const NEW_COPIES: Field = Field {
    is_optional: true,
    ..Kind::Copies.field(
        "copies",
        "Copies",
        "Leave it empty for three, or for two on two servers with a witness.",
        "",
    )
};

const ACTIONS: [Action; 17] = [
    action(
        "create",
        "Create a volume",
        &[NEW_NAME, Kind::Size.field("size", "Size", "For example 10GiB.", ""), NEW_COPIES],
        "This creates the empty volume {name} with a size of {size}. It takes space only as it is written.",
        "volume create {name} --size {size} --copies {copies}",
    ),
    action(
        "grow",
        "Grow a volume",
        &[Kind::Size.field("size", "New size", "For example 20GiB. Volumes cannot shrink.", "")],
        "This grows {volume} to {size}, even while it is in use. Its filesystem has to be grown separately.",
        "volume resize {volume} --size {size}",
    ),
    action(
        "copies",
        "Change the number of copies",
        &[COPIES],
        "This changes the number of copies of {volume} to {copies}. New copies are filled in the background, and \
         surplus ones are deleted.",
        "volume set-copies {volume} {copies} --no-wait --yes",
    ),
    action(
        "limit",
        "Limit a volume",
        &[
            Kind::Iops.field("iops", "Requests per second", "At least 100, or 0 for no limit.", "0"),
            Kind::Bandwidth.field("bandwidth", "Bytes per second", "At least 1MiB, or 0 for no limit.", "0"),
        ],
        "This replaces the limits of {volume}. Requests above them wait, and none fails.",
        "volume limit {volume} --iops {iops} --bandwidth {bandwidth}",
    ),
    action(
        "snapshot",
        "Take a snapshot",
        &[Kind::NewSnapshot.field("name", "Name of the snapshot", "For example before-upgrade.", "")],
        "This keeps what {volume} contains now as {volume}@{name}. Its clients are not interrupted.",
        "snapshot create {volume} {name}",
    ),
    action(
        "clone",
        "Clone",
        &[NEW_NAME],
        "This creates the volume {name} with the contents of {source}. It can be used at once.",
        "volume create {name} --from {source}",
    ),
    dangerous(
        "volume",
        action(
            "roll-back",
            "Roll back a volume",
            &[],
            "This gives {volume} the contents of its snapshot {snapshot}. What it contains now is kept in a new snapshot, \
         so that you can go back. The volume must have no clients. Stop any virtual machine or iSCSI host that is only \
         disconnected, because it would write its old caches back.",
            "volume rollback {volume} {snapshot} --yes",
        ),
    ),
    dangerous(
        "snapshot",
        action(
            "delete-snapshot",
            "Delete a snapshot",
            &[],
            "This deletes the snapshot {snapshot} of {volume}, and cannot be undone.",
            "snapshot delete {volume} {snapshot}",
        ),
    ),
    action(
        "back-up",
        "Back up a volume",
        &[Kind::Repository.field("repository", "Repository", "One that the movers have open.", "")],
        "This backs up {volume} as it is now to the repository {repository}, in the background.",
        "backup create {volume} --repository {repository} --no-wait",
    ),
    action(
        "restore",
        "Restore a backup",
        &[NEW_NAME],
        "This restores {backup} to the new volume {name}, which can be used within seconds and fills in the background.",
        "backup restore {backup} --to {name} --repository {repository} --series {series}",
    ),
    dangerous(
        "volume",
        action(
            "delete",
            "Delete a volume",
            &[],
            "This deletes {volume} with all its data and its snapshots. It can only be undeleted while it is in the bin. \
         Its backups are kept.",
            "volume delete {volume} --id {id} --yes",
        ),
    ),
    action(
        "undelete",
        "Undelete a volume",
        &[NEW_NAME],
        "This brings {volume} back from the bin as {name}, with its snapshots.",
        "volume undelete {volume} {name}",
    ),
    action(
        "cordon",
        "Cordon a storage node",
        &[],
        "{node} keeps its copies, and gets no new ones.",
        "node cordon {node}",
    ),
    action(
        "uncordon",
        "Uncordon a storage node",
        &[],
        "{node} gets new copies again. A drain of it is cancelled.",
        "node uncordon {node}",
    ),
    action(
        "drain",
        "Drain a storage node",
        &[],
        "This moves all copies off {node} in the background, while they stay in use. It gets no new ones.",
        "node drain {node} --no-wait",
    ),
    action(
        "maintenance",
        "Announce maintenance",
        &[Kind::Maintenance.field("for", "Duration", "For example 30m or 2h, and at most 7 days.", "1h")],
        "For {for}, the copies on the machine of {node} are not rebuilt elsewhere while it is down. \
         This is refused if a volume or the managers cannot do without it.",
        "node maintenance {node} --for {for}",
    ),
    action(
        "end-maintenance",
        "End maintenance",
        &[],
        "If the machine of {node} stays down, its copies are rebuilt elsewhere.",
        "node maintenance {node} --end",
    ),
];

/// The parameters of links. `id` is that of `volume`, or else of `node`.
const SUBJECT: [&str; 11] = [
    "action",
    "id",
    "volume",
    "snapshot",
    "snapshot_id",
    "source",
    "backup",
    "series",
    "repository",
    "node",
    "caution",
];

/// An action, and what the browser has said about it.
pub(crate) struct Asked<'a> {
    pub(crate) action: &'static Action,
    pub(crate) params: &'a Params,
}

impl<'a> Asked<'a> {
    pub(crate) fn read(params: &'a Params) -> Option<Self> {
        Some(Self { action: ACTIONS.iter().find(|action| action.name == params.text("action"))?, params })
    }

    /// Whether the form was sent, or there is none.
    pub(crate) fn is_filled_in(&self) -> bool {
        self.action.fields.is_empty() || !self.params.text("filled").is_empty()
    }

    /// The parameters that say what it is done to, and perhaps the fields, too.
    pub(crate) fn kept(&self, with_fields: bool) -> Vec<(&'static str, &'a str)> {
        let fields = || self.action.fields.iter().map(|field| field.key);
        let subject = SUBJECT.into_iter().filter(|key| fields().all(|field| field != *key));
        let keys = subject.chain(fields().filter(|_| with_fields));
        keys.map(|key| (key, self.params.text(key))).filter(|(_, value)| !value.is_empty()).collect()
    }

    /// The name and id of the volume that it is done to.
    pub(crate) fn volume(&self) -> Option<(&str, u64)> {
        Some((self.params.text("volume"), self.params.number("id"))).filter(|(name, _)| !name.is_empty())
    }

    /// The same for a snapshot of that volume.
    pub(crate) fn snapshot(&self) -> Option<(&str, u64)> {
        Some((self.params.text("snapshot"), self.params.number("snapshot_id")))
            .filter(|(name, _)| !name.is_empty())
    }

    /// What the command would warn of on a terminal.
    pub(crate) fn caution(&self) -> Option<&'static str> {
        match self.params.text("caution") {
            "group" => {
                Some("This snapshot was taken of other volumes too. They may not fit together afterwards.")
            }
            "damaged" => Some("A check has found damage in this backup. Reading the lost parts will fail."),
            _ => risk_of(self.params.number("copies")).filter(|_| self.is_filled_in()),
        }
    }

    /// What it is done to, for people.
    pub(crate) fn subject(&self) -> &str {
        ["source", "backup", "volume", "node"]
            .map(|key| self.params.text(key))
            .into_iter()
            .find(|text| !text.is_empty())
            .unwrap_or_default()
    }

    pub(crate) fn effect(&self) -> String {
        let mut parts = self.action.effect.split('{');
        let first = parts.next().unwrap_or_default().to_owned();
        parts
            .filter_map(|part| part.split_once('}'))
            .fold(first, |text, (key, rest)| text + self.params.text(key) + rest)
    }

    /// The command. Each value becomes exactly one word, and never an option.
    pub(crate) fn words(&self) -> Result<Vec<String>, Trouble> {
        let word = |word: &str| {
            let Some(key) = word.strip_prefix('{').and_then(|word| word.strip_suffix('}')) else {
                return Ok(word.to_owned());
            };
            let label =
                self.action.fields.iter().find(|field| field.key == key).map_or(key, |field| field.label);
            let flaw = match self.params.text(key) {
                "" => "it is missing",
                value if value.len() > VALUE_BYTES_MAX => "it is longer than 256 bytes",
                value if value.starts_with('-') => "it must not begin with a hyphen",
                value if value.contains(char::is_control) => "it must not contain control characters",
                value => return Ok(value.to_owned()),
            };
            Err(Trouble::new(format!("{label}: {flaw}.")))
        };
        let mut command = self.action.command.to_owned();
        for Field { key, is_optional, .. } in self.action.fields {
            if *is_optional && self.params.text(key).is_empty() {
                command = command.replace(&format!(" --{key} {{{key}}}"), "");
            }
        }
        std::iter::once("quoin").chain(command.split(' ')).map(word).collect()
    }

    /// The name that the form gives to a new volume.
    pub(crate) fn new_name(&self) -> Option<&str> {
        self.action
            .fields
            .iter()
            .find(|field| field.kind == Kind::NewVolume)
            .map(|field| self.params.text(field.key))
    }

    pub(crate) fn check_fields(&self, facts: Facts<'_>) -> Result<(), Trouble> {
        let flaw = |field: &Field| {
            let value = Some(self.params.text(field.key)).filter(|value| !value.is_empty())?;
            Some(Trouble::new(format!("{}: {}.", field.label, field.kind.flaw(value, facts)?)))
        };
        self.action.fields.iter().find_map(flaw).map_or(Ok(()), Err)
    }

    /// What the action leaves in place, although its title suggests otherwise.
    pub(crate) fn stays(&self, volume: &Volume) -> Option<String> {
        stays_for_clones(volume).filter(|_| self.action.name == "delete")
    }

    /// The command, quoted for a shell.
    pub(crate) fn command(&self) -> Option<String> {
        shlex::try_join(self.words().ok()?.iter().map(String::as_str)).ok()
    }

    /// What has to be typed to confirm it.
    pub(crate) fn typed(&self) -> Option<&str> {
        let leaves_one_copy = self.action.name == "copies" && self.params.number("copies") == 1;
        self.action.typed.or(leaves_one_copy.then_some("volume")).map(|key| self.params.text(key))
    }

    pub(crate) fn check_confirmation(&self) -> Result<(), Trouble> {
        match self.typed().filter(|name| *name != self.params.text("typed")) {
            Some(name) => {
                Err(Trouble::new("Nothing was changed.").hint(format!("Type {name} to confirm it.")))
            }
            None => Ok(()),
        }
    }

    /// The screen that it was started from.
    pub(crate) fn origin(&self) -> String {
        match (self.volume(), self.params.text("node")) {
            (Some((_, id)), _) => link("volume", &[("id", &id.to_string())]),
            (None, "") => "volumes".to_owned(),
            (None, _) => link("node", &[("id", self.params.text("id"))]),
        }
    }

    /// The screen that shows its result.
    pub(crate) fn afterwards(&self) -> String {
        match self.action.name {
            "create" | "clone" | "restore" => link("volumes", &[("q", self.params.text("name"))]),
            "delete" => "volumes".to_owned(),
            _ => self.origin(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(name: &str) -> Option<String> {
        let query = link("", &[("action", "snapshot"), ("volume", "db"), ("name", name)]);
        Asked::read(&Params::parse(&query.as_bytes()[1..])).unwrap().command()
    }

    #[test]
    fn a_value_is_one_word_of_the_command_and_never_an_option() {
        assert_eq!(command(" a ").as_deref(), Some("quoin snapshot create db a"));
        for name in ["a b", "$(reboot)", "a'; rm x", "{volume}"] {
            assert_eq!(
                shlex::split(&command(name).unwrap()).unwrap(),
                ["quoin", "snapshot", "create", "db", name]
            );
        }
        assert_eq!(["", "--manager=a:1", "a\nb", &"a".repeat(257)].map(command), [None, None, None, None]);
    }

    #[test]
    fn a_new_volume_gets_the_clusters_usual_copies_unless_a_number_is_given() {
        for (copies, option) in [("", ""), ("2", " --copies 2")] {
            let params = Params::parse(format!("action=create&name=db&size=1GiB&copies={copies}").as_bytes());
            let asked = Asked::read(&params).unwrap();
            assert!(asked.action.fields.iter().all(|field| field.default.is_empty()));
            assert_eq!(asked.command(), Some(format!("quoin volume create db --size 1GiB{option}")));
        }
    }

    #[test]
    fn few_copies_come_with_a_warning_and_a_single_one_has_to_be_confirmed() {
        for (copies, is_warned, is_typed) in
            [("3", false, false), ("2", true, false), ("1", true, true), ("%2B01", true, true)]
        {
            let params =
                Params::parse(format!("action=copies&volume=db&filled=yes&copies={copies}").as_bytes());
            let asked = Asked::read(&params).unwrap();
            assert_eq!(asked.caution().is_some(), is_warned, "{copies}");
            assert_eq!(asked.check_confirmation().is_err(), is_typed, "{copies}");
        }
    }

    #[test]
    fn every_placeholder_is_a_field_or_kept_from_the_link() {
        for action in &ACTIONS {
            for part in [action.effect, action.command].iter().flat_map(|text| text.split('{').skip(1)) {
                let key = part.split_once('}').unwrap().0;
                assert!(
                    SUBJECT.contains(&key) || action.fields.iter().any(|field| field.key == key),
                    "{key}"
                );
            }
        }
    }
}
