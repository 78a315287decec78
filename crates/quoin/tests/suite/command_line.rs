//! The command line as scripts see it: exit codes, errors on stderr, and the precedence of flag, variable and file.
//! What needs a cluster is tested in `/tests`.

use std::path::Path;
use std::process::{Command, Output};

pub(crate) fn quoin(directory: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoin"));
    command.current_dir(directory);
    for (variable, _) in std::env::vars_os() {
        if variable.as_encoded_bytes().starts_with(b"QUOIN_") {
            command.env_remove(variable);
        }
    }
    // A cluster that is installed on this machine must be left alone.
    command.env("QUOIN_CONFIG_DIR", "/nonexistent");
    command
}

pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

#[test]
fn bad_usage_is_code_2() {
    let directory = tempfile::tempdir().unwrap();
    for words in [
        &["volume", "create", "v"][..],
        &["volume", "create", "v", "--size", "much"],
        &["volume", "create", "v", "--size", "0", "--manager", "127.0.0.1:1"],
        &["volume", "list", "--manager", "nowhere"],
        &["volume", "move", "v"],
        &["volume", "set-copies", "v", "0"],
        &["snapshot", "create", "v"],
        &["nonsense"],
        &["dev", "--nodes", "5", "kill", "gateway-1"],
        &["dev", "--size", "0"],
    ] {
        let output = quoin(directory.path()).args(words).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{words:?}: {}", stderr(&output));
        assert!(stderr(&output).starts_with("error: bad usage: "), "{words:?}: {}", stderr(&output));
        assert!(output.stdout.is_empty());
    }
}

#[test]
fn help_and_version_are_no_errors() {
    let directory = tempfile::tempdir().unwrap();
    for words in [&["--help"][..], &["--version"], &["dev", "--help"], &["storage-node", "--help"]] {
        let output = quoin(directory.path()).args(words).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{words:?}");
        assert!(!output.stdout.is_empty() && output.stderr.is_empty(), "{words:?}");
    }
}

#[test]
fn a_configuration_is_checked_without_starting_anything() {
    let directory = tempfile::tempdir().unwrap();
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/config");
    for role in ["cluster-manager", "storage-node", "gateway", "mover"] {
        let file = examples.join(role).with_extension("toml");
        let check = |options: &[&str]| {
            let mut command = quoin(directory.path());
            command.args([role, "--check-config", "--settings-only", "--config"]).arg(&file).args(options);
            command.output().unwrap()
        };
        let output = check(&["--log", "debug"]);
        assert!(output.status.success(), "{}", stderr(&output));
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("log = \"debug\"  # from the flag --log\n"), "{text}");
        assert_eq!(check(&["--log", "="]).status.code(), Some(2));
    }
    let (missing, name) = (directory.path().join("missing.pem"), ["--name", "g", "--data-dir", "d"]);
    let output = quoin(directory.path())
        .args(["gateway", "--check-config", "--managers", "a:1", "--tls", "required", "--tls-psk-file"])
        .arg(&missing)
        .args(name)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr(&output).contains("missing.pem"), "{}", stderr(&output));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn every_command_has_a_manual_page_and_is_completed() {
    let directory = tempfile::tempdir().unwrap();
    assert!(quoin(directory.path()).args(["man-pages", "."]).status().unwrap().success());
    for page in ["quoin", "quoin-volume-create", "quoin-storage-node"] {
        assert!(directory.path().join(page).with_extension("1").is_file(), "{page}");
    }
    for shell in ["bash", "zsh", "fish"] {
        let output = quoin(directory.path()).args(["completions", shell]).output().unwrap();
        assert!(String::from_utf8(output.stdout).unwrap().contains("set-copies"), "{shell}");
    }
}

#[test]
fn nobody_to_ask_is_code_4_and_json_errors_are_json() {
    let directory = tempfile::tempdir().unwrap();
    let output = quoin(directory.path()).args(["status", "--output", "json"]).output().unwrap();
    assert_eq!(output.status.code(), Some(4));
    let error: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!(error["error"]["kind"], "unavailable");
    assert!(error["error"]["hint"].as_str().unwrap().contains("QUOIN_MANAGER"));

    let mut refused = quoin(directory.path());
    let output = refused.args(["node", "list"]).env("QUOIN_MANAGER", "127.0.0.1:1").output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{}", stderr(&output));
    assert!(stderr(&output).contains("127.0.0.1:1"), "{}", stderr(&output));

    let waiting = ["--manager", "127.0.0.1:1", "--output", "json", "status", "--wait=10ms"];
    let output = quoin(directory.path()).args(waiting).output().unwrap();
    let error: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
    assert!(error["error"]["message"].as_str().unwrap().contains("answer"), "{error}");
    assert_eq!(output.status.code(), Some(4));

    let output = quoin(directory.path()).args(["volume", "list", "--bad", "--output=json"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    let error: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!(error["error"]["kind"], "bad_usage");

    let output = quoin(directory.path()).args(["dev", "kill", "gateway-1"]).output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{}", stderr(&output));
    assert!(stderr(&output).contains("\n  hint: "), "{}", stderr(&output));
}

#[test]
fn a_frozen_manager_is_told_from_a_stopped_one() {
    let directory = tempfile::tempdir().unwrap();
    // The kernel accepts connections for a frozen process, too.
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = frozen.local_addr().unwrap().to_string();
    let fails_with = |reason: &str| {
        let output = quoin(directory.path()).args(["status", "--manager", &address]).output().unwrap();
        assert!(output.status.code() == Some(4) && stderr(&output).contains(reason), "{}", stderr(&output));
    };
    fails_with("timed out");
    drop(frozen);
    fails_with("Connection refused");
}

#[test]
fn a_flag_overrides_a_variable_and_a_variable_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = "id = 1\ndata_dir = 'd'\npeers = ['1=a:1']\ntick = 'from-file'\n";
    std::fs::write(directory.path().join("m.toml"), file).unwrap();
    let run = |variable: Option<&str>, flag: Option<&str>| {
        let mut command = quoin(directory.path());
        command.args(["cluster-manager", "--config", "m.toml"]);
        command.args(flag.map(|flag| ["--tick", flag]).into_iter().flatten());
        command.envs(variable.map(|value| ("QUOIN_TICK", value)));
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{}", stderr(&output));
        stderr(&output)
    };
    let text = run(None, None);
    assert!(text.contains("`tick` = \"from-file\" (from the file m.toml)"), "{text}");
    let text = run(Some("from-env"), None);
    assert!(text.contains("`tick` = \"from-env\" (from the variable QUOIN_TICK)"), "{text}");
    let text = run(Some("from-env"), Some("from-flag"));
    assert!(text.contains("`tick` = \"from-flag\" (from the flag --tick)"), "{text}");
    assert!(text.contains("\n  hint: write for example 500ms or 2s\n"), "{text}");
}

#[test]
fn rust_log_sets_the_log_filter() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("file"), "").unwrap();
    // No manager can start in this data directory, so the command ends even if it ignores the variable.
    let words = ["cluster-manager", "--id", "1", "--peers", "1=a:1", "--data-dir", "file/data"];
    let output = quoin(directory.path()).args(words).env("RUST_LOG", "quoin=loud").output().unwrap();
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(2), "{text}");
    assert!(text.contains("RUST_LOG") && text.contains("quoin=loud"), "{text}");
}

#[test]
fn the_examples_in_deploy_are_understood() {
    let directory = tempfile::tempdir().unwrap();
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/config");
    for role in ["cluster-manager", "storage-node", "gateway", "mover"] {
        let config = examples.join(format!("{role}.toml"));
        // A flag has a value that is certainly bad. By then everything in the file has been read, and the refusal is
        // about the flag alone.
        let mut command = quoin(directory.path());
        command.arg(role).arg("--config").arg(&config).args(["--log-format", "morse"]);
        let output = command.output().unwrap();
        let text = stderr(&output);
        assert_eq!(output.status.code(), Some(2), "{role}: {text}");
        assert!(text.contains("(from the flag --log-format)"), "{role}: {text}");
    }
}

#[test]
fn a_foreign_directory_is_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("thesis.txt"), "years of work").unwrap();
    let output = quoin(directory.path()).args(["dev", "--dir", ".", "--reset"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert!(stderr(&output).contains("holds no dev cluster"), "{}", stderr(&output));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn a_configuration_file_without_a_mark_must_be_utf_8() {
    let directory = tempfile::tempdir().unwrap();
    let run = |bytes: &[u8]| {
        std::fs::write(directory.path().join("m.toml"), bytes).unwrap();
        let output =
            quoin(directory.path()).args(["cluster-manager", "--config", "m.toml"]).output().unwrap();
        assert_eq!(output.status.code(), Some(2));
        stderr(&output)
    };
    let text = "# für alle\r\nid = 'from-file'\r\n";
    let marked = run(format!("\u{feff}{text}").as_bytes());
    assert!(marked.contains("`id` = \"from-file\""), "{marked}");
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let latin: Vec<u8> = text.chars().map(|letter| u8::try_from(letter).unwrap()).collect();
    for bytes in [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), latin] {
        let refusal = run(&bytes);
        assert!(
            refusal.contains("m.toml: it is not UTF-8") && refusal.contains("save it as UTF-8"),
            "{refusal}"
        );
    }
}

#[test]
fn a_check_that_gets_no_status_is_one_line_with_a_code_of_nagios() {
    let directory = tempfile::tempdir().unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hangs = format!("--timeout 100ms --manager {}", silent.local_addr().unwrap());
    for (flags, code, start) in [
        ("", 3, "QUOIN UNKNOWN: no cluster manager is known"),
        ("--nonsense", 3, "QUOIN UNKNOWN: unexpected argument"),
        ("--wait", 3, "QUOIN UNKNOWN: "),
        (hangs.as_str(), 2, "QUOIN CRITICAL: the cluster managers have not answered"),
    ] {
        let ran = quoin(directory.path())
            .args(["status", "--check"])
            .args(flags.split_whitespace())
            .output()
            .unwrap();
        let said = String::from_utf8(ran.stdout).unwrap();
        assert!(said.starts_with(start) && said.lines().count() == 1, "{flags}: {said}");
        assert_eq!(ran.status.code(), Some(code), "{flags}");
    }
}
