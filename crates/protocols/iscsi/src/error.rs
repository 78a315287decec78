//! Why a connection cannot continue. Everything else that an initiator gets wrong has an answer in the protocol.

/// The initiator broke the protocol in a way that ends the connection. Send what is queued, then close it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProtocolError {
    /// The first PDU is not a login request (4.2.4).
    #[error("it did not begin with an iSCSI login")]
    NoLogin,
    /// The start of the next PDU is unknown (7.8).
    #[error("a header does not match its digest")]
    HeaderDigest,
    /// A data segment exceeds the target's `MaxRecvDataSegmentLength`.
    #[error("a PDU has {0} bytes of data, which is more than allowed")]
    SegmentTooLong(usize),
    /// A Data-Out goes beyond the end of its burst.
    #[error("it sent more data than was asked for")]
    TooMuchData,
    /// A header has illegal or inconsistent fields (7.7).
    #[error("a PDU is malformed: {0}")]
    Format(&'static str),
}
