//! Every file that a user names has a limit, and may be saved as Windows saves it.

use crate::command_line::{quoin, stderr};
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

const GATEWAY: &str = "gateway --name=a --managers=127.0.0.1:1 --admin-listen=127.0.0.1:0 \
                       --listen=tcp://127.0.0.1:0 --data-dir=d --check-config";
const MOVER: &str =
    "mover --name=a --managers=127.0.0.1:1 --admin-listen=127.0.0.1:0 --listen=127.0.0.1:0 --check-config";

fn run(dir: &Path, line: &str) -> Output {
    command(dir, line).output().unwrap()
}

/// A command that reads without a limit fails at this one, instead of exhausting the machine's memory.
fn command(dir: &Path, line: &str) -> Command {
    let program = quoin(dir);
    let mut shell = Command::new("sh");
    shell
        .args(["-c", "ulimit -d 1500000; exec \"$0\" \"$@\""])
        .arg(program.get_program())
        .args(line.split(' '));
    shell.current_dir(dir).env_clear().env("QUOIN_CONFIG_DIR", "/nonexistent");
    shell
}

#[test]
fn what_is_no_small_file_is_refused_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    File::create(dir.join("image")).unwrap().set_len(3 << 30).unwrap();
    fs::create_dir(dir.join("folder")).unwrap();
    for line in [
        "gateway --config=FILE",
        "console --config=FILE",
        "backup list --config=FILE",
        &format!("{GATEWAY} --tls=required --tls-psk-file=FILE"),
        &format!("{GATEWAY} --tls=required --tls-certificate=FILE --tls-key=FILE"),
        &format!("{GATEWAY} --join=FILE"),
        "cluster-manager --id=1 --peers=1=127.0.0.1:1 --data-dir=d --ca=FILE",
        "status --manager=127.0.0.1:1 --identity=FILE",
        "login FILE --manager=127.0.0.1:1 --identity=own.pem",
        "manager rebuild FILE --id=1 --data-dir=d",
        "drill --manager=127.0.0.1:1 --gateway=127.0.0.1:1 --verify=FILE",
    ] {
        for (file, reason) in [
            ("image", "larger than the limit of"),
            ("/dev/zero", "is a device"),
            ("folder", "is a directory"),
        ] {
            let output = run(dir, &line.replace("FILE", file));
            let said = stderr(&output);
            assert!(
                !output.status.success() && said.contains(file) && said.contains(reason),
                "{line}: {said}"
            );
        }
    }
}

#[test]
fn each_kubeconfig_has_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    File::create(dir.path().join("image")).unwrap().set_len(3 << 30).unwrap();
    for (files, reason) in [
        ("/dev/null:image", "image: it is larger than the limit of"),
        ("/dev/zero", "/dev/zero: it is a device"),
        // In a pod, the service account is used then.
        ("missing", "run this in a pod"),
    ] {
        let mut zone = command(dir.path(), "csi zone --node=a --output=zone.toml");
        let said = stderr(&zone.env("KUBECONFIG", files).output().unwrap());
        assert!(said.contains(reason), "{said}");
    }
}

#[test]
fn files_are_read_as_windows_saves_them() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    for line in ["identity init --to=ca.pem", "key generate --to=main.key"] {
        assert!(run(dir, line).status.success(), "{line}");
    }
    let generated = |name| fs::read_to_string(dir.join(name)).unwrap();
    let repository = format!("[repositories.a]\nurl = 'file://{}'\nkey_file = 'main.key'\n", dir.display());
    let files = [
        ("gateway.toml", "# für alle\nlog = 'warn'\n".to_owned()),
        ("nbd.toml", "[[allow]]\nvolumes = ['*']\nunix_users = ['root']\n".to_owned()),
        ("keys.psk", "alice:00112233445566778899aabbccddeeff\n".to_owned()),
        ("mover.toml", repository),
        ("ca.pem", generated("ca.pem")),
        ("main.key", generated("main.key")),
    ];
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.into(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        for (name, text) in &files {
            let saved = format!("\u{feff}{}", text.trim_end().replace('\n', "\r\n"));
            fs::write(dir.join(name), encode(&saved)).unwrap();
            fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o600)).unwrap();
        }
        for line in [
            &format!("{GATEWAY} --tls=required --tls-certificate=ca.pem --tls-key=ca.pem"),
            &format!("{GATEWAY} --config=gateway.toml --nbd-access-file=nbd.toml"),
            &format!("{GATEWAY} --tls=required --tls-psk-file=keys.psk"),
            &format!("{MOVER} --config=mover.toml"),
            "cluster-manager --id=1 --peers=1=127.0.0.1:1 --data-dir=d --ca=ca.pem --check-config",
        ] {
            let output = run(dir, line);
            assert!(output.status.success(), "{line}: {}", stderr(&output));
        }
    }
}

#[test]
fn a_mistake_that_cannot_be_seen_is_named_and_a_long_line_is_not_repeated() {
    let dir = tempfile::tempdir().unwrap();
    for (line, cause) in [
        ("log\u{a0}= 'warn'".to_owned(), "line 2, which has an unusual kind of space"),
        ("\u{200b}log = 'warn'".to_owned(), "line 2, which has an invisible character"),
        ("log = “warn”".to_owned(), "line 2, which has curly quotes"),
        ("l\0o\0g\0".to_owned(), "line 2, which has zeros"),
        ("x".repeat(100_000), "line 2"),
    ] {
        fs::write(dir.path().join("role.toml"), format!("# pasted\n{line}\n")).unwrap();
        for role in [GATEWAY, MOVER] {
            let said = stderr(&run(dir.path(), &format!("{role} --config=role.toml")));
            assert!(said.contains(cause) && said.len() < 1000, "{said:.1000}");
        }
    }
}
