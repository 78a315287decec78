//! Recognizes files that contain a disk in another form than raw. A volume with their bytes would be useless.

use std::fmt;

/// A form that must be unpacked first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// A hypervisor's image, with QEMU's name for its format.
    Image(&'static str),
    /// An archive or a compressed file, with the name of the program that makes it.
    Packed(&'static str),
}

/// Where each format has its signature.
const SIGNATURES: [(usize, &[u8], Format); 14] = [
    (0, b"QFI\xfb", Format::Image("qcow2")),
    (0, b"QED\0", Format::Image("qed")),
    (0, b"KDMV", Format::Image("vmdk")),
    (0, b"COWD", Format::Image("vmdk")),
    (0, b"# Disk DescriptorFile", Format::Image("vmdk")),
    (64, b"\x7f\x10\xda\xbe", Format::Image("vdi")),
    (0, b"vhdxfile", Format::Image("vhdx")),
    (0, b"conectix", Format::Image("vpc")),
    (0, b"\x1f\x8b\x08\x00", Format::Packed("gzip")),
    (0, b"\x1f\x8b\x08\x08", Format::Packed("gzip")),
    (0, b"\xfd7zXZ\0", Format::Packed("xz")),
    (0, b"\x28\xb5\x2f\xfd", Format::Packed("zstd")),
    (0, b"PK\x03\x04", Format::Packed("zip")),
    (257, b"ustar", Format::Packed("tar")),
];

impl Format {
    /// The format of a file that begins with these bytes.
    pub(crate) fn of(beginning: &[u8]) -> Option<Self> {
        let is_at =
            |at: usize, signature: &[u8]| beginning.get(at..).is_some_and(|rest| rest.starts_with(signature));
        SIGNATURES.into_iter().find(|(at, signature, _)| is_at(*at, signature)).map(|(.., format)| format)
    }
}

impl fmt::Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Image(name) => write!(formatter, "an image in the format {name}"),
            Self::Packed(name) => write!(formatter, "packed with {name}"),
        }
    }
}
