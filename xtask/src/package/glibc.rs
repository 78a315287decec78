//! Which version of the C library a program needs.

use crate::workspace;
use std::path::Path;
use std::process::Command;

/// The oldest version with which a release works: that of Debian 10, Ubuntu 20.04 and RHEL 8.
pub(super) const PROMISED: &str = "2.28";
/// Packed relocations have a name instead of a number, and this version introduced them.
const PACKED_RELOCATIONS: (&str, &str) = ("ABI_DT_RELR", "2.36");

/// The oldest version with which this program starts.
pub(super) fn needed_by(program: &Path) -> Result<String, String> {
    let headers = workspace::output(Command::new("objdump").arg("--private-headers").arg(program))?;
    let version = newest(&headers).ok_or_else(|| format!("{} does not use glibc", program.display()))?;
    Ok(version.to_owned())
}

/// Refuses a program that would not start with the `promised` version.
pub(super) fn check(program: &Path, promised: &str) -> Result<(), String> {
    let needed = needed_by(program)?;
    if numbers(&needed) <= numbers(promised) {
        return Ok(());
    }
    Err(format!(
        "{} needs glibc {needed}, but the packages promise {promised}\n  \
         unset CC, CFLAGS and RUSTFLAGS if they name a compiler, a linker or libraries of this system",
        program.display()
    ))
}

/// The newest version among a program's references.
fn newest(headers: &str) -> Option<&str> {
    let versions = headers.split_whitespace().filter_map(|word| word.strip_prefix("GLIBC_"));
    let versions =
        versions.map(|name| if name == PACKED_RELOCATIONS.0 { PACKED_RELOCATIONS.1 } else { name });
    versions.max_by_key(|version| numbers(version))
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map_while(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        let headers = "  required from libgcc_s.so.1:\n    0x0b792650 0x00 09 GCC_4.2.0\n  required from libc.so.6:\n    \
                       0x0d696919 0x00 08 GLIBC_2.9\n    0x06969188 0x00 07 GLIBC_2.28\n    0x09691974 0x00 03 GLIBC_2.3.4\n";
        assert_eq!(newest(headers), Some("2.28"));
        assert_eq!(newest(&format!("{headers}    0x00fd0e42 0x00 10 GLIBC_ABI_DT_RELR\n")), Some("2.36"));
        assert_eq!(newest("  NEEDED libc.musl-x86_64.so.1\n"), None);
    }

    #[test]
    fn a_program_that_needs_more_than_is_promised_is_refused() {
        let program = std::env::current_exe().unwrap();
        let needed = needed_by(&program).unwrap();
        assert_eq!(check(&program, &needed), Ok(()));
        let refusal = check(&program, "2.9").unwrap_err();
        assert!(
            refusal.contains(&format!("needs glibc {needed}, but the packages promise 2.9")),
            "{refusal}"
        );
    }
}
