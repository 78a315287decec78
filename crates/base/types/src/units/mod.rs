//! Sizes, rates and durations as people write and read them.

pub mod duration;
pub mod rate;
pub mod size;

/// A whole number as TOML writes it, so that flags and variables take the same: `1024`, `1_024`, `0x400`.
pub fn whole_number(text: &str) -> Result<u64, std::num::ParseIntError> {
    let digits = text.trim().replace('_', "");
    let prefixed = [("0x", 16), ("0o", 8), ("0b", 2)].into_iter().find_map(|(prefix, radix)| {
        Some((digits.strip_prefix(prefix).filter(|rest| !rest.is_empty())?, radix))
    });
    let (digits, radix) = prefixed.unwrap_or((&digits, 10));
    u64::from_str_radix(digits, radix)
}

/// A number written with an optional fraction, as an exact ratio: `1.5` is 15 / 10. `None` for anything else.
fn decimal(text: &str) -> Option<(u128, u128)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !is_digits(whole) || !is_digits(fraction) || text.ends_with('.') || text.len() > 24
    {
        return None;
    }
    let scale = 10_u128.pow(u32::try_from(fraction.len()).ok()?);
    let numerator = format!("{whole}{fraction}").parse().ok()?;
    Some((numerator, scale))
}

/// `text` times `unit`, if that is a whole number that fits.
fn scaled(text: &str, unit: u64) -> Option<u64> {
    let (numerator, scale) = decimal(text)?;
    let product = numerator.checked_mul(u128::from(unit))?;
    if product % scale != 0 {
        return None;
    }
    u64::try_from(product / scale).ok()
}

/// `text` times `unit`, rounded up, if that fits.
fn scaled_up(text: &str, unit: u64) -> Option<u64> {
    let (numerator, scale) = decimal(text)?;
    u64::try_from(numerator.checked_mul(u128::from(unit))?.div_ceil(scale)).ok()
}

/// Splits `12 GiB` into `12` and `GiB`.
fn split_unit(text: &str) -> (&str, &str) {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    (&text[..end], text[end..].trim_start())
}
