//! Options of networks, and of the interfaces that tasks have on them, by Docker's names.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString as _},
    vec::Vec,
};

use swarm_go::value::boolean;

/// Option of a network: the longest IP packet that tasks send on it.
pub const MTU: &str = "com.docker.network.driver.mtu";
/// A container's MTU as Docker has it: 1500 on the underlay less 50 of VXLAN (RFC 7348 section 5).
pub const MAX_OVERLAY_MTU: u32 = 1450;
/// Option of a network: its packets are encrypted between nodes.
pub const ENCRYPTED: &str = "encrypted";
/// Label of a swarm: with the value `true`, new networks are encrypted unless their option says
/// otherwise.
pub const ENCRYPTED_BY_DEFAULT: &str = "swarm.network.encrypted";
/// Option of an interface: its name in the container.
pub const IFNAME: &str = "com.docker.network.endpoint.ifname";
/// Option of an interface: its kernel parameters, `name=value` with commas between them. `IFNAME`
/// stands for its name, also in small letters, because Docker's client changes all options to
/// these.
pub const SYSCTLS: &str = "com.docker.network.endpoint.sysctls";

/// Options on which Docker's overlay driver acts, and ours cannot.
const UNSUPPORTED: [&str; 5] = [
    "com.docker.network.container_iface_prefix",
    "com.docker.network.driver.overlay.vxlanid_list",
    "com.docker.network.enable_ipv4",
    "com.docker.network.enable_ipv6",
    "dsr",
];
/// Beginning of Docker's own names.
const DOCKERS: &str = "com.docker.";
/// The shortest MTU with which IPv4 works (RFC 791).
const MIN_MTU: u32 = 68;
/// Longest name of an interface: IFNAMSIZ without the final zero.
pub(crate) const MAX_IFNAME: usize = 15;

/// The MTU that a network's options ask for.
pub fn mtu(options: &BTreeMap<String, String>) -> Option<u32> {
    options.get(MTU)?.parse().ok()
}

/// Whether a network's options ask for encryption. Docker's clients give the option without a
/// value.
pub fn is_encrypted(options: &BTreeMap<String, String>) -> bool {
    options
        .get(ENCRYPTED)
        .is_some_and(|value| value.is_empty() || boolean(value) == Some(true))
}

/// Whether the swarm's labels ask to encrypt new networks.
pub fn is_encrypted_by_default(labels: &BTreeMap<String, String>) -> bool {
    labels.get(ENCRYPTED_BY_DEFAULT).and_then(|it| boolean(it)) == Some(true)
}

/// The name that an interface's options ask for.
pub fn ifname(options: &BTreeMap<String, String>) -> Option<&str> {
    options.get(IFNAME).map(String::as_str)
}

/// The kernel parameters that an interface's options ask for.
pub fn sysctls(options: &BTreeMap<String, String>, ifname: &str) -> Vec<(String, String)> {
    let list = options.get(SYSCTLS).map_or("", String::as_str);
    let pairs = list.split(',').filter_map(|pair| pair.split_once('='));
    let part = |part| if is_placeholder(part) { ifname } else { part };
    pairs
        .map(|(name, value)| {
            let parts: Vec<&str> = name.trim().split('.').map(part).collect();
            (parts.join("."), value.trim().to_string())
        })
        .collect()
}

fn is_placeholder(part: &str) -> bool {
    part.eq_ignore_ascii_case("IFNAME")
}

/// Whether an option looks like [`ENCRYPTED`]. Docker ignores one that it does not know, and its user
/// would take the network for encrypted.
pub fn resembles_encrypted(name: &str) -> bool {
    name.to_ascii_lowercase().contains("encrypt")
}

/// Whether an option would close a bridge network. Compose files for one host have such options.
fn restricts_bridge(name: &str, value: &str) -> bool {
    match name.strip_prefix("com.docker.network.bridge.") {
        Some("enable_icc" | "enable_ip_masquerade") => boolean(value) == Some(false),
        Some("host_binding_ipv4") => value != "0.0.0.0",
        Some(_) | None => false,
    }
}

/// Refuses options of an overlay network that have an effect in Docker and would have none here.
pub fn check_network(options: &BTreeMap<String, String>) -> Result<(), String> {
    for (name, value) in options {
        match name.as_str() {
            MTU => check_mtu(value)?,
            ENCRYPTED if !is_encrypted(options) && boolean(value).is_none() => {
                return Err(format!(
                    "invalid value {value:?} of the network option {ENCRYPTED}: expected no value, true or false"
                ));
            }
            ENCRYPTED => {}
            name if UNSUPPORTED.contains(&name)
                || resembles_encrypted(name)
                || restricts_bridge(name, value) =>
            {
                return Err(format!(
                    "network option {name} is not supported: overlay networks have the options {MTU} and {ENCRYPTED}"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks the value of the option [`MTU`].
pub fn check_mtu(value: &str) -> Result<(), String> {
    if value.parse().is_ok_and(|mtu: u32| mtu >= MIN_MTU) {
        return Ok(());
    }
    Err(format!(
        "invalid MTU {value:?}: a number from {MIN_MTU} on is expected"
    ))
}

/// Refuses options of an interface that have an effect in Docker and would have none here. Docker's
/// drivers ignore names that are not its own, so those are notes of the user.
pub fn check_interface(options: &BTreeMap<String, String>) -> Result<(), String> {
    for (name, value) in options {
        match name.as_str() {
            IFNAME if !is_ifname(value) => {
                return Err(format!("invalid interface name {value:?}"));
            }
            SYSCTLS => value.split(',').try_for_each(check_sysctl)?,
            IFNAME => {}
            name if name.starts_with(DOCKERS) => {
                return Err(format!(
                    "option {name} of a network attachment is not supported: there are {IFNAME} and {SYSCTLS}"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// The names `eth0`, `eth1` and so on belong to interfaces without a name of the user's.
fn is_ifname(name: &str) -> bool {
    let letter = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    (1..=MAX_IFNAME).contains(&name.len())
        && name.bytes().all(letter)
        && name != "lo"
        && !name.starts_with("eth")
}

fn check_sysctl(pair: &str) -> Result<(), String> {
    let name = pair.split_once('=').map(|(name, _value)| name.trim());
    let is_own =
        |name: &str| name.starts_with("net.") && name.split('.').nth(3).is_some_and(is_placeholder);
    if name.is_some_and(is_own) {
        return Ok(());
    }
    Err(format!(
        "invalid kernel parameter {pair:?} of a network attachment: one such as net.ipv4.conf.IFNAME.forwarding=1 is expected"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(name: &str, value: &str) -> BTreeMap<String, String> {
        [(name.to_string(), value.to_string())].into()
    }

    #[test]
    fn options_without_an_effect_are_refused_by_name() {
        assert_eq!(check_network(&options("note", "x")), Ok(()));
        assert_eq!(check_network(&options(MTU, "1400")), Ok(()));
        for (value, encrypted) in [("", true), ("true", true), ("false", false)] {
            let options = options(ENCRYPTED, value);
            assert_eq!(check_network(&options), Ok(()));
            assert_eq!(is_encrypted(&options), encrypted, "{value:?}");
        }
        for (name, value, part) in [
            (MTU, "60", "invalid MTU \"60\""),
            (MTU, "x", "invalid MTU \"x\""),
            (ENCRYPTED, "aes", "invalid value \"aes\""),
            ("dsr", "", "network option dsr is not supported"),
            ("Encrypt", "1", "network option Encrypt is not supported"),
        ] {
            let refused = check_network(&options(name, value)).unwrap_err();
            assert!(refused.starts_with(part), "{refused}");
        }
        let sysctl = "net.ipv4.conf.IFNAME.forwarding=1,net.ipv6.conf.ifname.mtu=1400";
        for (name, value) in [(IFNAME, "lan"), (SYSCTLS, sysctl), ("note", "x")] {
            assert_eq!(check_interface(&options(name, value)), Ok(()));
        }
        let settings = sysctls(&options(SYSCTLS, sysctl), "lan");
        let names: Vec<&str> = settings.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(
            names,
            ["net.ipv4.conf.lan.forwarding", "net.ipv6.conf.lan.mtu"]
        );
        for (name, value, part) in [
            (IFNAME, "eth7", "invalid interface name"),
            (IFNAME, "a/b", "invalid interface name"),
            (SYSCTLS, "net.ipv4.ip_forward=1", "invalid kernel parameter"),
            (
                "com.docker.network.x",
                "y",
                "option com.docker.network.x of a network attachment is not supported",
            ),
        ] {
            let refused = check_interface(&options(name, value)).unwrap_err();
            assert!(refused.starts_with(part), "{refused}");
        }
    }
}
