//! What makes a service's image root on its host. Whoever may replace that image is then an admin.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    devices::HostAccess,
    types::{Mount, MountKind, NodeNetwork, ServiceSpec},
};

/// Each of these leads out of a container.
const CAPABILITIES: [&str; 8] = [
    "ALL",
    "BPF",
    "DAC_READ_SEARCH",
    "MAC_ADMIN",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_MODULE",
    "SYS_RAWIO",
];
/// Directories and files with control sockets, keys or disks. A read-only mount does not help.
const SECRET: &str = "/dev /proc /root /etc/shadow /etc/ssh /run/containerd /run/dbus /run/docker \
    /run/swarm /run/systemd /var/lib/containerd /var/lib/docker /var/lib/swarm";
/// Directories whose content the host runs.
const TRUSTED: &str = "/bin /boot /etc /lib /lib64 /sbin /sys /usr /var/spool/cron";
/// Paths below those that give nothing: the time zone, logging, shared memory and empty devices.
const HARMLESS: &str = "/dev/full /dev/log /dev/null /dev/random /dev/shm /dev/urandom /dev/zero \
    /etc/localtime /etc/timezone /run/systemd/journal /usr/share/zoneinfo";
/// Beginnings of the names of applications' sockets. Any other may be an engine's.
const DATA_SOCKETS: &str = "mariadb memcached mongodb mysql php redis valkey";
/// The directory of the socket for proxies and monitors.
const READ_ONLY_SOCKET: &str = "/run/swarm/read-only";

/// The first reason why the tasks have root on their host, as a message names it. Every generic
/// resource counts, because each node decides whether its items are devices.
pub fn host_root(spec: &ServiceSpec) -> Option<String> {
    let container = &spec.task.container;
    if !HostAccess::of(container).is_empty() || !spec.task.resources.generic_reservations.is_empty()
    {
        return Some("is privileged, or has devices or generic resources".into());
    }
    let mut added = container
        .capability_add
        .iter()
        .map(|it| it.to_ascii_uppercase());
    if let Some(name) = added.find(|it| CAPABILITIES.contains(&it.trim_start_matches("CAP_"))) {
        return Some(format!("has the capability {name}"));
    }
    if spec.task.node_network == Some(NodeNetwork::Host) && container.has_net_admin() {
        return Some("administers the host's network".into());
    }
    let path = container.mounts.iter().find_map(opening_path)?;
    Some(format!("mounts {path} of its host"))
}

/// The host's path in a mount, if it gives root.
fn opening_path(mount: &Mount) -> Option<&str> {
    let given = match &mount.kind {
        MountKind::Bind(bind) => &bind.source,
        MountKind::Volume(volume) => volume
            .options
            .get("device")
            .filter(|it| it.starts_with('/'))?,
        MountKind::Tmpfs(_) => return None,
    };
    let path = components(given);
    let overlaps = |known: &str| {
        path.iter()
            .zip(components(known))
            .all(|(own, other)| *own == other)
    };
    let socket = path.last().and_then(|it| it.strip_suffix(".sock"));
    let is_control_socket =
        socket.is_some_and(|name| !DATA_SOCKETS.split(' ').any(|it| name.starts_with(it)));
    // Root's keys and start-up files are hidden. Its other directories hold projects.
    let is_project =
        matches!(path[..], ["root", name, ..] if !name.starts_with('.') && name != "bin");
    let is_harmless =
        is_project || (HARMLESS.split(' ')).any(|it| path.starts_with(&components(it)));
    let is_system =
        SECRET.split(' ').any(overlaps) || !mount.read_only && TRUSTED.split(' ').any(overlaps);
    let opens = is_control_socket || is_system && !is_harmless;
    let is_read_only_socket = path.starts_with(&components(READ_ONLY_SOCKET))
        || path.ends_with(&["read-only", "swarm.sock"]);
    (opens && !is_read_only_socket).then_some(given.as_str())
}

/// Resolves `.`, `..` and the link `/var/run`.
fn components(path: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for name in path.split('/').filter(|it| !matches!(*it, "" | ".")) {
        match (name, &names[..]) {
            ("..", _) => drop(names.pop()),
            ("run", ["var"]) => names = Vec::from(["run"]),
            _ => names.push(name),
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use swarm_model::types::BindMount;

    use super::*;

    #[test]
    fn control_sockets_keys_and_writable_system_directories_are_root_and_data_is_not() {
        for (source, read_only, expected) in [
            ("/var/run/docker.sock", true, true),
            ("/run/swarm", true, true),
            ("/srv/../var/run/", true, true),
            ("/", true, true),
            ("/etc/cron.d", false, true),
            ("/run/swarm/read-only/../swarm.sock", true, true),
            ("/run/swarm/read-only/swarm.sock", false, false),
            ("/etc/localtime", true, false),
            ("/srv/uploads", false, false),
            ("/etc/localtime", false, false),
            ("/etc/timezone", false, false),
            ("/etc/localtime/../sudoers", false, true),
            ("/dev/log", false, false),
            ("/dev/shm", false, false),
            ("/dev/shm/docker.sock", false, true),
            ("/dev/sda", true, true),
            ("/var/run/mysqld/mysqld.sock", false, false),
            ("/run/podman/podman.sock", true, true),
            ("/root/shop/uploads", false, false),
            ("/root/.ssh", true, true),
            ("/root/bin", false, true),
            ("/root", true, true),
        ] {
            let mut spec = ServiceSpec::replicated("web", "web", 1);
            let kind = MountKind::Bind(BindMount {
                source: source.into(),
                ..BindMount::default()
            });
            spec.task.container.mounts.push(Mount {
                kind,
                read_only,
                ..Mount::default()
            });
            assert_eq!(host_root(&spec).is_some(), expected, "{source}");
        }
    }

    #[test]
    fn some_capabilities_are_root_and_one_only_on_the_hosts_network() {
        for (name, network, expected) in [
            ("cap_sys_admin", None, true),
            ("ALL", None, true),
            ("NET_ADMIN", None, false),
            ("NET_ADMIN", Some(NodeNetwork::Host), true),
        ] {
            let mut spec = ServiceSpec::replicated("web", "web", 1);
            spec.task.container.capability_add.push(name.into());
            spec.task.node_network = network;
            assert_eq!(host_root(&spec).is_some(), expected, "{name}");
        }
    }
}
