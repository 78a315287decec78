//! The rules that all commands share.

use super::examples::{self, Example};
use super::guesses::GUESSES;
use super::help::GROUPS;
use super::{Cli, parse, program, refusal};
use clap::{Command, CommandFactory};
use std::ffi::OsString;

/// What the program understands, or else its help or its refusal.
fn read(line: &str) -> Result<String, String> {
    let words = shlex::Shlex::new(line).take_while(|word| !word.starts_with(['<', '>']));
    let words: Vec<OsString> = words.map(OsString::from).collect();
    parse(&mut program(), &words).map(|(cli, _)| format!("{cli:?}")).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_same(one: &str, other: &str) {
    assert_eq!(read(&format!("quoin {one}")).unwrap(), read(&format!("quoin {other}")).unwrap());
}

#[track_caller]
fn assert_says(line: &str, text: &str) {
    let said = read(&format!("quoin {line}")).unwrap_err();
    assert!(said.contains(text), "{said}");
}

/// clap gives a global option's value to the commands above, too, and panics if they expect another type.
#[test]
fn no_global_option_has_the_id_of_an_option_above_it() {
    let mut left = vec![(program(), Vec::new())];
    while let Some((command, mut above)) = left.pop() {
        for option in command.get_arguments() {
            let id = option.get_id().clone();
            assert!(!option.is_global_set() || !above.contains(&id), "{id} of {}", command.get_name());
            above.push(id);
        }
        left.extend(command.get_subcommands().map(|below| (below.clone(), above.clone())));
    }
}

/// Every user can see a command's arguments.
#[test]
fn no_option_takes_a_secret_itself() {
    // These take the names of Kubernetes' Secrets, and of keys.
    const NAMES: [&str; 3] = ["secrets", "key", "from_key"];
    let (mut left, mut found) = (vec![program()], Vec::new());
    while let Some(command) = left.pop() {
        for option in command.get_arguments().filter(|option| option.get_action().takes_values()) {
            let id = option.get_id().as_str();
            let words = ["secret", "token", "pass", "credential", "key", "psk", "webhook"];
            let value = option.get_value_names().map_or("", |names| names[0].as_str());
            let is_path = ["FILE", "DIR", "PROGRAM"].iter().any(|end| value.ends_with(end));
            if words.iter().any(|word| id.contains(word)) && !is_path && !NAMES.contains(&id) {
                found.push(format!("{id} of {}", command.get_name()));
            }
        }
        left.extend(command.get_subcommands().cloned());
    }
    assert_eq!(found, [""; 0]);
}

#[test]
fn every_command_is_in_one_group_of_the_first_page() {
    let program = program();
    let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
    let mut names: Vec<&str> = visible.map(Command::get_name).collect();
    let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
    names.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(names, grouped);
    for line in ["", "--help", "help", "--manager a:1 help"] {
        assert_says(line, "<COMMAND>\n\nSee how the cluster is doing:\n  status ");
    }
}

#[test]
fn every_example_is_accepted_and_is_in_the_help_of_its_command() {
    for Example { comment, line } in examples::all() {
        assert!(comment.starts_with("# ") && !line.contains('\n'), "{comment}\n{line}");
        assert_eq!(read(line).err(), None, "{line}");
        let arguments = line.strip_prefix("quoin ").unwrap().split(['<', '>']).next().unwrap();
        assert_says(&format!("{arguments} --help"), &format!("  {comment}\n  {line}\n"));
    }
    assert_says("volume --help", "quoin volume create db");
    assert_says("backup restore --help", "unless flags say otherwise.\n\nExamples:");
}

#[test]
fn the_common_flags_may_come_before_any_name_of_a_command() {
    let flags = "--output json --manager=a:1 --identity status";
    for command in ["status", "volume show db", "gateway list", "csi manifest db", "mount db /mnt", "console"]
    {
        assert_same(&format!("{flags} {command}"), &format!("{command} {flags}"));
    }
    assert_same("--manager a:1 gateway --output json list", "gateway list --manager a:1 --output json");
    assert_same("--output json dev --dir d kill gateway-1", "dev kill gateway-1 --dir d --output json");
    assert_same("--manager a:1 volume --manager b:1 list --manager=c:1", "volume list --manager c:1");
    assert_same("--manager a:1 volume show -- --manager", "volume show --manager a:1 -- --manager");
}

#[test]
fn a_common_flag_is_never_ignored() {
    assert_says("--manager a:1 devices", "unexpected argument '--manager'");
    assert_says("--output yaml status", "invalid value 'yaml'");
    assert_says("--manager", "a value is required");
    assert_says("--manager a:1", "requires a subcommand");
}

#[test]
fn wait_takes_an_optional_time_in_every_command() {
    let mut program = Cli::command();
    program.build();
    let mut left = vec![&program];
    while let Some(command) = left.pop() {
        let flag = |name: &str| command.get_arguments().find(|flag| flag.get_long() == Some(name));
        if let Some(wait) = flag("wait").or(flag("no-wait")) {
            assert_eq!(wait.get_num_args(), Some((0..=1).into()), "{:?}", command.get_bin_name());
        }
        left.extend(command.get_subcommands());
    }
    for command in [
        "status",
        "attach db",
        "mount db /mnt",
        "volume create db --size 1G",
        "volume flatten db",
        "volume rollback db monday",
        "snapshot create db monday",
        "backup create db",
        "backup restore db@monday --to copy",
        "backup restore --all",
        "node maintenance node-1 --for 1h",
        "manager remove 2",
    ] {
        assert_eq!(read(&format!("quoin {command} --wait")).err(), None);
        assert!(read(&format!("quoin {command} --wait=17s")).unwrap().contains("17s"), "{command}");
        assert_same(&format!("{command} --wait 17s"), &format!("{command} --wait=17s"));
    }
    assert_says("node drain node-1 --wait=1h --no-wait", "cannot be used with");
    assert_says("status --wait --timeout 5s", "cannot be used with");
}

#[test]
fn a_name_after_wait_is_not_taken_for_its_time() {
    assert_same("volume rollback --wait db monday", "volume rollback db monday --wait");
    // These names look like times.
    assert_same("volume rollback --wait 7d db monday", "volume rollback 7d db monday --wait");
    assert_same("attach --wait 7d", "attach 7d --wait");
    assert_same("snapshot create --wait 7d db monday", "snapshot create db monday --wait=7d");
}

#[test]
fn a_snapshot_is_named_in_one_word_or_in_two() {
    for command in ["snapshot create", "snapshot delete", "volume rollback"] {
        assert_same(&format!("{command} db@monday"), &format!("{command} db monday"));
        assert_same(&format!("{command} db@monday wal@monday"), &format!("{command} db wal monday"));
        for unclear in ["db", "db@", "@monday", "db wal@monday", "db@monday tuesday"] {
            assert_says(&format!("{command} {unclear}"), "write VOLUME@SNAPSHOT");
        }
        assert_says(&format!("{command} db@monday wal@tuesday"), "the same name");
    }
    assert_same("snapshot create db --no-wait monday", "snapshot create db@monday --no-wait");
}

#[test]
fn a_natural_guess_gets_the_command_that_does_it() {
    let tip = |line: &str| {
        let words: Vec<OsString> = format!("quoin {line}").split(' ').map(OsString::from).collect();
        let error = parse(&mut program(), &words).unwrap_err();
        Some(refusal(&program(), &words, error).hint?.split('`').nth(1)?.to_owned())
    };
    for (guess, meant) in [
        ("volume clone db copy", "volume create NEW --from"),
        ("--output json volume ls", "volume list"),
        ("snapshot rollback db@monday", "volume rollback"),
        ("snapshot restore db monday", "volume rollback"),
        ("pool list", "df"),
        ("disk list", "df"),
        ("health", "status"),
        ("version", "--version"),
    ] {
        assert!(tip(guess).is_some_and(|tip| tip.starts_with(&format!("quoin {meant}"))), "{guess}");
    }
    assert_eq!([tip("node rm node-1"), tip("volume lisst"), tip("volume list --bad")], [None, None, None]);
    for guess in GUESSES.iter().flat_map(|(guesses, _)| *guesses) {
        let meant = tip(&guess.replace('*', "volume")).unwrap_or_else(|| panic!("no tip for {guess}"));
        let said = read(&meant).err().unwrap_or_default();
        assert!(!said.starts_with("error") || said.contains("required arguments"), "{meant}: {said}");
    }
}

/// A new command fails this until it is in the manual's table with its guard, or is listed here.
#[test]
fn every_command_is_harmless_or_in_the_table_of_what_destroys_data() {
    const MANUAL: &str = include_str!("../../../../docs/reference/destruction.md");
    const HARMLESS: &str = "status, df, events, top, console login, alerts test, alerts run, dismiss alerts, dismiss backups, \
        backup setup, policy run, dev start, dev stop, dev kill, init, \
        join, disk check, disk dump, disk inventory, volume create, volume list, volume show, volume why-slow, volume verify, \
        volume undelete, volume resize, volume rename, volume flatten, volume demote, volume limit, volume rewrap, \
        volume publish, volume unpublish, volume detach, volume hand-over, volume clear-reservations, volume move, \
        volume spread, volume abort-change, snapshot create, snapshot list, snapshot hold, policy list, policy show, \
        policy delete, quota list, quota set, quota remove, quota overcommit, umount, attach, detach, devices, backup create, \
        backup list, backup drill, backup jobs, backup init, backup key add, backup key list, backup serve, backup check, \
        standby list, standby dismiss, drill, node list, node show, node label, node cordon, node uncordon, node drain, \
        node maintenance, node clear-errors, manager list, manager add, manager replace, manager remove, \
        manager transfer-leader, cluster rename, cluster usage, login, token create, token list, token delete, identity init, \
        identity list, identity revoke, identity require, identity rotate-ca, key generate, cluster-manager, storage-node, \
        gateway list, gateway forget, mover, attach-daemon, csi controller, csi node, csi operator, csi manifest, csi zone, \
        csi ca, support-bundle, completions, man-pages, before-shutdown, freeze-filesystem, mount-helper";
    let rows =
        MANUAL.split("## By the leader").next().unwrap().lines().filter_map(|row| row.split('|').nth(2));
    let destructive = rows.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let mut entered: Vec<&str> = HARMLESS.split(", ").chain(destructive).collect();
    let (mut all, mut left) = (Vec::new(), vec![(program(), String::new())]);
    while let Some((command, path)) = left.pop() {
        let below = command.get_subcommands().filter(|one| one.get_name() != "help");
        let below = Vec::from_iter(below.map(|one| (one.clone(), format!("{path} {}", one.get_name()))));
        all.extend(below.is_empty().then(|| path.trim_start().to_owned()));
        left.extend(below);
    }
    all.sort_unstable();
    entered.sort_unstable();
    assert_eq!(all, entered);
}
