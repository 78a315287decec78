//! The option that all benchmarks share.

/// Which lines of a benchmark to measure.
#[derive(clap::Args)]
pub struct Selection {
    /// Measure only the lines whose names contain one of these words
    #[arg(long, value_name = "WORDS", value_delimiter = ',')]
    only: Vec<String>,
    /// `cargo bench` passes this.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

impl Selection {
    /// Whether to measure the line with this name.
    pub fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|word| name.contains(word.as_str()))
    }

    /// The error for a selection that matches nothing.
    pub fn no_match(&self) -> String {
        format!("--only {}: no line has such a name", self.only.join(","))
    }
}
