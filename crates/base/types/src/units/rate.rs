//! Rates: `200MiB/s`, `1Gbit/s`, or a size that is meant per second.

use super::size::Size;
use std::str::FromStr;

/// Bytes per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rate(pub u64);

/// The text is not a rate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RateError {
    /// It has no known form.
    #[error("a rate is a size per second: 200MiB/s, 1Gbit/s")]
    Unknown,
    /// Its unit is used for both bits and bytes.
    #[error("this may mean bits or bytes: write for example 200MB/s or 200Mbit/s")]
    Ambiguous,
}

impl FromStr for Rate {
    type Err = RateError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let per_second = match text.split_once('/') {
            Some((amount, time)) if ["s", "sec", "second"].contains(&time.trim()) => Some(amount.trim_end()),
            Some(_) => return Err(RateError::Unknown),
            None => text.strip_suffix("ps").filter(|amount| amount.ends_with(['b', 'B'])),
        };
        let amount = per_second.unwrap_or(text);
        let bytes = |size: &str| size.parse().map(|Size(bytes)| bytes).map_err(|_| RateError::Unknown);
        if let Some(bits) = amount.to_ascii_lowercase().trim_end_matches('s').strip_suffix("it")
            && bits.ends_with('b')
        {
            return Ok(Self(bytes(bits)?.div_ceil(8)));
        }
        // In a size, `Mb` can only mean bytes. In a rate it is the symbol for bits, but often written for bytes too.
        match (bytes(amount)?, per_second) {
            (_, Some(amount)) if amount.ends_with('b') => Err(RateError::Ambiguous),
            (bytes, _) => Ok(Self(bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_read_in_bytes_and_in_bits() {
        for (text, bytes) in [
            ("200MiB", 200 << 20),
            ("200MiB/s", 200 << 20),
            ("200 MiB / sec", 200 << 20),
            ("200M/s", 200 << 20),
            ("200MBps", 200_000_000),
            ("200mb", 200_000_000),
            ("1Gbit/s", 125_000_000),
            ("800 Mbits/s", 100_000_000),
            ("8Mibit", 1 << 20),
            ("0", 0),
        ] {
            assert_eq!(text.parse(), Ok(Rate(bytes)), "{text}");
        }
    }

    #[test]
    fn neither_the_time_nor_bits_are_guessed() {
        for text in ["", "/s", "200MiB/h", "200MiB/s/s", "fast", "-1MiB/s", "200ps"] {
            assert_eq!(text.parse::<Rate>(), Err(RateError::Unknown), "{text}");
        }
        for text in ["200Mb/s", "200mb/s", "1Gbps"] {
            assert_eq!(text.parse::<Rate>(), Err(RateError::Ambiguous), "{text}");
        }
    }
}
