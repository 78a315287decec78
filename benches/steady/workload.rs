//! The workloads.

/// In which order a client goes through its volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    Random,
    Sequential,
    /// Sequential, with each write followed by a flush that is waited for: as a database writes its log.
    Log,
}

/// The requests of one connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    pub(crate) volume: usize,
    pub(crate) bytes: u32,
    pub(crate) outstanding: usize,
    pub(crate) reads_of_ten: u64,
    pub(crate) order: Order,
}

/// Clients that run at the same time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(crate) clients: &'static [Client],
}

const RANDOM: Client =
    Client { volume: 0, bytes: 4096, outstanding: 8, reads_of_ten: 0, order: Order::Random };

pub(crate) const VOLUMES: usize = 3;

pub(crate) const WORKLOADS: [Workload; 8] = [
    Workload { name: "randwrite 4k x1", clients: &[Client { outstanding: 1, ..RANDOM }] },
    Workload { name: "randwrite 4k x8", clients: &[RANDOM] },
    Workload { name: "randwrite 4k x32", clients: &[Client { outstanding: 32, ..RANDOM }] },
    Workload {
        name: "write 1m x8",
        clients: &[Client { bytes: 1 << 20, order: Order::Sequential, ..RANDOM }],
    },
    Workload { name: "randrw 70/30 4k x8", clients: &[Client { reads_of_ten: 7, ..RANDOM }] },
    Workload {
        name: "randwrite 4k x8 beside write 1m x2",
        clients: &[
            RANDOM,
            Client { volume: 1, bytes: 1 << 20, outstanding: 2, order: Order::Sequential, ..RANDOM },
        ],
    },
    Workload {
        name: "randwrite 4k x4 on three volumes",
        clients: &[
            Client { outstanding: 4, ..RANDOM },
            Client { outstanding: 4, volume: 1, ..RANDOM },
            Client { outstanding: 4, volume: 2, ..RANDOM },
        ],
    },
    Workload {
        name: "database: commits of 8k beside randwrite 8k x4",
        clients: &[
            Client { bytes: 8192, outstanding: 1, order: Order::Log, ..RANDOM },
            Client { bytes: 8192, outstanding: 4, volume: 1, ..RANDOM },
        ],
    },
];
