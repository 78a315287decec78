//! Volume sizes as users give them.

use crate::failure::Failure;
use crate::units::size::Size;
use quoin_types::BLOCK_BYTES;

/// The requested size, rounded up to whole blocks.
pub(crate) fn whole_blocks(requested: Size) -> Result<Size, Failure> {
    let size = requested.0.checked_next_multiple_of(BLOCK_BYTES).filter(|size| *size > 0);
    size.map(Size).ok_or_else(|| {
        Failure::bad_usage(format!(
            "option `size` = {} bytes: this is not a valid size for a volume",
            requested.0
        ))
        .hint("write for example 10GiB")
    })
}

/// The size of a volume for a message, also in bytes if it differs from the request.
pub(crate) fn size_text(requested: Size, size: Size) -> String {
    if requested == size {
        return size.to_string();
    }
    format!("{size} ({} bytes: {} rounded up to whole blocks of 4 KiB)", size.0, requested.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_up_to_whole_blocks_and_that_is_shown() {
        for (requested, size) in
            [(4096, 4096), (1, 4096), (7_000_000_000, 7_000_002_560), (300_000_256, 300_003_328)]
        {
            assert_eq!(whole_blocks(Size(requested)), Ok(Size(size)));
        }
        assert!(whole_blocks(Size(0)).is_err() && whole_blocks(Size(u64::MAX)).is_err());
        assert_eq!(size_text(Size(4096), Size(4096)), "4 KiB");
        let text = size_text(Size(7_000_000_000), Size(7_000_002_560));
        assert_eq!(text, "6.5 GiB (7000002560 bytes: 7000000000 rounded up to whole blocks of 4 KiB)");
    }
}
