//! What initiators see of a volume: its data, holes, size and identifiers.

use super::*;
use quoin_e2e::iscsi::raw::Connection;
use quoin_e2e::pattern::{self, BLOCK};
use quoin_e2e::{Dev, until};
use std::fs;

#[test]
fn qemu_and_libiscsi_use_the_thin_disk_of_a_dev_cluster() {
    let dev = Dev::start(&["--size", "64MiB", "--iscsi", "--iscsi-listen", "127.0.0.1:0"]);
    let disk = dev.disk("vol1");
    the_printed_commands_work(&dev, &disk);
    the_tools_find_a_thin_disk(&disk);
    both_protocols_see_the_same_data(&dev, &disk);
    writes_of_any_size_leave_their_neighbours(&disk);
    discarded_space_is_a_hole(&disk);
    whole_units_are_mapped_and_zeros_keep_their_space(&disk);
    a_session_learns_that_the_disk_has_grown(&dev, &disk);
}

fn the_printed_commands_work(dev: &Dev, disk: &Disk) {
    let command = until("a command to try", PATIENCE, || {
        let output = dev.output();
        let mut lines = output.lines().filter(|line| line.contains(&disk.uri()));
        let command = lines.find_map(|line| Some(&line[line.find("qemu-").or(line.find("iscsi-"))?..]));
        command.map(str::to_owned).ok_or(output)
    });
    shell(&dev.beside(""), &command).ok();
}

fn the_tools_find_a_thin_disk(disk: &Disk) {
    let says = |name, arguments: &[&str]| run_tool(name, arguments).ok().stdout;
    let listed = says("iscsi-ls", &["-s", &format!("iscsi://{}", disk.portal)]);
    let target = format!("Target:{} Portal:{},1", disk.target, disk.portal);
    assert_has(&listed, &[&target, "Lun:0", "DIRECT_ACCESS"]);
    assert_has(&says("iscsi-inq", &[&disk.uri()]), &["Vendor:QUOIN", "CmdQue:1"]);
    let capacity = says("iscsi-readcapacity16", &[&disk.uri()]);
    assert_has(&capacity, &["IN BYTES:512", "EXPONENT:3", "LBPME:1 LBPRZ:1", "Total size:67108864"]);
    // More commands than the window takes.
    assert_has(
        &says("iscsi-perf", &["-t", "1", "-m", "200", "-r", &disk.uri()]),
        &["iops average", "finished"],
    );
}

fn both_protocols_see_the_same_data(dev: &Dev, disk: &Disk) {
    let content = |version| -> Vec<u8> {
        (0..16 * MIB / BLOCK as u64).flat_map(|block| pattern::block(block, version)).collect()
    };
    let image = dev.beside("image").display().to_string();
    fs::write(&image, content(1)).unwrap();
    run_tool("qemu-img", &["convert", "-n", "-W", "-f", "raw", "-O", "raw", &image, &disk.uri()]).ok();
    assert!(dev.nbd().read(0, 16 << 20).unwrap() == content(1));
    dev.nbd().write(0, &content(2)).unwrap();
    fs::write(&image, content(2)).unwrap();
    run_tool("qemu-img", &["compare", "-f", "raw", "-F", "raw", &image, &disk.uri()]).ok();
}

/// The sizes are at the borders of a block, the first burst, a burst and a command. Libiscsi has no data digests; the
/// test with Linux uses them.
fn writes_of_any_size_leave_their_neighbours(disk: &Disk) {
    for (byte, digest) in [(1, "none"), (2, "crc32c")] {
        for size in [512, 4096, MIB / 4, MIB / 4 + 512, MIB + 512, 16 * MIB + 512] {
            let commands = [
                format!("write -P 9 0 {}", size + 1024),
                format!("write -P {byte} 512 {size}"),
                "read -P 9 0 512".to_owned(),
                format!("read -P {byte} 512 {size}"),
                format!("read -P 9 {} 512", size + 512),
            ];
            let options = format!("{},header-digest={digest}", disk.options(INITIATOR));
            qemu_io(&options, &commands.each_ref().map(String::as_str)).ok();
        }
    }
}

fn discarded_space_is_a_hole(disk: &Disk) {
    let options = format!("{},discard=unmap", disk.options(INITIATOR));
    let changes =
        ["discard 0 64M", "write -P 7 0 5M", "discard 1M 1M", "write -z -u 3M 1M", "write -z 1k 1k"];
    qemu_io(&options, &changes).ok();
    let reads =
        ["read -P 7 0 1k", "read -P 0 1k 1k", "read -P 7 2k 1022k", "read -P 0 1M 4k", "read -P 0 3M 4k"];
    qemu_io(&options, &reads).ok();
    until("the map to show the holes", PATIENCE, || {
        let map = run_tool("qemu-img", &["map", "-f", "raw", "--output=json", &disk.uri()]).ok().json();
        let data = map.as_array().unwrap().iter().filter(|extent| extent["data"] == true);
        let data = data.map(|extent| ["start", "length"].map(|key| extent[key].as_u64().unwrap()));
        if data.eq([[0, MIB], [2 * MIB, MIB], [4 * MIB, MIB]]) { Ok(()) } else { Err(map.to_string()) }
    });
}

fn whole_units_are_mapped_and_zeros_keep_their_space(disk: &Disk) {
    const EMPTY: u32 = 32 * 2048;
    let mut session = Connection::session(disk, INITIATOR);
    session.send_write(EMPTY + 8, 8, &[5; 4096]);
    assert_eq!(session.sense(), None);
    assert_eq!(session.lba_status(EMPTY.into()), (128, true));
    session.send_zeros(EMPTY, 512, false);
    assert_eq!(session.sense(), None);
    assert_eq!(session.lba_status(EMPTY.into()), (512, true));
    session.send_zeros(EMPTY, 512, true);
    assert_eq!(session.sense(), None);
    assert_eq!(session.lba_status(EMPTY.into()), (EMPTY, false));
}

fn a_session_learns_that_the_disk_has_grown(dev: &Dev, disk: &Disk) {
    const OUT_OF_RANGE: [u8; 3] = [0x05, 0x21, 0x00];
    const CAPACITY_CHANGED: [u8; 3] = [0x06, 0x2a, 0x09];
    let write_at_100_mib = |session: &mut Connection| {
        session.send_write(100 * 2048, 1, &[5; 512]);
        session.sense()
    };
    let mut session = Connection::session(disk, INITIATOR);
    assert_eq!(write_at_100_mib(&mut session), Some(OUT_OF_RANGE));
    dev.quoin(&["volume", "resize", "vol1", "--size", "128MiB"]).ok();
    let attention = session.test_unit_ready().expect("a unit attention");
    assert_eq!(attention, CAPACITY_CHANGED);
    assert_eq!(write_at_100_mib(&mut session), None);
    qemu_io(&disk.options(INITIATOR), &["read -P 5 100M 512", "read -P 0 127M 1M"]).ok();
}

/// The pages with the serial number and the device's identifiers.
fn pages(disk: &Disk) -> [Vec<u8>; 2] {
    let mut session = Connection::session(disk, INITIATOR);
    [0x80, 0x83].map(|page| session.vital_product_data(page))
}

#[test]
fn identifiers_never_change_and_are_not_reused() {
    let mut roles = cluster(ALLOW_ALL);
    let portal = gateway(&mut roles, "gateway-a", "");
    let disk = create(&roles, portal, "My_Disk", "64MiB");
    let identifiers =
        |roles: &Roles| ["target_name", "serial", "naa"].map(|key| identifier(roles, "My_Disk", key));
    let (shown, seen) = (identifiers(&roles), pages(&disk));
    let serial = || run_tool("iscsi-inq", &["-i", INITIATOR, "-e", "1", "-c", "128", &disk.uri()]);
    assert_has(&serial().ok().stdout, &[&format!("[{}]", shown[1])]);
    assert_has(&seen[1].iter().map(|byte| format!("{byte:02x}")).collect::<String>(), &[&shown[2]]);

    roles.quoin(&["volume", "resize", "My_Disk", "--size", "128MiB"]).ok();
    roles.terminate("gateway-a", PATIENCE).ok();
    let disk = disk.at(gateway(&mut roles, "gateway-b", "iscsi_advertise = ['localhost:PORT']"));
    let listed = run_tool("iscsi-ls", &["-i", INITIATOR, &format!("iscsi://{}", disk.portal)]).ok().stdout;
    assert_has(&listed, &[&format!("Target:{} Portal:localhost:{},1", shown[0], disk.portal.port())]);
    assert_eq!((&identifiers(&roles), &pages(&disk)), (&shown, &seen));

    roles.quoin(&["volume", "delete", "My_Disk", "--yes", "--force"]).ok();
    let new = create(&roles, disk.portal, "My_Disk", "64MiB");
    assert!(identifiers(&roles).iter().zip(&shown).all(|(new, old)| new != old), "{shown:?}");
    assert!(pages(&new).iter().zip(&seen).all(|(new, old)| new != old));
    let ran = run_tool("iscsi-inq", &["-i", INITIATOR, &disk.uri()]);
    assert!(ran.stderr.contains("Target not found"), "{ran:?}");
}
