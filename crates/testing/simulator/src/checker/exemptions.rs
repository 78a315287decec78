//! Counts where a check lets something pass that it would otherwise refuse. A count that grows shows that a check has
//! stopped checking.

/// How the names of exemptions begin among the marks of a run.
pub const EXEMPTION: &str = "exempt.";

/// Counts an exemption if the condition holds, and returns the condition. Unlike a mark, it need not ever be reached.
macro_rules! exempt {
    ($name:literal, $condition:expr) => {{
        let applies: bool = $condition;
        if applies {
            quoin_types::mark::pass(concat!("exempt.", $name));
        }
        applies
    }};
}
pub(crate) use exempt;
