//! Settings below `/proc/sys/net` of a namespace.
//!
//! The kernel chooses the namespace of `/proc/sys/net` by the thread that opens the file
//! (`net_ctl_root` in net/sysctl_net.c looks at `current`). Settings are therefore written on a
//! thread inside the namespace. Keys have the form of sysctl(8). Keys outside `net.` are refused,
//! because they would change the whole machine.

use std::fs;
use std::io;
use std::path::PathBuf;

use crate::error::NetError;
use crate::netns::Netns;

/// Writes `(key, value)` pairs in order inside `namespace`.
pub async fn write_in(namespace: &Netns, settings: Vec<(String, String)>) -> Result<(), NetError> {
    namespace.run_in_async(move || write_all(&settings)).await?
}

/// Writes `(key, value)` pairs in order in the namespace of the calling thread.
pub fn write_all(settings: &[(String, String)]) -> Result<(), NetError> {
    settings
        .iter()
        .try_for_each(|(key, value)| write(key, value))
}

/// Reads one setting of the namespace of the calling thread.
pub fn read(key: &str) -> Result<String, NetError> {
    let path = path_of(key)?;
    fs::read_to_string(&path)
        .map(|text| text.trim_end().to_owned())
        .map_err(|source| NetError::File {
            action: "read",
            path,
            source,
        })
}

fn write(key: &str, value: &str) -> Result<(), NetError> {
    let path = path_of(key)?;
    fs::write(&path, value).map_err(|source| NetError::File {
        action: "write",
        path,
        source,
    })
}

/// Writes the settings of every container into the namespace of the calling thread. Docker sets the
/// first two: ping and low ports without privileges. Its containers inherit forwarding from a host on
/// which it has turned that on. With MTU probing, a connection finds the path MTU even if no ICMP
/// error reports it (RFC 4821); the kernel starts probing only when it detects a black hole.
///
/// The reverse-path filter is inherited as with Docker, but a strict one becomes loose: replies from
/// a virtual IP can arrive on another interface than the one that the route uses.
pub fn write_task_defaults() -> Result<(), NetError> {
    write("net.ipv4.ping_group_range", "0 2147483647")?;
    write("net.ipv4.ip_unprivileged_port_start", "0")?;
    write("net.ipv4.ip_forward", "1")?;
    write("net.ipv4.tcp_mtu_probing", "1")?;
    for key in [
        "net.ipv4.conf.all.rp_filter",
        "net.ipv4.conf.default.rp_filter",
    ] {
        if read(key)? == "1" {
            write(key, "2")?;
        }
    }
    Ok(())
}

/// Makes an interface announce its addresses when it comes up.
pub fn arp_notify(ifname: &str) -> (String, String) {
    let key = format!("net.ipv4.conf.{}.arp_notify", escape(ifname));
    (key, "1".to_owned())
}

/// The settings that turn IPv6 on for an interface that gets all of its addresses and routes from
/// the agent.
pub fn enable_ipv6(ifname: &str) -> Vec<(String, String)> {
    let key = |name| format!("net.ipv6.conf.{}.{name}", escape(ifname));
    let settings = [
        ("addr_gen_mode", "1"),
        ("accept_ra", "0"),
        ("ndisc_notify", "1"),
        ("disable_ipv6", "0"),
    ];
    settings
        .map(|(name, value)| (key(name), value.to_owned()))
        .into()
}

/// Whether the kernel has IPv6.
pub fn has_ipv6() -> bool {
    std::path::Path::new("/proc/sys/net/ipv6").exists()
}

/// Whether the operator has left IPv6 on for new interfaces of this namespace.
pub fn allows_ipv6() -> bool {
    read("net.ipv6.conf.default.disable_ipv6").is_ok_and(|value| value == "0")
}

/// Turns IPv6 off on one interface without such an address. This avoids
/// router solicitations and neighbour probes. Does nothing if the kernel has no IPv6.
pub fn disable_ipv6(ifname: &str) -> Result<(), NetError> {
    match write(
        &format!("net.ipv6.conf.{}.disable_ipv6", escape(ifname)),
        "1",
    ) {
        Err(NetError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Escapes an interface name for a key: a dot inside the name is written as a slash (sysctl(8)).
fn escape(ifname: &str) -> String {
    ifname.replace('.', "/")
}

fn path_of(key: &str) -> Result<PathBuf, NetError> {
    let refused = || NetError::SysctlNotNetwork {
        key: key.to_owned(),
    };
    // Docker accepts both notations. The first separator in the key determines which one it is.
    let slashes = key
        .find('/')
        .is_some_and(|s| key.find('.').is_none_or(|d| s < d));
    let path = if slashes {
        key.to_owned()
    } else {
        key.chars()
            .map(|c| {
                if c == '.' {
                    '/'
                } else if c == '/' {
                    '.'
                } else {
                    c
                }
            })
            .collect()
    };
    let below_net = path.starts_with("net/") && path.split('/').all(|part| !part.is_empty());
    if !below_net || path.split('/').any(|part| part == ".." || part == ".") {
        return Err(refused());
    }
    Ok(PathBuf::from("/proc/sys").join(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_converted_to_paths_below_net_only() {
        for (key, expected) in [
            ("net.ipv4.ip_forward", Some("/proc/sys/net/ipv4/ip_forward")),
            ("net/ipv4/ip_forward", Some("/proc/sys/net/ipv4/ip_forward")),
            (
                "net.ipv4.conf.a/b.rp_filter",
                Some("/proc/sys/net/ipv4/conf/a.b/rp_filter"),
            ),
            ("kernel.shmmax", None),
            ("net/../kernel/shmmax", None),
            ("net.//.kernel", None),
            ("net..ipv4", None),
            ("", None),
        ] {
            let path = path_of(key).ok();
            assert_eq!(path, expected.map(PathBuf::from), "{key:?}");
        }
    }
}
