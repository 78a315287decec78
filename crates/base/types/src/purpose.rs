//! What an attachment is for.

/// What an attachment is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// To serve clients.
    Clients,
    /// To repair a volume that nobody uses. A steward has neither clients nor leases and yields to any other attachment
    /// (rule C4).
    Steward,
}

impl Purpose {
    /// Whether it is only for repairs.
    pub const fn is_steward(self) -> bool {
        matches!(self, Self::Steward)
    }
}
