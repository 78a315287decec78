//! The commands of a thinly provisioned SCSI disk (SPC-4, SBC-3).
