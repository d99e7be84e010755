//! What may make a service's image root on its host. Whoever may replace that image is then an admin.
//! The lists name what is known to be harmless, and everything else counts.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    devices::HostAccess,
    types::{Mount, MountKind, NodeNetwork, ServiceSpec, VolumeMount},
    volumes::has_local_device,
};

/// Docker's default capabilities, and those that act only within the container's namespaces.
const CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID IPC_LOCK IPC_OWNER KILL \
    MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT \
    SYS_NICE SYS_PTRACE SYS_RESOURCE";
/// The time zone, logging, shared memory, empty devices, and the socket for proxies and monitors.
const PATHS: &str = "/dev/full /dev/log /dev/null /dev/random /dev/shm /dev/urandom /dev/zero \
    /etc/localtime /etc/timezone /run/swarm/read-only /run/systemd/journal /usr/share/zoneinfo";
/// Public files, as long as they cannot be written.
const READ_ONLY_PATHS: &str = "/etc/ssl/certs /usr/share";
/// Beginnings of the names of applications' sockets. Any other may be an engine's.
const DATA_SOCKETS: &str = "mariadb memcached mongodb mysql php redis valkey";
/// Directories among projects whose content the host runs.
const PROGRAMS: [&str; 4] = ["bin", "cni", "containerd", "sbin"];
/// File systems that a volume's options may name beside a path of the host.
const FILE_SYSTEMS: [&str; 7] = ["ceph", "cifs", "glusterfs", "nfs", "nfs4", "smb3", "tmpfs"];

/// The first reason why the tasks may have root on their host, as a message names it. Every generic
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
    let is_harmless = |name: &str| CAPABILITIES.split(' ').any(|known| known == name);
    if let Some(name) = added.find(|name| !is_harmless(name.trim_start_matches("CAP_"))) {
        return Some(format!("has the capability {name}"));
    }
    // Programs of the host trust their loopback interface and their abstract sockets.
    if spec.task.node_network == Some(NodeNetwork::Host) {
        return Some("is on the network host".into());
    }
    let path = container.mounts.iter().find_map(opening_path)?;
    Some(format!("mounts {path} of its host"))
}

/// The host's path that a mount exposes, unless that is harmless.
fn opening_path(mount: &Mount) -> Option<&str> {
    let given = match &mount.kind {
        MountKind::Bind(bind) => &bind.source,
        MountKind::Volume(volume) if has_local_device(volume) => volume.options.get("device")?,
        MountKind::Volume(volume) if is_of_host(volume) => return Some("a file system"),
        MountKind::Volume(_) | MountKind::Tmpfs(_) => return None,
    };
    (!is_harmless(&components(given), mount.read_only)).then_some(given)
}

/// Whether a volume's options may lead to the host's files in another way, as those of `overlay` do.
fn is_of_host(volume: &VolumeMount) -> bool {
    let option = |name| volume.options.get(name).map_or("", String::as_str);
    let binds = option("o").split(',').any(|flag| flag.ends_with("bind"));
    let is_known = FILE_SYSTEMS.contains(&option("type")) && !binds;
    volume.driver.is_local() && !volume.options.is_empty() && !is_known
}

fn is_harmless(path: &[&str], is_read_only: bool) -> bool {
    if path.ends_with(&["read-only", "swarm.sock"]) {
        return true;
    }
    if let Some(socket) = path.last().and_then(|name| name.strip_suffix(".sock")) {
        return DATA_SOCKETS.split(' ').any(|name| socket.starts_with(name));
    }

    let is_below = |list: &str| (list.split(' ')).any(|known| path.starts_with(&components(known)));
    is_below(PATHS) || (is_read_only && is_below(READ_ONLY_PATHS)) || is_project(path)
}

/// Whether a path is among applications' data. A home's keys and start-up files are hidden.
fn is_project(path: &[&str]) -> bool {
    let names = match path {
        ["data" | "srv", names @ ..] | ["var", "www", names @ ..] => names,
        ["media" | "mnt" | "opt" | "root", names @ ..] | ["home", _, names @ ..]
            if !names.is_empty() =>
        {
            names
        }
        _ => return false,
    };
    !names.iter().any(|name| name.starts_with('.'))
        && names.first().is_none_or(|name| !PROGRAMS.contains(name))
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
            ("/home", true, true),
            ("/home/deploy", false, true),
            ("/home/deploy/.ssh", false, true),
            ("/home/deploy/shop/uploads", false, false),
            ("/run/user/1000", false, true),
            ("/etc/wireguard", true, true),
            ("/etc/swarm", true, true),
            ("/etc/ssl/certs", true, false),
            ("/etc/ssl/certs", false, true),
            ("/opt/containerd/bin", false, true),
            ("/opt/shop", false, false),
            ("/var/www", false, false),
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
    fn most_capabilities_and_the_hosts_network_are_root() {
        for (name, network, expected) in [
            ("cap_sys_admin", None, true),
            ("ALL", None, true),
            ("NET_ADMIN", None, false),
            ("SYS_TIME", None, true),
            ("NET_BIND_SERVICE", Some(NodeNetwork::Host), true),
        ] {
            let mut spec = ServiceSpec::replicated("web", "web", 1);
            spec.task.container.capability_add.push(name.into());
            spec.task.node_network = network;
            assert_eq!(host_root(&spec).is_some(), expected, "{name}");
        }
    }
}
