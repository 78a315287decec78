//! Checks that the command line and the settings of released versions are still accepted, and have the same defaults.

use crate::cli::{Cli, Command, parse, program};
use crate::command::{attach, csi};
use crate::failure::Failure;
use crate::options::Settings;
use clap::FromArgMatches;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

const COMMAND_LINE: &str = concat!(
    include_str!("../../../tests/data/released/command-line.txt"),
    include_str!("../../../tests/data/released/command-line-since-0.4.txt")
);
const DEFAULTS: &str = include_str!("../../../tests/data/released/defaults.txt");
const VARIABLES: &str = include_str!("../../../tests/data/released/variables.txt");
const SETTINGS: &str = include_str!("../../../tests/data/released/settings.txt");

/// The words of each line of a list, without its comments.
fn lines(list: &str) -> impl Iterator<Item = Vec<&str>> {
    let lines = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split(' ').collect())
}

/// The whole command line. Building it takes much longer than parsing a line, so each test does it once.
fn built() -> clap::Command {
    let mut cli = program();
    // Only this gives the subcommands the global options of their parents.
    cli.build();
    cli
}

/// The arguments of the command that these words call.
fn arguments<'a>(cli: &'a clap::Command, words: &[&str]) -> impl Iterator<Item = &'a clap::Arg> + use<'a> {
    words.iter().fold(cli, |command, word| command.find_subcommand(word).unwrap_or(command)).get_arguments()
}

/// Whether a command has an option that this variable sets.
fn reads(cli: &clap::Command, words: &[&str], variable: &str) -> bool {
    arguments(cli, words).any(|argument| argument.get_env() == Some(OsStr::new(variable)))
}

/// Clap does not know the defaults of settings, because a file comes before them. `options!` puts them into the help.
fn default_of(argument: &clap::Arg) -> Option<String> {
    let values: Vec<_> = argument.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if !values.is_empty() {
        return Some(values.join(","));
    }
    let help = argument.get_help()?.to_string();
    Some(help.rsplit_once("[default: ")?.1.strip_suffix(']')?.to_owned())
}

#[test]
fn the_defaults_of_released_versions_are_unchanged() {
    let (cli, mut changed) = (built(), Vec::new());
    for line in lines(DEFAULTS) {
        let [command @ .., flag, value] = &line[..] else {
            panic!("a flag and a value are needed: {line:?}")
        };
        let has_name = |argument: &&clap::Arg| {
            let aliases = argument.get_all_aliases().unwrap_or_default();
            argument.get_long().into_iter().chain(aliases).any(|name| Some(name) == flag.strip_prefix("--"))
        };
        let today = arguments(&cli, command).find(has_name).and_then(default_of);
        if today.as_deref() != Some(value) {
            changed.push(format!("{}, but now {today:?}", line.join(" ")));
        }
    }
    assert!(changed.is_empty(), "{}", changed.join("\n"));
}

#[test]
fn the_command_line_of_released_versions_is_accepted() {
    let (mut cli, mut refused) = (built(), Vec::new());
    for line in lines(COMMAND_LINE).chain(lines(VARIABLES)) {
        let program = line.iter().position(|word| *word == "quoin").expect("each line runs quoin");
        let (variables, words) = line.split_at(program);
        let names = variables.iter().filter_map(|variable| variable.split('=').next());
        refused.extend(
            names.filter(|name| !reads(&cli, words, name)).map(|name| format!("{name} of {words:?}")),
        );
        let words: Vec<OsString> = words.iter().map(OsString::from).collect();
        // Help and versions come as errors, too, but not for stderr.
        if let Err(error) = parse(&mut cli, &words)
            && error.use_stderr()
        {
            refused.push(error.to_string());
        }
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
}

/// Settings with which a role can start.
fn usual(role: &str) -> &'static [(&'static str, &'static str)] {
    match role {
        "cluster-manager" => &[("id", "1"), ("data_dir", "/d"), ("peers", "1=a:1")],
        "storage-node" => &[("name", "n"), ("data_dir", "/d"), ("managers", "a:1")],
        // Without TLS, the settings about it would not be looked at.
        "gateway" => &[
            ("name", "g"),
            ("data_dir", "/d"),
            ("managers", "a:1"),
            ("tls", "required"),
            ("tls_certificate", "/c"),
            ("tls_key", "/k"),
            ("tls_client_ca", "/a"),
        ],
        "mover" => &[("name", "m"), ("managers", "a:1")],
        "attach-daemon" => &[],
        "csi/controller" => &[("endpoint", "/s"), ("managers", "a:1")],
        "csi/node" => &[("endpoint", "/s"), ("name", "n"), ("managers", "a:1")],
        "csi/operator" => &[("managers", "a:1")],
        _ => panic!("there is no role {role}"),
    }
}

/// Reads a role's settings as the program does when it starts.
fn resolve(cli: &mut clap::Command, words: &[&str]) -> Result<(), Failure> {
    let matches = cli.try_get_matches_from_mut(words)?;
    let (_, of_role) = matches.subcommand().expect("a role is a subcommand");
    let of_role = of_role.subcommand().map_or(of_role, |(_, of_part)| of_part);
    match Cli::from_arg_matches(&matches)?.command {
        Command::ClusterManager(args) => args.load(of_role)?.resolve().map(drop),
        Command::StorageNode(args) => args.load(of_role)?.resolve().map(drop),
        Command::Gateway(args) => args.role.load(of_role)?.resolve().map(drop),
        Command::Mover(args) => args.load(of_role)?.resolve().map(drop),
        Command::Attach(attach::Command::AttachDaemon(args)) => args.role.load(of_role)?.resolve().map(drop),
        Command::Csi(csi::Command::Controller(args)) => args.load(of_role)?.resolve().map(drop),
        Command::Csi(csi::Command::Node(args)) => args.load(of_role)?.resolve().map(drop),
        Command::Csi(csi::Command::Operator(args)) => args.load(of_role)?.resolve().map(drop),
        other => panic!("this is not a role: {other:?}"),
    }
}

#[test]
fn the_settings_of_released_versions_are_accepted_as_key_flag_and_variable() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("role.toml");
    let file = path.to_str().unwrap();
    let write =
        |settings: &BTreeMap<&str, &str>| std::fs::write(&path, toml::to_string(settings).unwrap()).unwrap();
    let (mut cli, mut refused) = (built(), Vec::new());
    for line in lines(SETTINGS) {
        let [role, key, flag, variable, value] = line[..] else { panic!("five words are needed: {line:?}") };
        let mut settings: BTreeMap<&str, &str> = usual(role).iter().copied().collect();
        settings.remove(key);
        if key == "tls_psk_file" {
            // A gateway has either shared keys or a certificate.
            settings.remove("tls_certificate");
        }
        if key == "iscsi_advertise" {
            settings.insert("listen", "iscsi://0.0.0.0");
        }
        if key == "join" || key == "join_ca" {
            settings.insert("identity", "/i");
        }
        if role == "attach-daemon" && key == "shutdown_wait" {
            settings.insert("dead_timeout", "10m");
        }
        if key == "join_ca" {
            settings.insert("join", "/j");
        }
        let command: Vec<&str> =
            ["quoin"].into_iter().chain(role.split('/')).chain(["--config", file]).collect();
        write(&settings);
        let with_flag = resolve(&mut cli, &[&command[..], &[flag, value]].concat());
        settings.insert(key, value);
        write(&settings);
        let with_key = resolve(&mut cli, &command);
        refused.extend([with_flag, with_key].into_iter().filter_map(Result::err).map(|error| error.message));
        if !reads(&cli, &command, variable) {
            refused.push(format!("{variable} of {role}"));
        }
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
}

#[test]
fn the_repositories_of_released_versions_are_accepted() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/released/repositories.toml");
    assert_eq!(quoin_backup_shell::Settings::load(std::path::Path::new(path)).unwrap().len(), 5);
}

#[test]
fn the_file_of_a_released_console_is_accepted() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/released/console.toml");
    let words =
        ["quoin", "console", "--config", path, "--check-config", "--settings-only"].map(OsString::from);
    let (cli, matches) = parse(&mut built(), &words).unwrap();
    assert_eq!(crate::cli::run(cli, &matches), Ok(()));
}
