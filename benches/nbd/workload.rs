//! The suite: the workloads and their targets.

/// The durability mode of a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    Flush,
    WriteThrough,
}

impl Mode {
    pub(crate) fn volume(self) -> &'static str {
        match self {
            Self::Flush => "vol1",
            Self::WriteThrough => "through",
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Flush => "flush",
            Self::WriteThrough => "write-through",
        }
    }
}

/// The least ratio that a line must reach in a mode.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Target {
    pub(crate) mode: Mode,
    pub(crate) ratio: f64,
}

/// A line of the suite.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    /// Its name in the manual.
    pub(crate) title: &'static str,
    /// The value of fio's option `rw`.
    pub(crate) pattern: &'static str,
    pub(crate) block_bytes: u32,
    pub(crate) outstanding: u32,
    /// Whether each write is followed by a flush.
    pub(crate) fsync: bool,
    /// Whether the data is removed from the page cache before each turn, which then reads nothing twice.
    pub(crate) is_cold: bool,
    /// Whether mode `write-through` is compared with a raw file with `O_DSYNC`.
    pub(crate) raw: bool,
    pub(crate) targets: &'static [Target],
    /// The most CPU time that one I/O may take in mode `flush`, in microseconds, without fio's own.
    pub(crate) cpu_us_max: Option<f64>,
}

impl Workload {
    /// The line's full name, for `--only`.
    pub(crate) fn line(&self, mode: Mode) -> String {
        format!("{} {}", mode.name(), self.name)
    }

    pub(crate) fn target(&self, mode: Mode) -> Option<Target> {
        self.targets.iter().copied().find(|target| target.mode == mode)
    }

    /// The section of fio's report with the figures.
    pub(crate) fn section(&self) -> &'static str {
        match self.pattern {
            "randread" | "read" => "read",
            "randrw" => "mixed",
            _ => "write",
        }
    }

    pub(crate) fn named(name: &str) -> &'static Self {
        WORKLOADS.iter().find(|workload| workload.name == name).expect("a name of the suite")
    }
}

const fn flush(ratio: f64) -> Target {
    Target { mode: Mode::Flush, ratio }
}

const fn through(ratio: f64) -> Target {
    Target { mode: Mode::WriteThrough, ratio }
}

const RANDOM: Workload = Workload {
    name: "",
    title: "",
    pattern: "",
    block_bytes: 4096,
    outstanding: 1,
    fsync: false,
    is_cold: false,
    raw: false,
    targets: &[],
    cpu_us_max: None,
};
const SEQUENTIAL: Workload = Workload { block_bytes: 1 << 20, outstanding: 8, ..RANDOM };

pub(crate) const WORKLOADS: [Workload; 9] = [
    Workload {
        name: "randwrite 4k x1",
        title: "random writes of 4 KiB, one at a time",
        pattern: "randwrite",
        raw: true,
        targets: &[flush(0.30), through(0.33)],
        ..RANDOM
    },
    Workload {
        name: "randwrite 4k x32",
        title: "random writes of 4 KiB, 32 at once",
        pattern: "randwrite",
        outstanding: 32,
        raw: true,
        targets: &[flush(0.30), through(0.28)],
        cpu_us_max: Some(70.0),
        ..RANDOM
    },
    Workload {
        name: "randread 4k x1",
        title: "random reads of 4 KiB, one at a time",
        pattern: "randread",
        targets: &[flush(0.40)],
        ..RANDOM
    },
    Workload {
        name: "randread 4k x32",
        title: "random reads of 4 KiB, 32 at once",
        pattern: "randread",
        outstanding: 32,
        targets: &[flush(0.50)],
        ..RANDOM
    },
    Workload {
        name: "randrw 70/30 4k x1",
        title: "70 % reads and 30 % writes of 4 KiB, one at a time",
        pattern: "randrw",
        ..RANDOM
    },
    Workload {
        name: "randrw 70/30 4k x32",
        title: "70 % reads and 30 % writes of 4 KiB, 32 at once",
        pattern: "randrw",
        outstanding: 32,
        ..RANDOM
    },
    Workload {
        name: "write 1m x8",
        title: "writes of 1 MiB, 8 at once",
        pattern: "write",
        raw: true,
        targets: &[flush(0.17)],
        ..SEQUENTIAL
    },
    Workload {
        name: "read 1m x8",
        title: "reads of 1 MiB, 8 at once",
        pattern: "read",
        targets: &[flush(0.45)],
        ..SEQUENTIAL
    },
    Workload {
        name: "randwrite 4k fsync each",
        title: "random writes of 4 KiB, each with a flush",
        pattern: "randwrite",
        fsync: true,
        targets: &[flush(0.33)],
        ..RANDOM
    },
];

pub(crate) const COLD_READ: Workload =
    Workload { title: "cold reads of 4 KiB, one at a time", pattern: "randread", is_cold: true, ..RANDOM };
pub(crate) const COLD_READS: Workload =
    Workload { title: "cold reads of 4 KiB, 32 at once", outstanding: 32, ..COLD_READ };
pub(crate) const MANY_COLD_READS: Workload =
    Workload { title: "cold reads of 4 KiB from one copy, 256 at once", outstanding: 256, ..COLD_READ };
pub(crate) const COLD_SCAN: Workload = Workload {
    title: "a cold scan, 128 KiB at a time",
    pattern: "read",
    block_bytes: 128 << 10,
    ..COLD_READ
};
