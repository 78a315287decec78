//! Sizes as Kubernetes writes them, and as people do.

const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
const DECIMAL: [&str; 6] = ["k", "M", "G", "T", "P", "E"];

fn units() -> impl Iterator<Item = (&'static str, u64)> {
    let of = |names: [&'static str; 6], base: u64| {
        names.into_iter().zip((1..=6).map(move |power| base.pow(power)))
    };
    of(BINARY, 1024).chain(of(DECIMAL, 1000))
}

/// Reads a quantity as the API server writes it: a whole number, and perhaps a suffix or an exponent.
pub(crate) fn bytes(quantity: &str) -> Option<u64> {
    let (number, suffix) =
        quantity.split_at(quantity.find(|c: char| !c.is_ascii_digit()).unwrap_or(quantity.len()));
    let number: u64 = number.parse().ok()?;
    let unit = match suffix {
        "" => 1,
        "m" => return Some(number.div_ceil(1000)),
        _ => (units().find(|(name, _)| *name == suffix).map(|(_, unit)| unit))
            .or_else(|| Some(10_u64.saturating_pow(suffix.strip_prefix(['e', 'E'])?.parse().ok()?)))?,
    };
    Some(number.saturating_mul(unit))
}

/// Reads a size from an annotation: `500Gi`, but also `1.5 TiB` or `500gb`. As everywhere in Kubernetes, `G` is 1000³.
pub(crate) fn written_bytes(text: &str) -> Option<u64> {
    let (number, suffix) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let suffix = suffix.trim();
    let unit = match suffix.strip_suffix(['B', 'b']).unwrap_or(suffix) {
        "" => 1,
        suffix => units().find(|(name, _)| name.eq_ignore_ascii_case(suffix))?.1,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(unit.into())? / scale).try_into().ok()
}

/// The shortest quantity of exactly this many bytes.
pub(crate) fn of(bytes: u64) -> String {
    let exact = units().filter(|(_, unit)| bytes > 0 && bytes.is_multiple_of(*unit));
    let (suffix, unit) = exact.max_by_key(|(_, unit)| *unit).unwrap_or(("", 1));
    format!("{}{suffix}", bytes / unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read() {
        let read = ["10Ti", "1536Mi", "5G", "12e6", "4096", "1181116006400m", "99E", "1x"].map(bytes);
        let expected = [10 << 40, 3 << 29, 5_000_000_000, 12_000_000, 4096, 1_181_116_007, u64::MAX];
        assert_eq!((&read[..7], read[7]), (&expected.map(Some)[..], None));
    }

    #[test]
    fn what_people_write_becomes_a_quantity() {
        for (text, quantity) in [
            ("500Gi", "500Gi"),
            ("500 gib", "500Gi"),
            ("1.5Ti", "1536Gi"),
            ("500GB", "500G"),
            ("4097", "4097"),
        ] {
            assert_eq!(written_bytes(text).map(of).as_deref(), Some(quantity));
            assert_eq!(bytes(quantity), written_bytes(text));
        }
        for text in ["", "Gi", ".Gi", "1,5Ti", "1.2.3Gi", "-1Gi", "5 gigs", "99Ei", "20%"] {
            assert_eq!(written_bytes(text), None, "{text}");
        }
    }
}
