//! Volumes that are being imported.

use crate::lineage::*;
use crate::*;

fn small(name: &str) -> v1::CreateVolumeRequest {
    v1::CreateVolumeRequest { name: name.to_owned(), size_bytes: 1 << 30, ..Default::default() }
}

fn begin(name: &str) -> v1::BeginImportRequest {
    v1::BeginImportRequest { volume: Some(small(name)) }
}

fn finish(fleet: &Fleet, name: &str, pass: u64) -> v1::FinishImportRequest {
    v1::FinishImportRequest { volume: reference(fleet, name), pass }
}

fn opens(fleet: &mut Fleet, export: &str) -> Result<(), &'static str> {
    fleet.ask(&fleet.gateways[0].attach(export)).map(drop).map_err(|refused| refused.code)
}

#[test]
pub(crate) fn only_the_latest_pass_opens_a_volume_and_no_import_follows_the_final_one() {
    let mut fleet = start(SMALL);
    fleet.call(small("plain")).unwrap();
    assert_eq!(fleet.call(begin("plain")).unwrap_err().code, "not_importing");
    assert!(opens(&mut fleet, "plain+import-1").is_err());

    assert_eq!(fleet.call(begin("db")).unwrap().import.unwrap().pass, 1);
    assert_eq!(opens(&mut fleet, "db"), Err("importing"));
    assert_eq!(snapshot(&mut fleet, "db", "early").unwrap_err().code, "importing");
    opens(&mut fleet, "db+import-1").unwrap();

    change_leader(&mut fleet);
    assert_eq!(fleet.call(begin("db")).unwrap().import.unwrap().pass, 2);
    assert!(named(&fleet, "db").serving().is_none(), "the first pass may still be writing");
    assert_eq!(opens(&mut fleet, "db+import-1"), Err("import_overtaken"));
    assert_eq!(fleet.call(finish(&fleet, "db", 1)).unwrap_err().code, "import_overtaken");
    opens(&mut fleet, "db+import-2").unwrap();

    assert_eq!(fleet.call(finish(&fleet, "db", 2)).unwrap().import, None);
    assert!(opens(&mut fleet, "db+import-2").is_err());
    assert_eq!(fleet.call(begin("db")).unwrap_err().code, "not_importing");
    opens(&mut fleet, "db").unwrap();
}

#[test]
fn a_volume_becomes_guarded_when_its_import_is_finished() {
    let mut fleet = start(SMALL);
    let volume = Some(v1::CreateVolumeRequest { guarded: true, ..small("vm") });
    fleet.call(v1::BeginImportRequest { volume }).unwrap();
    opens(&mut fleet, "vm+import-1").unwrap();
    assert!(fleet.call(finish(&fleet, "vm", 1)).unwrap().guarded);
    assert!(opens(&mut fleet, "vm").is_err());
}
