//! The first help page, which groups the commands by task. clap can only print them as one list.

use clap::Command;

/// Every command that is not hidden, in the order of the page.
pub(super) const GROUPS: [(&str, &[&str]); 9] = [
    ("See how the cluster is doing", &["status", "df", "events", "top", "console", "alerts", "dismiss"]),
    ("Set up a cluster", &["dev", "init", "join", "disk"]),
    ("Manage volumes", &["volume", "snapshot", "policy", "quota"]),
    ("Use volumes on this machine", &["mount", "umount", "attach", "detach", "devices"]),
    ("Prepare for failures", &["backup", "standby", "drill"]),
    ("Maintain machines", &["node", "manager", "cluster", "leave"]),
    ("Control access", &["login", "token", "identity", "key"]),
    ("Run a role", &["cluster-manager", "storage-node", "gateway", "mover", "attach-daemon", "csi"]),
    ("Get help", &["support-bundle", "completions"]),
];

pub(super) fn group_commands(program: Command) -> Command {
    let header = *program.get_styles().get_header();
    let literal = *program.get_styles().get_literal();
    let width = GROUPS.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);
    let mut page = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        page += &format!("\n{header}{title}:{header:#}\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            page += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    page += &format!("\n{header}Options:{header:#}\n");
    page += "{options}{after-help}\n`quoin help COMMAND` explains a command.";
    program.help_template(page)
}
