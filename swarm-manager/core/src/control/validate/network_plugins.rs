//! What a network of the swarm cannot have together with a network or IPAM plugin.

use alloc::{format, string::String};

use swarm_model::{network_options, sub_interface, types::NetworkSpec};

/// Checks a network whose driver is a plugin.
pub(super) fn check_driver(spec: &NetworkSpec) -> Result<(), String> {
    let (plugin, has_config) = (&spec.driver, spec.is_configured_by_nodes());
    let refusal = if spec.ingress {
        "the ingress network must be an overlay network".into()
    } else if spec.options.contains_key(network_options::ENCRYPTED) {
        format!("a network of the plugin {plugin} cannot be encrypted: it bypasses the data path")
    } else if has_config && spec.has_global_driver {
        format!("ConfigFrom is not supported with the plugin {plugin}, whose scope is global")
    } else if has_config && !spec.options.is_empty() {
        sub_interface::OPTIONS_BESIDE_CONFIG.into()
    } else if has_config && !spec.ipam.is_empty() {
        sub_interface::SUBNET_BESIDE_CONFIG.into()
    } else {
        return Ok(());
    };
    Err(refusal)
}

/// Checks a network's IPAM driver.
pub(super) fn check_ipam(spec: &NetworkSpec) -> Result<(), String> {
    let place = match spec.ipam_plugin() {
        // Docker's built-in driver that allocates no addresses.
        Some("null") => "in the swarm",
        Some(_) if spec.ingress => "on the ingress network",
        Some(_) if spec.is_configured_by_nodes() => "together with ConfigFrom",
        Some(_) if spec.ipv6.is_some() => "on a network of the swarm with IPv6",
        Some(_) | None => return Ok(()),
    };
    let name = &spec.ipam_driver;
    Err(format!("the IPAM driver {name} is not supported {place}"))
}
