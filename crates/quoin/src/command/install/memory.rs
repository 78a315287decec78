//! The settings that a new role gets on a machine with little memory. They go into its file, where the operator can
//! change them.

use super::service::Service;
use toml::Value;

/// Machines report less than they are sold with, so these stand for 8 and 16 GiB.
const MEDIUM_BYTES_MIN: usize = 7 << 30;
const LARGE_BYTES_MIN: usize = 14 << 30;

pub(super) fn settings(service: &Service, memory_bytes: usize) -> Vec<(&'static str, Value)> {
    let pick =
        |small: &str, medium: &str| Value::from(if memory_bytes < MEDIUM_BYTES_MIN { small } else { medium });
    match service {
        _ if memory_bytes >= LARGE_BYTES_MIN => Vec::new(),
        Service::Manager => Vec::new(),
        Service::Gateway => vec![
            ("clients_memory_max", pick("128MiB", "512MiB")),
            ("retained_total_max", pick("64MiB", "256MiB")),
        ],
        // What is in the journal also waits in memory, until it is written to its place.
        Service::Node(_) => vec![("journal_file_size", pick("8MiB", "16MiB"))],
        Service::Mover => vec![("jobs_max", 1.into())],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Settings;
    use crate::options::gateway::GatewayOptions;
    use crate::options::mover::MoverOptions;
    use crate::options::storage_node::StorageNodeOptions;
    use crate::options::tests::load;

    #[test]
    fn the_limits_grow_with_the_machine_up_to_the_defaults() {
        for (memory_mib, expected_mib) in
            [(900, [128, 64, 8]), (3790, [128, 64, 8]), (7800, [512, 256, 16]), (15_300, [1024, 512, 64])]
        {
            let file = |service, rest: &str| {
                let mut text = format!("name = 'a'\nmanagers = ['b:1']\n{rest}\n");
                text.extend(
                    settings(&service, memory_mib << 20)
                        .iter()
                        .map(|(key, value)| format!("{key} = {value}\n")),
                );
                text
            };
            let text = file(Service::Gateway, "data_dir = '/a'");
            let gateway = load::<GatewayOptions>(&text, &[]).unwrap().resolve().unwrap().0;
            let text = file(Service::Node("a".into()), "data_dir = '/a'\nadvertise = 'a:1'");
            let node = load::<StorageNodeOptions>(&text, &[]).unwrap().resolve().unwrap().0;
            load::<MoverOptions>(&file(Service::Mover, "advertise = 'a:1'"), &[]).unwrap().resolve().unwrap();
            let found = [
                gateway.limits.clients_memory_bytes_max,
                gateway.retained_total_bytes_max,
                node.journal_file_bytes as usize,
            ];
            assert_eq!(found.map(|bytes| bytes >> 20), expected_mib);
        }
    }
}
