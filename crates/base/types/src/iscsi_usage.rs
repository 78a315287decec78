//! Who uses a volume's iSCSI target. Gateways report it, and cluster managers use it to decide who gets the volume.

/// Who uses a target.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct IscsiUsage {
    /// Its sessions, and the initiators that are expected.
    pub clients: u32,
    /// The initiator that all of the volume's clients belong to, if there is one.
    pub sole_initiator: Option<String>,
    /// How many sessions it has ever had. It tells other gateways whether redirected initiators arrive.
    pub logins: u64,
    /// Some of the initiators whose machines no longer answer on any session.
    pub silent: Vec<String>,
    /// Whether that goes for all of the volume's clients.
    pub is_cut_off: bool,
}

impl IscsiUsage {
    /// The usage of a volume that also has this many clients of other protocols.
    pub fn beside(self, other_clients: u32) -> Self {
        if other_clients == 0 { self } else { Self { sole_initiator: None, is_cut_off: false, ..self } }
    }
}
