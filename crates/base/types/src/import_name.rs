//! The name by which gateways know a volume while it is being imported.

const INFIX: &str = "+import-";

/// The export that opens a volume during one pass of its import. No volume's own name has a `+`.
pub fn of_pass(volume: &str, pass: u64) -> String {
    format!("{volume}{INFIX}{pass}")
}

/// The volume's own name, and the pass if this is such an export.
pub fn split(export: &str) -> (&str, Option<u64>) {
    let parts = export.split_once(INFIX).and_then(|(volume, pass)| Some((volume, pass.parse().ok()?)));
    // Gateways compare names as text, so `+import-01` must not be a second name for the same pass.
    match parts.filter(|(volume, pass)| of_pass(volume, *pass) == export) {
        Some((volume, pass)) => (volume, Some(pass)),
        None => (export, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_has_exactly_one_name() {
        assert_eq!(split(&of_pass("team/db", 12)), ("team/db", Some(12)));
        for other in ["db", "db+import-", "db+import-01", "db+import-+1", "db+import-1@monday"] {
            assert_eq!(split(other), (other, None));
        }
    }
}
