//! When a write is acknowledged.

use std::fmt;
use std::str::FromStr;

/// What a write without FUA waits for before it is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Durability {
    /// Until a majority has accepted it. It then survives crashes of processes. `FLUSH` and FUA wait until it is
    /// durable on a majority.
    #[default]
    Flush,
    /// Until it is durable on a majority, as if every write had FUA.
    WriteThrough,
}

/// The text is not the name of a durability.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the durability must be `flush` or `write-through`")]
pub struct DurabilityError;

impl Durability {
    /// The name used on the command line, in JSON and in messages.
    pub const fn name(self) -> &'static str {
        match self {
            Durability::Flush => "flush",
            Durability::WriteThrough => "write-through",
        }
    }
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Durability {
    type Err = DurabilityError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "flush" => Ok(Durability::Flush),
            "write-through" => Ok(Durability::WriteThrough),
            _ => Err(DurabilityError),
        }
    }
}
