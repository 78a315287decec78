//! What differs between processors: the size of pages, and the instructions for AES.

/// The size of the kernel's pages: 4 KiB, and on arm64 also 16 or 64 KiB.
pub fn page_bytes() -> u64 {
    // SAFETY: the call takes only a number.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as u64 }
}

/// Turns huge pages off for this process where they have 32 or 512 MiB. The allocator asks for them as if they had 2 MiB,
/// and a single byte in use would then hold a whole one.
pub fn avoid_oversized_huge_pages() {
    if page_bytes() > 4096 {
        // If the kernel refuses, that only costs memory.
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }
}

/// Whether it has instructions for AES. Without them, as on a Raspberry Pi 4, ChaCha20 is several times as fast.
pub fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}
