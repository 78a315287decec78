//! Join tokens: one line of text with a secret, the cluster's CAs, and the managers' addresses.

use crate::Trust;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use quoin_api::v1;
use zeroize::Zeroizing;

const SECRET_BYTES: usize = 32;
/// Far more than a token with several CAs has.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// Why a text is not a token. No message repeats the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenError {
    /// It does not begin like one.
    #[error("it is not a join token, which begins with `{}`", Token::PREFIX)]
    Other,
    /// Its checksum does not match.
    #[error("the token is mistyped or incomplete")]
    Damaged,
    /// It is not clear which one is meant.
    #[error("it has several different tokens")]
    Several,
}

/// A join token.
#[derive(Clone, PartialEq, Debug)]
pub struct Token(pub v1::TokenContent);

impl Token {
    /// How every token begins.
    pub const PREFIX: &str = "quoin1-";

    /// A token with a new secret, and nothing else yet.
    pub fn generate() -> Result<Self, crate::Error> {
        let mut secret = vec![0; SECRET_BYTES];
        aws_lc_rs::rand::fill(&mut secret).map_err(crate::Error::invalid("no random bytes"))?;
        Ok(Self(v1::TokenContent { secret, ..Default::default() }))
    }

    /// What the managers keep instead of the secret.
    pub fn hash(&self) -> Vec<u8> {
        digest(&SHA256, &self.0.secret).as_ref().to_vec()
    }

    /// Whom a newcomer may trust with the secret.
    pub fn trust(&self) -> Result<Trust, TokenError> {
        Trust::of(self.0.authorities.iter().cloned()).map_err(|_| TokenError::Damaged)
    }

    /// The text, without a line break.
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new(self.0.encode_to_vec());
        let checksum = crc32fast::hash(&bytes);
        bytes.extend(checksum.to_le_bytes());
        Zeroizing::new(format!("{}{}", Self::PREFIX, URL_SAFE_NO_PAD.encode(&bytes)))
    }

    /// Finds the token in what was saved or pasted. Editors and mail may have broken it into lines, and it may
    /// stand in quotes, in a command, or in the whole output of the command that made it.
    pub fn parse(text: &[u8]) -> Result<Self, TokenError> {
        let (joined, ends) = join_words(text);
        let prefix = Self::PREFIX.as_bytes();
        let starts = joined.windows(prefix.len()).enumerate().filter(|(_, window)| *window == prefix);
        let mut found = Err(TokenError::Other);
        for start in starts.map(|(index, _)| index + prefix.len()) {
            // Only the checksum tells a further line of the token from the next word.
            let later = &ends[ends.partition_point(|end| *end <= start)..];
            let mut later = later.iter().take_while(|end| **end - start <= TEXT_BYTES_MAX);
            found = match (found, later.find_map(|end| Self::decode(&joined[start..*end]).ok())) {
                (Ok(first), Some(next)) if first != next => return Err(TokenError::Several),
                (Ok(token), _) | (_, Some(token)) => Ok(token),
                (Err(_), None) => Err(TokenError::Damaged),
            };
        }
        found
    }

    fn decode(encoded: &[u8]) -> Result<Self, TokenError> {
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(encoded).map_err(|_| TokenError::Damaged)?);
        let (body, checksum) = bytes.split_last_chunk::<4>().ok_or(TokenError::Damaged)?;
        if crc32fast::hash(body).to_le_bytes() != *checksum {
            return Err(TokenError::Damaged);
        }
        let content =
            v1::TokenContent::decode(body).ok().filter(|content| content.secret.len() == SECRET_BYTES);
        content.map(Self).ok_or(TokenError::Damaged)
    }
}

/// The characters of a text that a token may have, and where each run of them ends.
fn join_words(text: &[u8]) -> (Zeroizing<Vec<u8>>, Vec<usize>) {
    let mut joined = Zeroizing::new(Vec::with_capacity(text.len()));
    let mut ends = Vec::new();
    let words = text.split(|byte| !byte.is_ascii_alphanumeric() && !b"-_".contains(byte));
    for word in words.filter(|word| !word.is_empty()) {
        joined.extend_from_slice(word);
        ends.push(joined.len());
    }
    (joined, ends)
}
