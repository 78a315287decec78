use super::gateway::GatewayOptions;
use super::manager::ManagerOptions;
use super::operator::OperatorOptions;
use super::storage_node::StorageNodeOptions;
use super::{Options, RoleArgs, Settings};
use crate::failure::{Failure, Kind};
use clap::{Args, Command, FromArgMatches};
use std::path::PathBuf;

/// A role's settings from a command line and a file. The environment is that of the test, without `QUOIN_…`.
pub(crate) fn load<O: Options + Args>(file: &str, flags: &[&str]) -> Result<O::Merged, Failure> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.toml");
    std::fs::write(&path, file).unwrap();
    let path = path.to_str().unwrap();
    let words = ["role", "--config", path].into_iter().chain(flags.iter().copied());
    let matches = RoleArgs::<O>::augment_args(Command::new("role")).try_get_matches_from(words).unwrap();
    RoleArgs::<O>::from_arg_matches(&matches).unwrap().load(&matches)
}

const MANAGER: &str = r#"
id = 2
data_dir = "/var/lib/quoin"
listen = "127.0.0.1:7500"
peers = ["1=a:1", "2=b:2", "3=c:3"]
tick = "20ms"
"#;

#[test]
fn a_flag_overrides_the_file_and_the_file_overrides_the_default() {
    let settings = load::<ManagerOptions>(MANAGER, &["--tick", "30ms", "--log-format", "json"]).unwrap();
    let (config, logging) = settings.resolve().unwrap();
    assert_eq!(config.id, 2);
    assert_eq!(config.data_dir, PathBuf::from("/var/lib/quoin"));
    assert_eq!(config.listen.port(), 7500);
    assert_eq!(config.admin_listen.port(), 7401);
    assert_eq!(config.peers.len(), 3);
    assert_eq!(config.peers[2].address, "c:3");
    assert_eq!(config.tick.as_millis(), 30);
    assert_eq!(config.heartbeat_interval.as_millis(), 1000);
    assert_eq!(logging.format, quoin_service::logging::LogFormat::Json);
}

#[test]
fn a_bad_value_is_refused_with_its_name_and_its_source() {
    let from_file = MANAGER.replace("20ms", "fast");
    let failure = load::<ManagerOptions>(&from_file, &[]).unwrap().resolve().unwrap_err();
    assert_eq!(failure.kind, Kind::BadUsage);
    assert!(failure.message.contains("`tick` = \"fast\" (from the file /"), "{}", failure.message);
    assert_eq!(failure.hint.as_deref(), Some("write for example 500ms or 2s"));

    let failure = load::<ManagerOptions>(MANAGER, &["--listen", "here"]).unwrap().resolve().unwrap_err();
    assert!(failure.message.contains("`listen` = \"here\" (from the flag --listen)"), "{}", failure.message);

    let failure = load::<ManagerOptions>(MANAGER, &["--id", "7"]).unwrap().resolve().unwrap_err();
    assert!(failure.message.contains("`peers`") && failure.message.contains('7'), "{}", failure.message);

    let failure = load::<ManagerOptions>(MANAGER, &["--tick", "1h"]).unwrap().resolve().unwrap_err();
    assert!(failure.message.contains("--tick"), "{}", failure.message);
    assert_eq!(failure.hint.as_deref(), Some("a tick is 5ms to 5s"));
}

#[test]
fn checked_settings_are_a_configuration_file_that_means_the_same() {
    let file = "name = 'g'\ndata_dir = '/d \"1\"\\x'\nmanagers = ['a:1', 'b:2']\nbusy_poll = '0s'";
    let settings = load::<GatewayOptions>(file, &["--socket-mode", "0600"]).unwrap();
    let text = settings.to_string();
    for line in ["name = \"g\"  # from the file /", "socket_mode = \"0600\"  # from the flag --socket-mode\n"]
    {
        assert!(text.contains(line), "{text}");
    }
    assert!(text.contains("log_format = \"text\"  # the default\n") && !text.contains("tls_key"), "{text}");
    let again = load::<GatewayOptions>(&text, &[]).unwrap();
    assert_eq!(format!("{:?}", again.resolve().unwrap().0), format!("{:?}", settings.resolve().unwrap().0));
}

#[test]
fn missing_and_unknown_options_are_named() {
    let failure = load::<ManagerOptions>("id = 1", &[]).unwrap().resolve().unwrap_err();
    assert!(failure.message.contains("`peers` is required"), "{}", failure.message);
    let hint = failure.hint.unwrap();
    assert!(hint.contains("--peers") && hint.contains("QUOIN_PEERS"), "{hint}");

    let failure = load::<ManagerOptions>("ticks = 5", &[]).unwrap_err();
    assert_eq!(failure.kind, Kind::BadUsage);
    assert!(failure.message.contains("unknown field `ticks`"), "{}", failure.message);

    let failure = load::<ManagerOptions>("tick = { ms = 5 }", &[]).unwrap_err();
    assert!(failure.message.contains("a string, a number"), "{}", failure.message);
}

#[test]
fn a_node_that_listens_everywhere_must_say_where_it_is() {
    let file =
        "name = 'n'\ndata_dir = '/d'\nmanagers = 'a:1,b:2'\nlisten = '0.0.0.0:7410'\ncapacity = '4GiB'";
    let failure = load::<StorageNodeOptions>(file, &[]).unwrap().resolve().unwrap_err();
    assert!(failure.message.contains("`listen`"), "{}", failure.message);
    let settings = load::<StorageNodeOptions>(file, &["--advertise", "n.example:7410"]).unwrap();
    let (config, _) = settings.resolve().unwrap();
    assert_eq!(config.advertise.as_deref(), Some("n.example:7410"));
    assert_eq!(config.managers, ["a:1", "b:2"]);
    assert_eq!(config.capacity_bytes, Some(4 << 30));
    assert_eq!(config.limits.resync_bytes_per_second, None);
    assert_eq!(config.journal_file_bytes, 64 << 20);
}

#[test]
fn a_node_advertises_what_can_be_reached_and_says_on_which_machine_it_is() {
    let file = "name = 'n'\ndata_dir = '/d'\nmanagers = 'a:1'\n";
    let read = |more: &str| load::<StorageNodeOptions>(&format!("{file}{more}"), &[]).unwrap().resolve();
    for nowhere in ["0.0.0.0:7410", "[::]:7410"] {
        let failure = read(&format!("advertise = '{nowhere}'")).unwrap_err();
        assert!(failure.message.contains("`advertise`") && failure.hint.is_some(), "{}", failure.message);
    }
    assert_eq!(read("").unwrap().0.machine, None);
    let name = "ip-10-0-0-1.eu-central-1.compute.internal.a-long-name-of-a-kubernetes-node";
    assert_eq!(read(&format!("machine = '{name}'")).unwrap().0.machine.as_deref(), Some(name));
    assert!(read("machine = 'a b'").unwrap_err().message.contains("`machine`"));
}

#[test]
fn scrub_is_on_unless_it_is_turned_off() {
    let file = "name = 'n'\ndata_dir = '/d'\nmanagers = 'a:1'";
    let limits = |arguments: &[&str]| {
        load::<StorageNodeOptions>(file, arguments).unwrap().resolve().map(|(config, _)| config.limits)
    };
    assert_eq!(limits(&[]).unwrap().scrub_bytes_per_second, Some(32 << 20));
    assert_eq!(limits(&[]).unwrap().scrub_interval, std::time::Duration::from_secs(86_400));
    assert_eq!(limits(&["--scrub-rate", "0"]).unwrap().scrub_bytes_per_second, None);
    assert_eq!(limits(&["--scrub-rate", "1MB"]).unwrap().scrub_bytes_per_second, Some(1_000_000));
    assert!(limits(&["--scrub-rate", "4KiB"]).unwrap_err().message.contains("`scrub_rate`"));
}

#[test]
fn a_gateway_listens_where_it_is_told_and_bounds_its_clients() {
    let file = "name = 'g'\ndata_dir = '/d'\nmanagers = 'a:1'\n";
    let read = |more: &str| load::<GatewayOptions>(&format!("{file}{more}"), &[]).unwrap().resolve();
    let (config, _) = read("").unwrap();
    assert_eq!(config.listen, ["127.0.0.1:10809".parse().unwrap()]);
    assert_eq!((config.limits.connections_max, config.limits.connections_per_address_max), (1536, 1536));
    let (config, _) = read(
        "listen = ['tcp://[::1]:10809', 'unix:///run/q.sock']\nsocket_mode = '600'\nconnections_max = 9",
    )
    .unwrap();
    assert_eq!(config.listen[1].to_string(), "unix:///run/q.sock");
    assert_eq!((config.socket_mode, config.limits.connections_per_address_max), (0o600, 9));
    for (bad, why) in [
        ("listen = 'here'", "`listen`"),
        ("listen = 'unix://q.sock'", "absolute"),
        ("socket_mode = '9'", "`socket_mode`"),
        ("connections_per_address_max = 0", "`connections_per_address_max`"),
        ("handshake_timeout = '0s'", "`handshake_timeout`"),
        ("retained_total_max = '1MiB'", "`retained_total_max`"),
        ("clients_memory_max = '4MiB'", "`clients_memory_max`"),
        ("client_memory_max = '2GiB'", "less than `client_memory_max`"),
    ] {
        let failure = read(bad).unwrap_err();
        assert_eq!(failure.kind, Kind::BadUsage);
        assert!(failure.message.contains(why), "{}", failure.message);
    }
}

#[test]
fn a_gateway_advertises_only_addresses_that_initiators_can_use() {
    let read = |more: &str| {
        let file = format!("name = 'g'\ndata_dir = '/d'\nmanagers = 'a:1'\n{more}");
        load::<GatewayOptions>(&file, &[]).unwrap().resolve().map(|(config, _)| config.iscsi.advertise)
    };
    assert_eq!(read("listen = '127.0.0.1:1,iscsi://[::1]'").unwrap(), ["[::1]:3260"]);
    assert_eq!(read("listen = 'iscsi://0.0.0.0'\niscsi_advertise = 'g:1'").unwrap(), ["g:1"]);
    for (bad, why) in [
        ("listen = 'iscsi://0.0.0.0'", "cannot be redirected"),
        ("listen = 'iscsi://[::1]'\niscsi_advertise = '[::]:1'", "wildcard"),
        ("iscsi_advertise = 'g:1'", "does not serve iSCSI"),
    ] {
        assert!(read(bad).unwrap_err().message.contains(why), "{bad}");
    }
}

#[test]
fn each_thread_of_a_gateway_has_enough_memory_for_clients() {
    let file = "name = 'g'\ndata_dir = '/d'\nmanagers = 'a:1'\n";
    let threads = |more: &str| {
        let resolved = load::<GatewayOptions>(&format!("{file}{more}"), &[]).unwrap().resolve();
        resolved.ok().map(|(config, _)| config.threads_max)
    };
    assert!(matches!(threads(""), Some(1..=4)));
    assert_eq!(["clients_memory_max = '255MiB'", "client_memory_max = '1GiB'"].map(threads), [Some(1); 2]);
    assert_eq!(["threads_max = 0", "threads_max = 8", "threads_max = 9"].map(threads), [None, Some(8), None]);
}

#[test]
fn a_clusters_naming_is_never_guessed() {
    let read = |more: &str| load::<ManagerOptions>(&format!("{MANAGER}{more}"), &[]).unwrap().resolve();
    let (config, _) =
        read("ieee_company_id = '0A-de-48'\niscsi_target_prefix = 'iqn.2001-04.org.Example'").unwrap();
    assert_eq!(config.naming.ieee_company_id, Some(0x0a_de48));
    assert_eq!(config.naming.target_prefix.unwrap(), "iqn.2001-04.org.example");
    for bad in ["0x0a1b2c", "'AC-DE'", "'+C-DE-48'", "'AC-DE-48-00'"] {
        assert!(read(&format!("ieee_company_id = {bad}")).is_err(), "{bad}");
    }
    assert!(read("iscsi_target_prefix = 'example.org'").is_err());
}

#[test]
fn tls_has_one_kind_of_credentials_and_a_ca_means_that_it_is_used() {
    use quoin_gateway_shell::{ClientCertificates, TlsCredentials};
    let file = "name = 'g'\ndata_dir = '/d'\nmanagers = 'a:1'\n";
    let read = |more: &str| {
        load::<GatewayOptions>(&format!("{file}{more}"), &[]).unwrap().resolve().map(|(config, _)| config.tls)
    };
    let clients = |more: &str| match read(more).unwrap().unwrap().credentials {
        TlsCredentials::Certificate { clients, .. } => clients,
        TlsCredentials::Keys(_) => panic!("certificates were given"),
    };
    assert!(read("tls_certificate = '/c'").unwrap().is_none(), "off is off");
    let pair = "tls = 'required'\ntls_certificate = '/c'\ntls_key = '/k'\n";
    assert!(read(pair).unwrap().unwrap().required);
    assert_eq!(clients(pair), ClientCertificates::Off);
    assert_eq!(clients(&format!("{pair}tls_client_ca = '/a'")), ClientCertificates::Required);
    let optional = format!("{pair}tls_client_ca = '/a'\ntls_client_certificates = 'optional'");
    assert_eq!(clients(&optional), ClientCertificates::Optional);
    let keys = read("tls = 'available'\ntls_psk_file = '/p'").unwrap().unwrap();
    assert!(!keys.required && matches!(keys.credentials, TlsCredentials::Keys(_)));
    for (bad, why) in [
        ("tls = 'on'".to_owned(), "`tls`"),
        ("tls = 'required'".to_owned(), "credentials"),
        ("tls = 'required'\ntls_certificate = '/c'".to_owned(), "`tls_key` is required"),
        (format!("{pair}tls_psk_file = '/p'"), "`tls_psk_file`"),
        (format!("{pair}tls_client_certificates = 'required'"), "`tls_client_certificates`"),
    ] {
        let failure = read(&bad).unwrap_err();
        assert!(failure.message.contains(why), "{}", failure.message);
    }
}

#[test]
fn the_operator_refuses_directories_that_cannot_hold_local_volumes() {
    let resolve = |flags: &[&str]| load::<OperatorOptions>("managers = 'a:1'", flags).unwrap().resolve();
    let duties = resolve(&["--local-classes", "a=/x,b=/y", "--failover", "false"]).unwrap().0.duties;
    assert_eq!((duties.local_classes["b"].as_str(), duties.failover_after), ("/y", None));
    for classes in ["a", "=/x", "a=x", "a=/", "a=/.", "a=/x/..", "a=/dev/sdb", "a=/x,a=/y"] {
        let failure = resolve(&["--local-classes", classes]).unwrap_err();
        assert!(failure.message.contains("--local-classes"), "{}", failure.message);
    }
}

#[test]
fn the_operator_deletes_no_snapshots_unless_it_is_told_to() {
    for (flags, deletes) in [(&[][..], false), (&["--delete-leftovers", "true"], true)] {
        let config = load::<OperatorOptions>("managers = 'a:1'", flags).unwrap().resolve().unwrap().0;
        assert_eq!(config.duties.delete_leftovers, deletes);
    }
}

const MEMBER: &str = "name = 'n'\ndata_dir = '/d'\nmanagers = 'a:1'\n";

#[test]
fn a_mode_is_octal_however_it_is_written() {
    let mode = |value: &str| {
        let settings = load::<GatewayOptions>(&format!("{MEMBER}socket_mode = {value}"), &[])?;
        let printed = load::<GatewayOptions>(&settings.to_string(), &[])?;
        Ok::<_, Failure>([settings.resolve()?.0.socket_mode, printed.resolve()?.0.socket_mode])
    };
    for value in ["0o660", "660", "'660'", "'0660'", "'0o660'"] {
        assert_eq!(mode(value), Ok([0o660; 2]), "{value}");
    }
    for value in ["432", "0x1b0", "0b110110000", "66.0", "'rw-rw----'"] {
        assert!(mode(value).unwrap_err().message.contains("`socket_mode`"), "{value}");
    }
    assert!(mode("0660").unwrap_err().hint.unwrap().contains(r#"socket_mode = "0660""#));
}

#[test]
fn values_mean_what_people_expect() {
    let more = "resync_rate = '200MiB/s'\nscrub_rate = '1Gbit/s'\nscrub_interval = '7d'\nbusy_poll = 0\nzone = 1.10\n\
                journal_files = 0x10\ncapacity = 1e12\nlog = 'warning'\nlog_format = 'JSON'";
    let (config, logging) =
        load::<StorageNodeOptions>(&format!("{MEMBER}{more}"), &[]).unwrap().resolve().unwrap();
    assert_eq!(config.limits.resync_bytes_per_second, Some(200 << 20));
    assert_eq!(config.limits.scrub_bytes_per_second, Some(125_000_000));
    assert_eq!((config.limits.scrub_interval.as_secs(), config.busy_poll.as_nanos()), (7 * 86_400, 0));
    assert_eq!((config.zone.as_str(), config.journal_files), ("1.10", 16));
    assert_eq!(config.capacity_bytes, Some(1_000_000_000_000));
    assert_eq!(logging.warnings, Vec::<String>::new());
    for (flag, value, cause) in [
        ("--data-dir", "~/quoin", "only a shell expands"),
        ("--log", "wraning", "not one of the levels"),
        ("--resync-rate", "100Mb/s", "bits or bytes"),
        ("--scrub-interval", "1M", "months"),
        ("--scrub-interval", "24", "needs a unit"),
    ] {
        let failure = load::<StorageNodeOptions>(MEMBER, &[flag, value]).unwrap().resolve().unwrap_err();
        assert!(failure.message.contains(cause), "{}", failure.message);
    }
}

#[test]
fn settings_that_are_probably_mistakes_get_a_warning() {
    fn warnings<O: Options + Args>(more: &str) -> Vec<String> {
        load::<O>(&format!("{MEMBER}{more}"), &[]).unwrap().resolve().unwrap().1.warnings
    }
    assert_eq!(warnings::<GatewayOptions>(""), Vec::<String>::new());
    for (warnings, cause) in [
        (warnings::<GatewayOptions>("tls_certificate = '/c'"), "nothing is encrypted"),
        (
            warnings::<GatewayOptions>("tls = 'required'\ntls_psk_file = '/p'\ntls_client_ca = '/a'"),
            "no certificates",
        ),
        (warnings::<GatewayOptions>("iscsi_access_file = '/a'"), "do not apply to NBD"),
        (warnings::<StorageNodeOptions>("resync_rate = 200"), "bytes per second"),
        (warnings::<StorageNodeOptions>("scrub_interval = 0"), "without a pause"),
    ] {
        assert!(warnings.len() == 1 && warnings[0].contains(cause), "{warnings:?}");
    }
}

#[test]
fn a_name_that_the_managers_refuse_is_refused_at_once() {
    for name in [".a", "-a", "a/b", ""] {
        let flag = format!("--name={name}");
        let node = load::<StorageNodeOptions>(MEMBER, &[&flag]).unwrap().resolve().map(drop);
        let gateway = load::<GatewayOptions>(MEMBER, &[&flag]).unwrap().resolve().map(drop);
        assert!(node.is_err() && gateway.is_err(), "{name}");
    }
    // The managers accept these for a zone or a machine, so existing clusters may have them.
    let flags = ["--zone=.a", "--machine=-a"];
    assert!(load::<StorageNodeOptions>(MEMBER, &flags).unwrap().resolve().is_ok());
}
