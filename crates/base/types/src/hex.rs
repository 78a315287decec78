//! Lower-case hexadecimal, for ids and keys.

use std::fmt::Write as _;

/// The text is not a 16-byte id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("an id must be 32 hexadecimal digits (dashes are ignored)")]
pub struct HexError;

/// Encodes bytes as lower-case digits.
pub fn encode(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut text, byte| {
        write!(text, "{byte:02x}").expect("writing to a String cannot fail");
        text
    })
}

/// Decodes exactly two digits for each byte of `into`. It leaves no copy behind, so the digits may be a secret.
pub fn decode_into(digits: &[u8], into: &mut [u8]) -> Option<()> {
    if digits.len() != 2 * into.len() {
        return None;
    }
    let value = |digit: u8| char::from(digit).to_digit(16).map(|value| value as u8);
    for (byte, pair) in into.iter_mut().zip(digits.chunks(2)) {
        *byte = value(pair[0])? << 4 | value(pair[1])?;
    }
    Some(())
}

/// Decodes 32 digits; dashes (as in a UUID) are ignored.
pub fn decode_16(text: &str) -> Result<[u8; 16], HexError> {
    let (digits, mut id): (Vec<u8>, _) = (text.bytes().filter(|byte| *byte != b'-').collect(), [0; 16]);
    decode_into(&digits, &mut id).map(|()| id).ok_or(HexError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uuid_and_its_digits_are_the_same_id() {
        let id = decode_16("00112233-4455-6677-8899-aabbccddeeff").unwrap();
        assert_eq!(encode(&id), "00112233445566778899aabbccddeeff");
        assert_eq!(decode_16(&encode(&id)), Ok(id));
        assert_eq!(decode_16("0011"), Err(HexError));
        assert_eq!(decode_16("zz112233445566778899aabbccddeeff"), Err(HexError));
    }
}
