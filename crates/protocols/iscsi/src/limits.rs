//! What the target allows at most. With the command window, these bound what an initiator can make it hold.

/// The target's `MaxRecvDataSegmentLength`. A write of this size fits into its command's PDU.
pub const SEGMENT_BYTES_MAX: u32 = 256 * 1024;
/// The largest `FirstBurstLength`: the data that a command may bring without being asked.
pub const FIRST_BURST_BYTES_MAX: u32 = 256 * 1024;
/// How many SCSI commands for immediate delivery may be in flight, besides those of the window.
pub const IMMEDIATE_TASKS_MAX: u32 = 4;
/// The largest `MaxBurstLength`.
pub(crate) const BURST_BYTES_MAX: u32 = 1024 * 1024;
/// The largest `MaxOutstandingR2T`.
pub(crate) const OPEN_R2TS_MAX: u32 = 4;
/// `MaxRecvDataSegmentLength` during a login, and for an initiator that declares none (13.12).
pub(crate) const SEGMENT_BYTES_DEFAULT: u32 = 8192;
/// All keys of a login, or of one text negotiation (6.1).
pub(crate) const TEXT_BYTES_MAX: usize = 64 * 1024;
/// The requests of one login. With CHAP, initiators need four or five.
pub(crate) const LOGIN_REQUESTS_MAX: u32 = 256;
/// The length of an iSCSI name (4.2.7.1).
pub(crate) const NAME_BYTES_MAX: usize = 223;

/// The target's `MaxRecvDataSegmentLength` in a session with this target. Discovery may be open to strangers, and needs
/// no more than a login.
pub(crate) fn segment_bytes_max(target: Option<&str>) -> usize {
    (if target.is_some() { SEGMENT_BYTES_MAX } else { SEGMENT_BYTES_DEFAULT }) as usize
}
