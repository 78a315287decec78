//! `quoin backup setup`, and what the status and `quoin leave` say when backups or alerts cannot work.

use quoin_e2e::machines::{Machine, Machines};
use quoin_e2e::manual::example;
use quoin_e2e::s3::{BUCKET, S3, SECRET};
use quoin_e2e::{Background, program};

/// The manual's command that has this text.
fn setup(text: &str) -> String {
    let lines = example("docs/backups/backups.md", "quoin backup setup");
    lines.lines().find(|line| line.contains(text)).unwrap().to_owned()
}

/// Creates a cluster with the volume `db`, and returns a token.
fn init(machine: &Machine) -> String {
    let token = machine.sh("quoin init --output json").ok().json()["token"].as_str().unwrap().to_owned();
    machine.quoin(&["disk", "add", &machine.add_disk(2 << 30)]).ok();
    machine.sh("quoin volume create db --size 8MiB --copies 1").ok();
    token
}

#[track_caller]
fn assert_fails(machine: &Machine, script: &str, words: &str) {
    let said = machine.sh(&format!("! {script}")).ok().stderr;
    assert!(said.contains(words) && said.contains("hint: ") && !said.contains(SECRET), "{said}");
}

#[test]
fn one_command_sets_up_backups_to_a_directory_and_can_be_repeated() {
    let machines = Machines::start(1);
    let (machine, line) = (machines.host(1), setup("/mnt/nas"));
    assert_fails(machine, &line, "has not finished `quoin init`");
    init(machine);
    assert_fails(machine, &line, "is not a directory");
    machine.sh("mkdir -p /mnt/nas/quoin /home/backups '/mnt/100% \"mine\"'").ok();
    assert_fails(machine, "quoin backup setup /mnt/nas", "has other files");
    assert_fails(machine, "quoin backup setup /home/backups", "cannot use");
    machine.sh(&format!("before=$(ls -lR /etc/quoin /mnt); {line} --dry-run; test \"$before\" = \"$(ls -lR /etc/quoin /mnt)\"")).ok();

    // Nobody can have copied a key that does not exist yet.
    assert_fails(machine, &format!("{line} --key-is-copied"), "Now copy /etc/quoin/main.key");
    let state = "cat /etc/quoin/main.key /etc/quoin/mover.toml; systemctl show -p MainPID quoin-mover; quoin policy list --output json | cut -d, -f1-9";
    let before = machine.sh(state).ok().stdout;
    assert_fails(machine, &line, "the key is not copied yet");
    machine
        .sh(&format!(
            "{line} --key-is-copied; {line}; test -z \"$(ls -A /etc/quoin | grep -e setup -e new-)\""
        ))
        .ok();
    assert_fails(
        machine,
        &format!("(quoin key generate --to other.key; {line} --key-file other.key)"),
        "never replaced",
    );
    assert_eq!(machine.sh(state).ok().stdout, before);
    assert!(
        machine
            .sh("quoin policy run nightly")
            .ok()
            .stdout
            .contains("has backed up 1 volume to repository main")
    );
    assert_fails(machine, "quoin backup setup /mnt/100*", "with another `url`");
    machine
        .sh("quoin backup setup /mnt/100* --repository odd --key-file other.key --key-is-copied --no-policy")
        .ok();
    machine.sh("quoin backup create db --repository odd").ok();
    let served =
        "timeout 5 quoin backup serve db@latest --config /etc/quoin/mover.toml --repository odd || true";
    let said = machine
        .sh(&format!(
            "systemctl stop quoin-gateway.socket quoin-gateway; {served}; systemctl start quoin-gateway"
        ))
        .ok();
    assert!(said.stdout.contains("nbd://127.0.0.1:") && !said.stdout.contains(":10809"), "{}", said.stdout);

    machine.sh("rm /etc/systemd/system/quoin-mover.service.d/*; systemctl daemon-reload; systemctl restart quoin-mover").ok();
    machine.until("quoin status | grep 'cannot write to repository main.*Read-only file system'");
    assert!(
        machine
            .sh("quoin join --mover")
            .ok()
            .stderr
            .contains("cannot write to repository main at file:///mnt/nas/quoin")
    );
    assert_fails(machine, "quoin backup create db --repository main --wait=20s", "cannot create backup");
    machine.sh(&format!("{line}; quoin policy run nightly")).ok();

    machine.sh("mv /mnt/nas/quoin /mnt/nas/away; mkdir /mnt/nas/quoin").ok();
    assert_fails(machine, &line, "should have the backups of repository main");
}

#[test]
fn a_second_machine_joins_a_bucket_with_its_key_and_the_last_mover_does_not_leave_unnoticed() {
    let machines = Machines::start(2);
    let [one, two] = machines.all() else { unreachable!() };
    let s3 = S3::start();
    let _relay = Background::start(&mut program(
        "socat",
        &["TCP-LISTEN:9000,bind=192.0.2.1,fork", &format!("TCP:{}", s3.address)],
    ));
    let line = setup("s3://").replace("example-backups", BUCKET) + " --endpoint http://192.0.2.1:9000";
    let sign_in = |machine: &Machine, user: &str| {
        machine.write(
            "aws.credentials",
            &format!("[default]\naws_access_key_id = {user}\naws_secret_access_key = {SECRET}\n"),
        );
        machine.sh("chmod 600 aws.credentials").ok();
    };
    two.sh_with_input("quoin join --no-manager", &init(one)).ok();
    for machine in [one, two] {
        machine.sh("systemctl start quoin-alerts").ok();
    }
    let status = one.sh("quoin status").stdout;
    assert!(status.contains("note: no machine can send alerts"), "{status}");
    assert!(!one.sh("quoin status --check").stdout.contains("alerts"));

    sign_in(two, "reader");
    assert_fails(two, &line, "cannot write");
    sign_in(two, "writer");
    assert_fails(two, &line, "this machine may not create one");
    two.sh(&format!("{line} --no-policy --key-is-copied")).ok();
    one.sh("quoin backup create db").ok();
    two.write("/etc/quoin/alerts.toml", "command = 'true'");
    two.sh("systemctl start quoin-alerts").ok();
    assert_fails(two, "quoin leave", "No other mover has repository main");
    assert_fails(two, "quoin leave", "No other machine can send alerts");

    sign_in(one, "writer");
    assert_fails(one, &line, "there is a repository at");
    one.write("copied.key", &two.read("/etc/quoin/main.key"));
    one.sh("chmod 600 copied.key").ok();
    assert_fails(
        one,
        &format!("{line} --key-file copied.key --repository other"),
        "knows this repository as main",
    );
    one.sh(&format!("{line} --key-file copied.key")).ok();
    assert!(!two.sh("quoin leave --yes").ok().stdout.contains("mover"));
    one.sh("quoin policy run nightly; quoin backup drill db").ok();
    one.sh("systemctl stop quoin-mover").ok();
    one.until("quoin status | grep 'no mover has repository main, so policy nightly makes no backups'");
}
