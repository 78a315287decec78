//! Notices that firewalld, which Red Hat's family runs by default, lacks Quoin's service. It changes nothing.

use super::host::output_of;

/// The command that enables `deploy/firewalld/quoin.xml`.
pub(super) const ENABLE: &str = "firewall-cmd --permanent --add-service=quoin && firewall-cmd --reload";

pub(super) fn warning() -> Option<String> {
    // `firewall-cmd` can take seconds to find that out.
    output_of("systemctl", &["is-active", "firewalld.service"]).ok()?;
    let zones = output_of("firewall-cmd", &["--list-all-zones"]).ok()?;
    (!has_service(&zones)).then(|| format!("firewalld does not admit the service quoin here: run `{ENABLE}`"))
}

/// Any zone or rich rule counts, because the operator knows best which network the cluster uses.
fn has_service(zones: &str) -> bool {
    zones.split_whitespace().any(|word| matches!(word, "quoin" | "name=\"quoin\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::install::address::MANAGER_PORT;
    use crate::command::install::settings::{MOVER_PORT, node_ports};

    #[test]
    fn the_service_has_the_ports_of_a_manager_a_mover_and_32_disks() {
        let service = include_str!("../../../../../deploy/firewalld/quoin.xml");
        let found: Vec<&str> = service.lines().map(str::trim).filter(|line| line.contains("<port")).collect();
        let ports = [MANAGER_PORT, MOVER_PORT].into_iter().chain(node_ports().take(32));
        assert_eq!(
            found,
            Vec::from_iter(ports.map(|port| format!(r#"<port protocol="tcp" port="{port}"/>"#)))
        );
    }

    #[test]
    fn the_service_is_found_in_any_zone_or_rule() {
        assert!(!has_service("public (active)\n  interfaces: quoin0\n  services: quoin-console ssh\n"));
        assert!(has_service("internal\n  services: quoin ssh\n\npublic (active)\n  services: ssh\n"));
        assert!(has_service("public\n  rich rules:\n\trule service name=\"quoin\" accept\n"));
    }
}
