//! `quoin volume import`, from files and NBD servers.

use crate::PATIENCE;
use quoin_e2e::manual::{example, shell};
use quoin_e2e::nbdkit::Nbdkit;
use quoin_e2e::{Cluster, Dev, Ran, keys, program, run};
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

const MIB: u64 = 1 << 20;

fn import(dev: &Dev, source: &str, rest: &str) -> Ran {
    let gateway = dev.nbd_address().to_string();
    let fixed = ["volume", "import", source, "--gateway", &gateway, "--output", "json"];
    dev.quoin(&Vec::from_iter(fixed.into_iter().chain(rest.split(' '))))
}

fn figures(ran: Ran) -> [u64; 2] {
    let json: Value = ran.ok().json();
    ["read_bytes", "changed_bytes"].map(|field| json[field].as_u64().unwrap())
}

fn write(path: &Path, offset: u64, data: &[u8]) {
    File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path)
        .unwrap()
        .write_all_at(data, offset)
        .unwrap();
}

#[track_caller]
fn assert_equal(dev: &Dev, volume: &str, format: &str, image: &Path) {
    let mut compare = program("qemu-img", &["compare", "-f", "raw", "-F", format, &dev.uri_of(volume)]);
    run(compare.arg(image), PATIENCE).ok();
}

#[test]
fn a_file_is_copied_while_in_use_and_only_the_final_pass_admits_clients_and_ends_all_imports() {
    let dev = Dev::start(&["--size", "1MiB"]);
    let path = dev.beside("disk.raw");
    let source = path.to_str().unwrap();
    write(&path, 0, &[1; 3 * MIB as usize]);
    write(&path, 2 * MIB, &[0; 8192]);
    write(&path, (20 << 30) + 1, b"an odd end");
    let user = File::options().write(true).open(&path).unwrap();

    assert_eq!(figures(import(&dev, source, "db --label team=web")), [4 * MIB + 11, 3 * MIB - 8192 + 4096]);
    assert!(dev.try_nbd("db").is_err_and(|error| error.to_string().contains("being imported")));
    assert_eq!(dev.json(&["volume", "show", "db"])["importing"], true);
    assert!(import(&dev, source, "db --final").code(1).stderr.contains("still in use"));
    assert!(import(&dev, source, "db --copies 2").code(1).stderr.contains("number of copies is 3"));
    assert!(import(&dev, source, "vol1").code(1).stderr.contains("is not being imported"));

    write(&path, 4096, &[2; 100]);
    write(&path, MIB, &[0; 65536]);
    write(&path, 21 << 30, &[3; 4096]);
    assert_eq!(figures(import(&dev, source, "db"))[1], 4096 + 65536 + 4096);
    drop(user);
    dev.kill_node(1);
    assert_eq!(figures(import(&dev, source, "db --final"))[1], 0);
    assert_equal(&dev, "db", "raw", &path);

    dev.try_nbd("db").unwrap().write_fua(0, &[9; 4096]).unwrap();
    for flags in ["db", "db --final"] {
        assert!(import(&dev, source, flags).code(1).stderr.contains("is not being imported"));
    }
    assert!(dev.try_nbd("db+import-3").is_err());
    assert_eq!(dev.try_nbd("db").unwrap().read(0, 4096).unwrap(), [9; 4096]);
}

#[test]
fn a_qcow2_image_is_refused_with_a_hint_and_stays_thin_through_qemu_nbd() {
    let dev = Dev::start(&["--size", "1MiB"]);
    let image = dev.beside("vm1.qcow2");
    run(program("qemu-img", &["create", "-f", "qcow2"]).arg(&image).arg("40G"), PATIENCE).ok();
    run(program("qemu-io", &["-c", "write -P 7 33G 3M", "-c", "write -P 8 512 512"]).arg(&image), PATIENCE)
        .ok();
    assert!(import(&dev, image.to_str().unwrap(), "vm1").code(2).stderr.contains("qemu-nbd --read-only"));
    dev.quoin(&["volume", "show", "vm1"]).code(3);

    let places = format!(
        "export QUOIN_MANAGER={} QUOIN_IDENTITY={} QUOIN_GATEWAY={}",
        dev.managers(),
        dev.identity().unwrap().display(),
        dev.nbd_address()
    );
    let script = example("docs/volumes/import-export.md", "qemu-nbd");
    let script = script.replace("/tmp/", &dev.beside("").display().to_string());
    let said = shell(&dev.beside(""), &format!("{places}\n{script}"), PATIENCE).ok().stdout;
    assert!(said.contains("read 6 MiB"), "{said}");
    assert_equal(&dev, "vm1", "qcow2", &image);
}

#[test]
fn a_final_pass_fails_if_an_nbd_source_changes_or_cannot_be_read_and_can_be_repeated() {
    let dev = Dev::start(&["--size", "1MiB"]);
    keys::provide(&dev.dir().join("keys"), &["main"]);
    let path = dev.beside("disk.raw");
    write(&path, 0, &[1; 5 * MIB as usize]);
    let scribbles = r#"date +%N | dd status=none of="$IMAGE" conv=notrunc"#;
    let fails = "[ $offset -lt 4000000 ] || { echo EIO >&2; exit 1; }";
    for (before_read, code, said) in [(scribbles, 1, "has changed"), (fails, 4, "Input/output error")] {
        let server = Nbdkit::scripted(&path, before_read, "exit 1");
        let refusal = import(&dev, &server.uri(), "db --final --encrypt main").code(code).stderr;
        assert!(refusal.contains(said), "{refusal}");
        assert!(dev.try_nbd("db").is_err());
        server.stop();
    }
    let before = fs::read(&path).unwrap();
    let server = Nbdkit::plain(&path);
    import(&dev, &server.uri(), "db --final").ok();
    assert_equal(&dev, "db", "raw", &path);
    assert!(fs::read(&path).unwrap() == before);
    assert_eq!(dev.json(&["volume", "show", "db"])["encryption"]["key"], "main");
}
