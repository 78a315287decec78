//! A secure cluster in which one machine runs every role for arm64.

use super::{DATA, VOLUME, emulator, file, trial};
use crate::machines::drill::{passes_with_six_faults, set_up};
use quoin_e2e::files::entries;
use quoin_e2e::machines::{Machine, Machines};
use quoin_e2e::target;

const RESTART: &str = "systemctl daemon-reload
    systemctl restart quoin-cluster-manager 'quoin-storage-node@*' quoin-gateway quoin-mover";
/// Gives a machine a key for volumes, and a mover with a repository.
const KEYS_AND_BACKUPS: &str = r#"
    quoin join --mover
    cd /etc/quoin
    install -d -m 750 -g quoin keys
    quoin key generate --to keys/tenant; quoin key generate --to local.key; chown quoin keys/tenant local.key
    echo 'keys_dir = "/etc/quoin/keys"' >>gateway.toml
    printf '%s\n' '[repositories.local]' 'url = "file:///var/lib/quoin/mover/backups"' 'key_file = "local.key"' >>mover.toml
    install -d -o quoin -g quoin /var/lib/quoin/mover /var/lib/quoin/mover/backups
    runuser -u quoin -- quoin backup init --config mover.toml
    quoin join --mover"#;

/// Restarts a machine's roles on the emulated core of a Raspberry Pi 4.
fn move_to_arm64(machine: &Machine) {
    machine.sh("mkdir -m 755 /opt/arm64 /opt/arm64/lib; mv /usr/bin/quoin /opt/amd64").ok();
    for library in entries(&target().join("quoin-tools/arm64/libc6/lib/aarch64-linux-gnu")) {
        machine.upload(&library, &format!("/opt/arm64/lib/{}", library.file_name().unwrap().display()));
    }
    machine.upload(&emulator(), "/opt/arm64/qemu");
    machine.upload(&trial().join("arm64/quoin"), "/opt/arm64/quoin");
    machine.write(
        "/usr/bin/quoin",
        "#!/bin/sh\nexec /opt/arm64/qemu -cpu cortex-a72 -L /opt/arm64 /opt/arm64/quoin \"$@\"\n",
    );
    // The emulator writes the code that it runs.
    machine.write(
        "/etc/systemd/system/quoin-.service.d/emulator.conf",
        "[Service]\nMemoryDenyWriteExecute=no\n",
    );
    machine.sh(&format!("chmod -R 755 /opt/arm64 /usr/bin/quoin; {RESTART}")).ok();
    machine.until("quoin status --wait=30s && test $(pgrep --count --uid quoin --exact qemu) = 4");
}

#[test]
fn it_passes_the_drill_and_data_and_backups_move_between_the_architectures() {
    let machines = Machines::start_with(3, None, &file("_amd64.deb"));
    machines.allow_ssh();
    set_up(&machines);
    let first = machines.host(1);
    first.sh(KEYS_AND_BACKUPS).ok();
    move_to_arm64(first);
    passes_with_six_faults(first);

    first
        .sh(&format!(
            "quoin volume create db --size 8MiB --encrypt tenant; {DATA} >data; nbdcopy --flush data {VOLUME}"
        ))
        .ok();
    first.sh("quoin backup create db monday").ok();
    first.sh(&format!("mv /opt/amd64 /usr/bin/quoin; {RESTART}; quoin status --wait=100s")).ok();
    first.sh("quoin volume verify db; quoin backup restore db@monday --to restored").ok();
    for volume in [VOLUME, &VOLUME.replace("db", "restored")] {
        first.sh(&format!("nbdcopy {volume} - | cmp - data")).ok();
    }
}
