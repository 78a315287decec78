//! The names of a client's connections.

use bytes::{Buf, BufMut};

/// The name of a connection, which tells a server which older connections it replaces. Not in proto.md: Quoin's own
/// (`NBD_OPT` 0x51550001).
///
/// A client that believes a connection broken connects again, and sends again what was unanswered there. A server that
/// still has unread requests from the old connection would carry them out later, and undo newer writes. So it ends the
/// replaced connections before it takes requests from the new one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ConnectionName {
    /// The machine that has the device, since it was started. Together with a volume, it identifies a device.
    pub client: [u8; 16],
    /// The process that serves the device. A new process replaces all connections of the previous one.
    pub process: u64,
    /// The connection's number within the process.
    pub number: u32,
}

impl ConnectionName {
    /// The length of a name in bytes.
    pub(crate) const BYTES: usize = 28;

    pub(crate) fn put(&self, out: &mut impl BufMut) {
        out.put_slice(&self.client);
        out.put_u64(self.process);
        out.put_u32(self.number);
    }

    /// Reads the option's data. The error is a message for the client.
    pub(crate) fn read(mut data: &[u8]) -> Result<Self, &'static str> {
        if data.len() != Self::BYTES {
            return Err("a connection's name has 28 bytes");
        }
        let mut client = [0; 16];
        data.copy_to_slice(&mut client);
        Ok(Self { client, process: data.get_u64(), number: data.get_u32() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: ConnectionName = ConnectionName { client: *b"0123456789abcdef", process: 7, number: 2 };

    #[test]
    fn names_survive_encoding() {
        let mut bytes = Vec::new();
        NAME.put(&mut bytes);
        assert_eq!(ConnectionName::read(&bytes), Ok(NAME));
        assert!(ConnectionName::read(&bytes[1..]).is_err());
        bytes.push(0);
        assert!(ConnectionName::read(&bytes).is_err());
    }
}
