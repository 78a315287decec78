//! The settings that a support bundle may show. A new setting is left out until somebody has added it here.

const HARMLESS: &str = "admin_listen advertise busy_poll capacity client_memory_max client_requests_max clients_memory_max \
    cluster_name connections_max connections_per_address_max data_dir download_rate freeze_filesystems handshake_timeout heartbeat_interval id \
    ieee_company_id in_flight_max iscsi_advertise iscsi_target_prefix jobs_max join_namespace join_only journal_file_size journal_files keep_in_bin listen \
    local_sockets log log_format loopback_users machine managers metrics_per_volume name peer_timeout peers poll_every replace_after resync_rate \
    retained_max retained_total_max save_progress_every scrub_interval scrub_rate shutdown_wait socket_mode stall_timeout \
    tcp_congestion_control threads_max tick tls tls_client_certificates upload_rate zone";

/// Keeps the harmless ones of the settings that `--check-config` prints, and only the keys of the others.
pub(crate) fn only_harmless(settings: &str) -> String {
    let line = |(key, value): (String, toml::Value)| match HARMLESS.split(' ').any(|harmless| harmless == key)
    {
        true => format!("{key} = {value}\n"),
        false => format!("# {key} is set, and left out\n"),
    };
    settings.parse::<toml::Table>().unwrap_or_default().into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use crate::options::gateway::GatewayOptions;
    use crate::options::tests::load;

    #[test]
    fn settings_that_lead_to_secrets_are_left_out() {
        let settings =
            load::<GatewayOptions>("name = 'a'\nkey_command = \"/hunter2\\nname = hunter2\"", &[]).unwrap();
        let shown = super::only_harmless(&settings.to_string());
        assert!(
            shown.contains("name = \"a\"")
                && shown.contains("# key_command is set")
                && !shown.contains("hunter2"),
            "{shown}"
        );
    }
}
