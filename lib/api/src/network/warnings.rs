//! The settings of a new network that are accepted although they have no effect.

use swarm_model::{
    local_networks::is_bridge_option,
    network_options::{ENCRYPTED, MAX_OVERLAY_MTU, MTU, mtu, resembles_encrypted},
    sub_interface,
    types::{NetworkDriver, NetworkSpec},
};

const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
const IPAM_OPTIONS: &str = "IPAM.Options has no effect: the default IPAM driver has no options";

/// For `Warning` in the reply.
pub fn warnings(spec: &NetworkSpec) -> Vec<String> {
    let driver = &spec.driver;
    let is_ignored = |name: &str| match driver {
        NetworkDriver::Overlay => ![MTU, ENCRYPTED].contains(&name),
        NetworkDriver::Ipvlan | NetworkDriver::Macvlan => !sub_interface::is_option(driver, name),
        // Tools keep notes in other options of such networks.
        NetworkDriver::Bridge => {
            resembles_encrypted(name) || name.starts_with("com.docker.") && !is_bridge_option(name)
        }
        NetworkDriver::Host
        | NetworkDriver::Null
        | NetworkDriver::Plugin(_)
        | NetworkDriver::Unnamed => false,
    };
    let options = spec.options.keys().filter(|name| is_ignored(name));
    let options = options.map(|name| match (driver, name.as_str()) {
        (NetworkDriver::Bridge, BRIDGE_NAME) => format!(
            "option {name} has no effect: there is no Linux bridge, so no rule of the host that names it applies"
        ),
        _ => format!("option {name} has no effect: the driver {driver} has no such option"),
    });
    let subnet = spec.disabled_ipv6.as_ref().and_then(|it| it.subnet);
    let subnet = subnet.map(|it| format!("subnet {it} has no effect: IPv6 is not enabled"));
    let is_unused = !spec.ipam_options.is_empty() && spec.ipam_plugin().is_none();
    let of_ipam = is_unused.then(|| IPAM_OPTIONS.to_owned());
    let is_jumbo = mtu(&spec.options).is_some_and(|mtu| mtu > MAX_OVERLAY_MTU);
    let of_mtu = (is_jumbo && *driver == NetworkDriver::Overlay).then(|| {
        format!("option {MTU} has no effect: an overlay network has at most {MAX_OVERLAY_MTU}")
    });
    options.chain(subnet).chain(of_ipam).chain(of_mtu).collect()
}
