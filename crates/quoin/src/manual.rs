//! Checks the commands and configuration files in the manual, and in that of the last release, against the program.
//! `tests/e2e/manual.rs` runs some of them.

use crate::cli::{parse, program};
use crate::options::gateway::GatewayOptions;
use crate::options::manager::ManagerOptions;
use crate::options::mover::MoverOptions;
use crate::options::storage_node::StorageNodeOptions;
use crate::options::tests::load;
use crate::options::{Options, Settings};
use clap::Args;
use quoin_gateway_shell::ListenAddress;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const RELEASED_MANUAL: &str = "tests/data/released/d345549f/manual.tar.zst";
/// What the last release's manual shows, and the program refuses: words from the refusal, and why users gain by that. Each
/// needs an upgrade step in the changelog.
const UPGRADE_STEPS: &[(&str, &str)] = &[];

/// The name and the text of each page.
type Pages = Vec<(String, String)>;

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn read(path: &str) -> String {
    fs::read_to_string(in_repository(path)).unwrap()
}

fn pages() -> Pages {
    let list = |dir: String| {
        let entries = fs::read_dir(in_repository(&dir)).unwrap();
        entries.map(move |entry| format!("{dir}/{}", entry.unwrap().file_name().display()))
    };
    let in_folders = list("docs".to_owned()).filter(|name| in_repository(name).is_dir()).flat_map(list);
    let others = ["README.md", "SECURITY.md", "deploy/README.md"].map(str::to_owned);
    let names = list("docs".to_owned()).chain(in_folders).chain(others);
    names.filter(|name| name.ends_with(".md")).map(|name| (name.clone(), read(&name))).collect()
}

fn released_pages() -> Pages {
    let file = File::open(in_repository(RELEASED_MANUAL)).unwrap();
    let mut archive = tar::Archive::new(zstd::Decoder::new(file).unwrap());
    let pages = archive.entries().unwrap().map(Result::unwrap).map(|entry| {
        let name = format!("{} of the last release", entry.path().unwrap().display());
        (name, io::read_to_string(entry).unwrap())
    });
    pages.collect()
}

/// The examples of a page that are in this language.
fn examples<'a>(page: &'a str, language: &'a str) -> impl Iterator<Item = &'a str> {
    page.split("```")
        .skip(1)
        .step_by(2)
        .filter_map(move |example| example.strip_prefix(language)?.strip_prefix('\n'))
}

/// The words of each command on a page: in scripts, after the prompts of transcripts, and in systemd units.
fn commands_of(page: &str) -> Vec<Vec<String>> {
    let words = |line: &str| -> Vec<String> {
        shlex::Shlex::new(line).take_while(|word| !word.starts_with(['|', '&', '>'])).collect()
    };
    let page = page.replace("\\\n", "");
    let mut commands = Vec::new();
    for (language, prompt) in [("sh", ""), ("console", "$ "), ("console", "# "), ("ini", "ExecStart=")] {
        for line in
            examples(&page, language).flat_map(str::lines).filter_map(|line| line.strip_prefix(prompt))
        {
            let command = words(line);
            // A script that runs in a pod is one word of the outer command.
            if let Some(script) = command.iter().skip_while(|word| *word != "-ec").nth(1) {
                commands.extend(script.split(';').map(words));
            }
            commands.push(command);
        }
    }
    commands
}

/// The commands of all pages, each with its page's name.
fn shell_commands(pages: &Pages) -> Vec<(String, Vec<String>)> {
    let mut commands = Vec::new();
    for (name, page) in pages {
        commands.extend(commands_of(page).into_iter().map(|words| (name.clone(), words)));
    }
    commands
}

/// The command line that `quoin` gets, if this command runs it.
fn for_quoin(words: &[String]) -> Option<&[String]> {
    let words = words.strip_prefix(&["sudo", "-u", "quoin"].map(str::to_owned)).unwrap_or(words);
    // A variable stands for `kubectl exec` and its arguments.
    let start = words.iter().position(|word| !word.starts_with("QUOIN_") && !word.starts_with('$'))?;
    let program = words[start].rsplit('/').next()?;
    matches!(program, "quoin" | "kubectl-quoin").then_some(&words[start..])
}

#[test]
fn the_index_lists_every_page() {
    let index = read("docs/README.md");
    let is_missing = |name: &str| name != "README.md" && !index.contains(&format!("]({name})"));
    let mut names = Vec::from_iter(pages().into_iter().map(|(name, _)| name));
    names.retain(|name| name.strip_prefix("docs/").is_some_and(is_missing));
    assert_eq!(names, [""; 0]);
}

#[test]
fn commands_are_found_in_every_kind_of_example() {
    let page = "```sh\nsudo -u quoin quoin a \\\n b # c\nchown quoin file\n$mover quoin d | less\n\
                kubectl exec -- sh -ec 'cd /; quoin e >&2'\nhelm/kubectl-quoin f\n```\n\
                ```console\n$ quoin g\nquoin answers\n# quoin h\n```\n\
                ```ini\nExecStart=/usr/bin/quoin i\n```";
    let found: Vec<String> =
        commands_of(page).iter().filter_map(|words| Some(for_quoin(words)?[1..].join(" "))).collect();
    assert_eq!(found, ["a b", "d", "e", "f", "g", "h", "i"]);
}

fn refused_examples(pages: &Pages) -> Vec<String> {
    let mut cli = program();
    let mut accepted = 0;
    let mut refused = Vec::new();
    for (page, words) in shell_commands(pages) {
        let Some(words) = for_quoin(&words) else { continue };
        match parse(&mut cli, &Vec::from_iter(words.iter().map(OsString::from))) {
            Err(error) if error.use_stderr() => refused.push(format!("{page}: {error}")),
            _ => accepted += 1,
        }
    }
    assert!(accepted > 150, "only {accepted} were accepted\n{}", refused.join("\n"));
    refused
}

/// Commands in the text have placeholders, and leave out arguments.
fn unknown_in_the_text(pages: &Pages) -> Vec<String> {
    let mut cli = program();
    cli.build();
    let (mut checked, mut unknown) = (0, Vec::new());
    for (name, page) in pages {
        let prose: String = page.split("```").step_by(2).collect();
        for line in prose.split('`').skip(1).step_by(2).filter_map(|code| code.strip_prefix("quoin ")) {
            let mut command = &cli;
            for word in line.split_whitespace().take_while(|word| !word.contains(['|', '…', '<'])) {
                let flag = word.strip_prefix("--").and_then(|flag| flag.split('=').next());
                let is_known = match (flag, command.find_subcommand(word)) {
                    (Some(flag), _) => {
                        command.get_arguments().any(|argument| argument.get_long() == Some(flag))
                    }
                    (None, Some(subcommand)) => {
                        command = subcommand;
                        true
                    }
                    (None, None) => {
                        !command.is_subcommand_required_set() || word.starts_with(char::is_uppercase)
                    }
                };
                checked += 1;
                unknown.extend((!is_known).then(|| format!("{name}: `{word}` in `quoin {line}`")));
            }
        }
    }
    assert!(checked > 100, "only {checked} words were checked");
    unknown
}

fn mistakes(pages: &Pages) -> Vec<String> {
    [refused_examples(pages), unknown_in_the_text(pages)].concat()
}

#[test]
fn every_command_of_the_manual_is_accepted() {
    let found = mistakes(&pages());
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn every_command_of_the_last_releases_manual_is_accepted_or_has_an_upgrade_step() {
    let mut found = mistakes(&released_pages());
    for (words, why) in UPGRADE_STEPS {
        let excused = found.extract_if(.., |mistake| mistake.contains(words)).count();
        assert!(excused > 0, "no command needs the upgrade step for `{words}`: {why}");
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn no_example_has_a_pattern_that_the_shell_cannot_expand() {
    for (page, words) in shell_commands(&pages()) {
        let glued = words.iter().find(|word| word.starts_with('-') && word.contains(['*', '~']));
        assert_eq!(glued, None, "{page}");
    }
}

/// The packaged gateway refuses to start if its socket unit has an address that `listen` lacks.
#[test]
fn every_example_of_a_gateway_fits_its_socket_unit() {
    let (base, unit) = (read("deploy/config/gateway.toml"), read("deploy/systemd/quoin-gateway.socket"));
    let mut cases = vec![("deploy/config".to_owned(), String::new(), String::new())];
    for (name, page) in [pages(), released_pages()].concat() {
        let drop_in: String = examples(&page, "ini").filter(|example| example.contains("[Socket]")).collect();
        let files = examples(&page, "toml").filter(|example| example.starts_with("# gateway.toml"));
        cases.extend(files.map(|file| (name.clone(), file.to_owned(), drop_in.clone())));
    }
    assert!(cases.len() >= 3);
    for (name, changes, drop_in) in cases {
        let mut file: toml::Table = base.parse().unwrap();
        file.extend(changes.parse::<toml::Table>().unwrap());
        let (config, logging) = load::<GatewayOptions>(&file.to_string(), &[]).unwrap().resolve().unwrap();
        assert_eq!(logging.warnings, Vec::<String>::new(), "{name}");
        let place = |address: &ListenAddress| match address {
            ListenAddress::Tcp(port) | ListenAddress::Iscsi(port) => port.to_string(),
            ListenAddress::Unix(path) => path.display().to_string(),
        };
        let mut kept_open = BTreeSet::new();
        for line in unit.lines().chain(drop_in.lines()) {
            match line.strip_prefix("ListenStream=") {
                Some("") => kept_open.clear(),
                address => kept_open.extend(address.map(str::to_owned)),
            }
        }
        assert_eq!(config.listen.iter().map(place).collect::<BTreeSet<_>>(), kept_open, "{name}");
    }
}

#[test]
fn the_settings_in_the_comments_of_the_example_files_are_accepted() {
    fn check<O: Options + Args>(role: &str, flags: &[&str]) {
        let text = read(&format!("deploy/config/{role}.toml"));
        let is_setting = |line: &&str| line.split_once(" = ").is_some_and(|(key, _)| !key.contains(' '));
        // A gateway has either shared keys or a certificate.
        let uncommented = |line| {
            str::strip_prefix(line, "# ").filter(is_setting).filter(|line| !line.starts_with("tls_psk"))
        };
        let lines: Vec<&str> = text.lines().map(|line| uncommented(line).unwrap_or(line)).collect();
        assert_ne!(lines, text.lines().collect::<Vec<_>>());
        assert_eq!(load::<O>(&lines.join("\n"), flags).unwrap().resolve().map(drop), Ok(()), "{role}");
    }
    check::<ManagerOptions>("cluster-manager", &[]);
    check::<MoverOptions>("mover", &[]);
    // The kernel may not allow the example's congestion control.
    check::<StorageNodeOptions>("storage-node", &["--tcp-congestion-control=reno"]);
    check::<GatewayOptions>("gateway", &["--tcp-congestion-control=reno", "--listen=iscsi://192.0.2.11"]);
}
