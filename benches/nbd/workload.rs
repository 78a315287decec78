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

    /// Whether to show MB/s instead of I/Os per second.
    pub(crate) fn is_sequential(&self) -> bool {
        self.block_bytes > 65_536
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
        pattern: "randwrite",
        raw: true,
        targets: &[flush(0.30), through(0.33)],
        ..RANDOM
    },
    Workload {
        name: "randwrite 4k x32",
        pattern: "randwrite",
        outstanding: 32,
        raw: true,
        targets: &[flush(0.30), through(0.28)],
        cpu_us_max: Some(70.0),
        ..RANDOM
    },
    Workload { name: "randread 4k x1", pattern: "randread", targets: &[flush(0.40)], ..RANDOM },
    Workload {
        name: "randread 4k x32",
        pattern: "randread",
        outstanding: 32,
        targets: &[flush(0.50)],
        ..RANDOM
    },
    Workload { name: "randrw 70/30 4k x1", pattern: "randrw", ..RANDOM },
    Workload { name: "randrw 70/30 4k x32", pattern: "randrw", outstanding: 32, ..RANDOM },
    Workload { name: "write 1m x8", pattern: "write", raw: true, targets: &[flush(0.17)], ..SEQUENTIAL },
    Workload { name: "read 1m x8", pattern: "read", targets: &[flush(0.45)], ..SEQUENTIAL },
    Workload {
        name: "randwrite 4k fsync each",
        pattern: "randwrite",
        fsync: true,
        targets: &[flush(0.33)],
        ..RANDOM
    },
];

const COLD: Workload = Workload { pattern: "randread", is_cold: true, ..RANDOM };

/// Further lines for the comparison of two versions.
pub(crate) const ON_THE_DISK: [Workload; 4] = [
    Workload { name: "commit 8k", pattern: "write", block_bytes: 8192, fsync: true, ..RANDOM },
    Workload { name: "cold 4k x1", ..COLD },
    Workload { name: "cold 4k x32", outstanding: 32, ..COLD },
    Workload { name: "cold 1m x8", pattern: "read", is_cold: true, ..SEQUENTIAL },
];
