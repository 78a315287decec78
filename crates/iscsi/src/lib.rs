//! The target's side of iSCSI (RFC 7143).
