use super::*;
use crate::budget::Resources;
use quoin_storage_node::node::Limits;
use std::path::Path;
use tokio::net::TcpListener;
use tokio::task::LocalSet;
use tokio_util::sync::CancellationToken;

const ANY_PORT: &str = "127.0.0.1:0";
const HEARTBEAT: Duration = Duration::from_millis(100);

#[test]
fn an_unspecified_address_is_not_reported() {
    let at = |listen: &str| admin_address(listen.parse().unwrap(), "host-1.example:7410");
    assert_eq!(at("0.0.0.0:7411"), "host-1.example:7411");
    assert_eq!(at("[::]:7411"), "host-1.example:7411");
    assert_eq!(at("127.0.0.1:7411"), "127.0.0.1:7411");
}

fn node_config(dir: &Path, manager: SocketAddr) -> Config {
    Config {
        name: "node".into(),
        data_dir: dir.to_owned(),
        listen: ANY_PORT.parse().unwrap(),
        advertise: None,
        advertise_network: None,
        admin_listen: ANY_PORT.parse().unwrap(),
        managers: vec![manager.to_string()],
        membership: Default::default(),
        zone: "zone".into(),
        pool: None,
        machine: None,
        capacity_bytes: Some(16 << 20),
        journal_file_bytes: 64 << 10,
        journal_files: 4,
        limits: Limits {
            resync_bytes_per_second: None,
            scrub_bytes_per_second: None,
            scrub_interval: Duration::from_secs(600),
            checkpoint_interval: Duration::from_secs(600),
        },
        local_sockets: None,
        tcp_congestion_control: None,
        busy_poll: Duration::ZERO,
        heartbeat_interval: HEARTBEAT,
        shutdown_wait: Duration::ZERO,
        is_trial: false,
    }
}

fn manager_config(dir: &Path, listen: SocketAddr) -> quoin_manager_shell::Config {
    quoin_manager_shell::Config {
        id: 1,
        data_dir: dir.to_owned(),
        listen,
        admin_listen: ANY_PORT.parse().unwrap(),
        peers: vec![quoin_manager_shell::Peer { id: 1, address: listen.to_string() }],
        join_only: false,
        tick: HEARTBEAT,
        heartbeat_interval: HEARTBEAT,
        replace_after: Duration::from_secs(600),
        keep_in_bin: Duration::from_secs(86_400),
        naming: Default::default(),
        cluster_name: None,
        ca: Vec::new(),
        voucher: None,
        machine: None,
    }
}

/// Makes an empty disk of format 2.
fn format_old(config: &Config, cluster: ClusterId) {
    std::fs::create_dir(&config.data_dir).unwrap();
    Engine::format(&OsDir::open(&config.data_dir).unwrap(), &new_identity(config, cluster).unwrap()).unwrap();
    let path = config.data_dir.join("superblock");
    let mut block = std::fs::read(&path).unwrap();
    block[8] = 2;
    let checksum = crc32fast::hash(&[&block[32..48], &block[..12], &block[16..64]].concat());
    block[12..16].copy_from_slice(&checksum.to_le_bytes());
    std::fs::write(path, block).unwrap();
}

fn format_of(config: &Config) -> u8 {
    std::fs::read(config.data_dir.join("superblock")).unwrap()[8]
}

#[tokio::test]
async fn e8_an_old_disk_is_raised_only_when_the_managers_accept_its_node() {
    LocalSet::new().run_until(start_old_disks()).await;
}

async fn start_old_disks() {
    let dir = tempfile::tempdir().unwrap();
    let silent = TcpListener::bind(ANY_PORT).await.unwrap();
    let manager = silent.local_addr().unwrap();
    let [foreign, own] = ["foreign", "own"].map(|name| node_config(&dir.path().join(name), manager));
    let budget = Budget::new(Resources::of_this_process(), own.journal_files);
    let address = "node.invalid:7410";
    let try_start = async |config| start(config, address, &budget, &OnceLock::new()).await.map(drop);

    format_old(&foreign, ClusterId([7; 16]));
    tokio::select! {
        ended = try_start(&foreign) => panic!("it does not wait for the managers: {ended:?}"),
        // The second connection shows that it has given up on the first.
        () = async { for _ in 0..2 { silent.accept().await.unwrap(); } } => drop(silent),
    }
    assert_eq!(format_of(&foreign), 2);

    let config = manager_config(&dir.path().join("manager"), manager);
    let with_manager = async {
        let refused = try_start(&foreign).await;
        assert!(matches!(refused, Err(RunError::Refused(_))), "{refused:?}");
        assert_eq!(format_of(&foreign), 2);

        let process = registration(&own, address, InstanceId([1; 16]), &budget);
        let managers = Managers::new(&own.managers).unwrap();
        let reply = register(&managers, &agent::ask_to_format(&process), false).await.unwrap();
        format_old(&own, ClusterId::from_slice(&reply.cluster_id).unwrap());
        try_start(&own).await.unwrap();
        assert_eq!(format_of(&own), 5);
    };
    tokio::select! {
        ended = quoin_manager_shell::run(config, CancellationToken::new()) => panic!("{ended:?}"),
        () = with_manager => {}
    }
}
