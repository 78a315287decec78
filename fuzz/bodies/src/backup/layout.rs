//! Writes a small repository as `docs/internals/backup-format.md` describes it.

use aws_lc_rs::{aead, hkdf, hmac};
use quoin_backup::{JobId, MemoryBucket, PinId, Series};
use quoin_types::{ClusterId, VolumeId, hex};

pub(super) const KEY_FILE: [u8; 32] = [1; 32];
const KEY: [u8; 32] = [2; 32];
pub(super) const SERIES: Series = Series { cluster: ClusterId([3; 16]), volume: VolumeId(4) };
pub(super) const JOB: JobId = JobId { number: 5, random: [6; 16] };
pub(super) const PIN: PinId = PinId { backup: JOB, random: [7; 16] };
pub(super) const EXTENT_BYTES: usize = 65536;
/// The volume has this many extents. Each is filled with its number, so the first is a hole.
pub(super) const EXTENTS: usize = 3;
/// How many contents [`repository`] passes to its `edit`.
pub(super) const CONTENTS: usize = 10;
/// The first so many of them are in packs.
pub(super) const PACKS: usize = 4;

fn derive(key: &[u8], info: &str) -> [u8; 32] {
    let (extracted, mut derived) =
        (hkdf::Salt::new(hkdf::HKDF_SHA256, b"quoin backup 1").extract(key), [0; 32]);
    extracted.expand(&[info.as_bytes()], hkdf::HKDF_SHA256).unwrap().fill(&mut derived).unwrap();
    derived
}

fn header(kind: u8) -> Vec<u8> {
    [&b"QUOINBAK"[..], &[kind, 0, 1, 0]].concat()
}

/// Encrypts the piece that begins at this offset of an object.
fn seal(key: &[u8], kind: u8, name: &str, offset: usize, piece: &mut Vec<u8>) {
    let cipher = aead::UnboundKey::new(&aead::AES_256_GCM, &derive(key, &format!("object {name}"))).unwrap();
    let nonce = aead::Nonce::try_assume_unique_for_key(&(offset as u128).to_le_bytes()[..12]).unwrap();
    let covered = if kind == 3 || kind == 4 { 10 } else { 12 };
    aead::LessSafeKey::new(cipher)
        .seal_in_place_append_tag(nonce, aead::Aad::from(&header(kind)[..covered]), piece)
        .unwrap();
}

struct Writer<E> {
    bucket: MemoryBucket,
    edit: E,
    contents: usize,
    usage: Vec<u8>,
}

impl<E: FnMut(usize, &mut Vec<u8>)> Writer<E> {
    /// Writes an object of one piece. Returns the piece's length, and the hash of its content.
    fn object(&mut self, key: &[u8], kind: u8, name: String, content: &[u8]) -> (u32, Vec<u8>) {
        let mut content = content.to_vec();
        (self.edit)(self.contents, &mut content);
        let mut piece = match zstd::bulk::compress(&content, 1).unwrap() {
            frame if frame.len() < content.len() => [&[1], &frame[..]].concat(),
            _ => [&[0], &content[..]].concat(),
        };
        (self.edit)(CONTENTS + self.contents, &mut piece);
        self.contents += 1;
        seal(key, kind, &name, 12, &mut piece);
        self.bucket.objects.insert(name, [&header(kind)[..], &piece].concat().into());
        let hash = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &derive(&KEY, "hash")), &content);
        (piece.len() as u32, hash.as_ref()[..16].to_vec())
    }

    /// Writes a pack of one piece, and returns its entry.
    fn pack(&mut self, kind: u8, level: u8, extent: u32, content: &[u8]) -> Vec<u8> {
        let (number, folder) = (self.contents as u32, if kind == 3 { "data" } else { "index" });
        let name = format!("{folder}/{SERIES}/{JOB}-{number:08x}");
        let (length, hash) = self.object(&KEY, kind, name.clone(), content);
        // One row, which is not compressed.
        let mut list = [&[0, level][..], &extent.to_le_bytes(), &length.to_le_bytes()].concat();
        (self.edit)(2 * CONTENTS + number as usize, &mut list);
        let object = self.bucket.objects.get_mut(&name).unwrap();
        seal(&KEY, kind, &name, object.len(), &mut list);
        *object = [object, &list[..], &(list.len() as u32).to_le_bytes()].concat().into();
        let pack = [&JOB.number.to_le_bytes()[..], &JOB.random, &number.to_le_bytes()].concat();
        self.usage.extend(&pack);
        self.usage
            .extend([kind.into(), 12 + length, length, extent, extent].map(u32::to_le_bytes).as_flattened());
        [&pack[..], [12, length].map(u32::to_le_bytes).as_flattened(), &hash].concat()
    }
}

/// A repository with one backup, which is pinned and has a notice. `edit` may change each content before it is hashed, and with a number
/// from [`CONTENTS`] on, its encoded form before it is sealed. The packs' lists of contents come last.
pub(super) fn repository(edit: impl FnMut(usize, &mut Vec<u8>)) -> MemoryBucket {
    let mut writer = Writer { bucket: MemoryBucket::default(), edit, contents: 0, usage: Vec::new() };
    let mut page = vec![0; 52];
    for extent in 1..EXTENTS {
        page.extend(writer.pack(3, 0, extent as u32, &vec![extent as u8; EXTENT_BYTES]));
    }
    page.resize(256 * 52, 0);
    let mut directory = writer.pack(4, 1, 0, &page);
    directory.resize(256 * 52, 0);
    let root = writer.pack(4, 2, 0, &directory);

    let size = EXTENTS * EXTENT_BYTES;
    let data_key = hex::encode(&[&b"QKEY\x01"[..], &[8; 16], &[9; 16], b"\x01k", &[10; 72]].concat());
    let volume = format!(r#"{{"name":"db","settings":{{}},"labels":{{"a":"b"}},"data_key":"{data_key}"}}"#);
    let about = format!(
        r#"{{"name":"one","created_unix_ms":1,"policy":null,"group":null,"is_final":false,"volume":{volume}}}"#
    );
    let sizes = format!(r#""size_bytes":{size},"data_bytes":131072,"uploaded_bytes":1"#);
    let backup = format!(r#"{{"id":"{JOB}","snapshot":1,{sizes},"is_damaged":false,"about":{about}}}"#);
    let segments = r#""segment_bytes":131072,"segments":[{"snapshot":1,"point":[1,2]},null]"#;
    let json = format!(
        r#"{{"size_bytes":{size},{segments},"lineage":"","extents":2,"changed_bytes":1,"backup":{backup}}}"#
    );
    let manifest = [&(json.len() as u32).to_le_bytes()[..], json.as_bytes(), &root].concat();
    let head = format!(r#"{{"partial":null,"damaged":{{}},"damaged_below":0,"backups":[{backup}]}}"#);
    let pin = format!(r#"{{"owner":"me","created_unix_ms":1,"backup":{backup}}}"#);

    let usage = std::mem::take(&mut writer.usage);
    writer.object(&KEY, 5, format!("manifests/{SERIES}/{JOB}"), &manifest);
    writer.object(&KEY, 6, format!("usage/{SERIES}/{JOB}"), &usage);
    writer.object(&KEY, 7, format!("heads/{SERIES}/{JOB}"), head.as_bytes());
    writer.object(&KEY, 8, format!("pins/{SERIES}/{PIN}"), pin.as_bytes());
    writer.object(
        &KEY_FILE,
        2,
        format!("keys/{}-{:032x}", hex::encode(&derive(&KEY_FILE, "id")[..16]), 8),
        &KEY,
    );
    let notice = format!(r#"{{"series":"{SERIES}","volume":"db","created_unix_ms":1}}"#);
    writer.object(&KEY, 9, format!("promotions/{SERIES}/{PIN}"), notice.as_bytes());
    writer
        .bucket
        .objects
        .insert("format".to_owned(), [&header(1)[..], &derive(&KEY, "id")[..16]].concat().into());
    assert_eq!(writer.contents, CONTENTS);
    writer.bucket
}
