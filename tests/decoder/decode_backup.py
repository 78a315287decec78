"""decode_backup.py DIRECTORY KEY_FILE VOLUME@BACKUP IMAGE [VOLUME_KEY_FILE]: writes a backup to a raw image.

It follows docs/internals/backup-format.md and not Quoin's code, so the tests that run it check that page. It also
verifies what a restore does not need: the packs' lists of contents, the usage, and the counts. It needs the packages
`cryptography` and `zstandard`. A repository in a bucket must be copied to a directory first. Without its key, an
encrypted volume comes out as ciphertext.
"""

import contextlib
import hmac
import json
import re
import struct
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

import zstandard
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.keywrap import aes_key_unwrap

BLOCK_BYTES = 4096
EXTENT_BYTES = 65536
HEADER_BYTES = 12
KINDS = {"format": 1, "keys": 2, "data": 3, "index": 4, "manifests": 5, "usage": 6, "heads": 7}
JOB = re.compile(r"[0-9a-f]{16}-[0-9a-f]{32}")
ENTRY = struct.Struct("<28sII16s")
USAGE_ROW = struct.Struct("<28sIIIII")
CONTENTS_ROW = struct.Struct("<BII")
EXTENT, PAGE, DIRECTORY = range(3)


def require(condition: bool, what: str) -> None:
    if not condition:
        sys.exit(f"error: expected {what}")


def derive(key: bytes, info: str) -> bytes:
    return HKDF(SHA256(), 32, b"quoin backup 1", info.encode()).derive(key)


def header(name: str) -> bytes:
    return b"QUOINBAK" + struct.pack("<HH", KINDS[name.split("/")[0]], 1)


def read_key(file: Path) -> bytes:
    return bytes.fromhex(file.read_text(encoding="utf-8-sig"))


def unwrap(wrapped: bytes, key: bytes) -> bytes:
    """A volume's data key, as docs/internals/encryption.md describes it."""
    require(wrapped[:5] == b"QKEY\x01", "a wrapped key of scheme 1")
    require(wrapped[21:37] == hmac.digest(key, b"quoin key id", "sha256")[:16], "the volume's key")
    data_key = aes_key_unwrap(key, wrapped[38 + wrapped[37] :])
    require(wrapped[5:21] == hmac.digest(data_key, b"quoin data key id", "sha256")[:16], "the data key's id")
    return data_key


def decrypt(data_key: bytes, offset: int, stored: bytes) -> Iterator[bytes]:
    for at in range(0, len(stored), BLOCK_BYTES):
        block, tweak = stored[at : at + BLOCK_BYTES], ((offset + at) // BLOCK_BYTES).to_bytes(16, "little")
        yield Cipher(algorithms.AES(data_key), modes.XTS(tweak)).decryptor().update(block) if any(block) else block


@dataclass(frozen=True)
class Piece:
    """An extent, a page or a directory, and its entry."""

    level: int
    number: int
    pack: bytes
    offset: int
    length: int
    hash: bytes

    def folder(self) -> str:
        return "data" if self.level == EXTENT else "index"

    def name(self, series: str) -> str:
        job, random, number = struct.unpack("<Q16sI", self.pack)
        return f"{self.folder()}/{series}/{job:016x}-{random.hex()}-{number:08x}"


class Repository:
    def __init__(self, root: Path, key_file: Path) -> None:
        self.root = root
        self.key = read_key(key_file)
        for wrapped in sorted(root.glob(f"keys/{derive(self.key, 'id')[:16].hex()}-{'?' * 32}")):
            with contextlib.suppress(InvalidTag):
                self.key = self.whole(f"keys/{wrapped.name}")
                break
        else:
            sys.exit("error: expected an intact key that belongs to the key file")
        require((root / "format").read_bytes() == header("format") + derive(self.key, "id")[:16], "format 1")
        self.lists: dict[str, dict[int, tuple[int, int, int]]] = {}

    def read(self, name: str, offset: int, length: int) -> bytes:
        with (self.root / name).open("rb") as file:
            require(file.read(HEADER_BYTES) == header(name), f"the right header in {name}")
            file.seek(offset)
            return file.read(length)

    def content(self, name: str, offset: int, length: int) -> bytes:
        cipher = AESGCM(derive(self.key, f"object {name}"))
        associated = header(name)[:10] if name.startswith(("data/", "index/")) else header(name)
        plain = cipher.decrypt(offset.to_bytes(12, "little"), self.read(name, offset, length), associated)
        require(plain[0] in (0, 1), f"a known encoding in {name}")
        return zstandard.decompress(plain[1:]) if plain[0] == 1 else plain[1:]

    def whole(self, name: str) -> bytes:
        return self.content(name, HEADER_BYTES, (self.root / name).stat().st_size - HEADER_BYTES)

    def contents_of(self, pack: str) -> dict[int, tuple[int, int, int]]:
        """The level, number and length of each piece of a pack, by its offset."""
        if pack not in self.lists:
            end = (self.root / pack).stat().st_size - 4
            length = int.from_bytes(self.read(pack, end, 4), "little")
            rows, offset = {}, HEADER_BYTES
            for row in CONTENTS_ROW.iter_unpack(self.content(pack, end - length, length)):
                rows[offset] = row
                offset += row[2]
            require(offset == end - length, f"no gaps in {pack}")
            self.lists[pack] = rows
        return self.lists[pack]

    def walk(self, series: str, level: int, first: int, entries: bytes) -> Iterator[tuple[Piece, bytes]]:
        """The pieces that these entries name and all below them, each with its content."""
        for number, (pack, offset, length, hashed) in enumerate(ENTRY.iter_unpack(entries), first):
            if length == 0:
                continue
            piece = Piece(level, number, pack, offset, length, hashed)
            name = piece.name(series)
            content = self.content(name, offset, length)
            require(hmac.digest(derive(self.key, "hash"), content, "sha256")[:16] == hashed, f"the hash in {name}")
            require(len(content) == (EXTENT_BYTES if level == EXTENT else 256 * ENTRY.size), f"the size in {name}")
            require(self.contents_of(name)[offset] == (level, number, length), f"the piece in the list of {name}")
            yield piece, content
            if level != EXTENT:
                yield from self.walk(series, level - 1, 256 * number, content)

    def find(self, volume: str, name: str) -> tuple[str, dict[str, Any]]:
        found = []
        for series in sorted((self.root / "heads").iterdir()):
            highest = max(head.name for head in series.iterdir() if JOB.fullmatch(head.name))
            for backup in json.loads(self.whole(f"heads/{series.name}/{highest}"))["backups"]:
                if (backup["about"]["volume"]["name"], backup["about"]["name"]) == (volume, name):
                    found.append((series.name, backup))
        require(len(found) == 1, f"exactly one backup {volume}@{name}")
        return found[0]


def check_usage(usage: bytes, pieces: list[Piece]) -> None:
    by_pack: dict[bytes, list[Piece]] = {}
    for piece in pieces:
        by_pack.setdefault(piece.pack, []).append(piece)
    rows = list(USAGE_ROW.iter_unpack(usage))
    in_order = sorted(by_pack, key=lambda pack: struct.unpack("<Q16sI", pack))
    require([row[0] for row in rows] == in_order, "a row for each pack, in order")
    for pack, kind, end, live_bytes, first, last in rows:
        require(live_bytes == sum(piece.length for piece in by_pack[pack]), "the right live bytes")
        for piece in by_pack[pack]:
            require(kind == KINDS[piece.folder()] and piece.offset + piece.length <= end, "a row that fits its pack")
            require(first <= piece.number * 256**piece.level <= last, "a row that covers its pieces")


def export(
    repository: Repository, series: str, backup: dict[str, Any], data_key: bytes | None, image: BinaryIO
) -> None:
    content = repository.whole(f"manifests/{series}/{backup['id']}")
    end = 4 + int.from_bytes(content[:4], "little")
    manifest, entries = json.loads(content[4:end]), content[end:]
    size = manifest["size_bytes"]
    require(manifest["backup"]["id"] == backup["id"] and size == backup["size_bytes"], "the backup's own manifest")
    require(len(entries) == ENTRY.size * -(-size // 2**32), "an entry for each directory")
    require(len(manifest["segments"]) == -(-size // manifest["segment_bytes"]), "a state for each segment")
    pieces = []
    for piece, data in repository.walk(series, DIRECTORY, 0, entries):
        pieces.append(piece)
        if piece.level == EXTENT:
            image.seek(piece.number * EXTENT_BYTES)
            image.writelines(decrypt(data_key, image.tell(), data) if data_key else [data])
    image.truncate(size)
    require(sum(piece.level == EXTENT for piece in pieces) == manifest["extents"], "the right number of extents")
    check_usage(repository.whole(f"usage/{series}/{backup['id']}"), pieces)


def main(directory: str, key_file: str, name: str, image: str, volume_key_file: str | None = None) -> None:
    repository = Repository(Path(directory), Path(key_file))
    volume, _, backup_name = name.partition("@")
    series, backup = repository.find(volume, backup_name)
    wrapped = backup["about"]["volume"]["data_key"]
    data_key = unwrap(bytes.fromhex(wrapped), read_key(Path(volume_key_file))) if wrapped and volume_key_file else None
    with open(image, "xb") as file:
        export(repository, series, backup, data_key, file)


if __name__ == "__main__":
    if len(sys.argv) not in (5, 6):
        sys.exit(__doc__)
    main(*sys.argv[1:])
