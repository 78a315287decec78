//! The options that follow `--` on a benchmark's command line.

use std::path::PathBuf;

/// The options of benchmarks that measure the whole system.
pub struct Options {
    /// How long one run takes.
    pub seconds: u32,
    /// How often each run is repeated.
    pub rounds: usize,
    /// Measure only lines whose names contain one of these words, or all if this is empty.
    pub only: Vec<String>,
    /// The file for a picture of the measured rates.
    pub picture: Option<PathBuf>,
    /// How long one run of sustained writes takes on what Quoin is compared with, if not as long as on Quoin.
    pub others_seconds: Option<u32>,
    /// For sustained writes, the operations a second to which each storage node's disk is limited.
    pub iops: Option<u32>,
}

impl Options {
    /// Parses the options, with these defaults.
    ///
    /// # Errors
    /// An option is unknown, or its value is missing or wrong.
    pub fn parse(seconds: u32, rounds: usize) -> Result<Self, String> {
        let mut options =
            Self { seconds, rounds, only: Vec::new(), picture: None, others_seconds: None, iops: None };
        let mut words = std::env::args().skip(1).filter(|word| word != "--bench");
        while let Some(word) = words.next() {
            let value = words.next().ok_or_else(|| format!("{word} needs a value"))?;
            let number =
                || value.parse().ok().filter(|number| *number > 0).ok_or("a number above 0 is needed");
            match word.as_str() {
                "--seconds" => options.seconds = number()?,
                "--rounds" => options.rounds = number()? as usize,
                "--only" => options.only.extend(value.split(',').map(str::to_owned)),
                "--picture" => options.picture = Some(value.into()),
                "--others-seconds" => options.others_seconds = Some(number()?),
                "--iops" => options.iops = Some(number()?),
                _ => {
                    return Err(format!(
                        "unknown option {word}; known: --seconds N, --rounds N, --only WORDS, --picture FILE, \
                         --others-seconds N, --iops N"
                    ));
                }
            }
        }
        Ok(options)
    }

    /// Whether to measure the line with this name.
    pub fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|word| name.contains(word.as_str()))
    }
}
