//! The data of a service that no move takes along. Under `keep` and `move` it holds the task on its
//! node, and under `auto` the task prefers that node.

use alloc::{format, string::String, vec::Vec};

use super::{
    inherited::passes_on,
    mounts::{mounted, prototype},
};
use crate::{
    constraint::Constraint,
    labels::volume::{STANDBY, standby},
    types::{
        ContainerSpec, Mount, MountKind, Node, Service, ServiceSpec, Task, VolumeMount, is_below,
    },
};

/// Directories whose content belongs to the running host, such as its sockets and devices.
const VOLATILE: [&str; 6] = ["/dev", "/proc", "/run", "/sys", "/tmp", "/var/run"];

/// The writable bind mounts and the volumes on a device of the node, as messages name them. The
/// source on the host is left out, because every role reads these messages.
pub fn local_data(container: &ContainerSpec) -> impl Iterator<Item = String> {
    let mounts = container.mounts.iter();
    let local = mounts.filter(|mount| local_source(mount).is_some());
    local.map(|mount| match &mount.kind {
        MountKind::Volume(_) => format!("the device of the volume at {}", mount.target),
        MountKind::Bind(_) | MountKind::Tmpfs(_) => format!("the bind mount at {}", mount.target),
    })
}

/// The path on the host of a mount that is among [`local_data`].
pub fn local_source(mount: &Mount) -> Option<&str> {
    let source = match &mount.kind {
        MountKind::Bind(bind) if is_host_directory(&bind.source) => &bind.source,
        MountKind::Volume(volume) if has_local_device(volume) => volume.options.get("device")?,
        MountKind::Bind(_) | MountKind::Volume(_) | MountKind::Tmpfs(_) => return None,
    };
    (!mount.read_only).then_some(source)
}

/// Whether a path of the host is in a directory whose content ends with the running host.
pub fn is_volatile(path: &str) -> bool {
    let mut directories = VOLATILE.into_iter();
    directories.any(|directory| is_below(path, directory))
}

/// Whether the source of a bind mount may have data that lasts.
pub fn is_host_directory(path: &str) -> bool {
    let is_socket = matches!(path.rsplit_once('.'), Some((_, "sock" | "socket")));
    !is_volatile(path) && !is_socket
}

/// Whether a volume's options name a device of the node. That of a share begins with `:`, `//` or a host.
pub fn has_local_device(volume: &VolumeMount) -> bool {
    let option = |name| volume.options.get(name).map_or("", String::as_str);
    let (device, is_shared) = (
        option("device"),
        ["ceph", "nfs", "nfs4"].contains(&option("type")),
    );
    volume.driver.is_local() && device.starts_with('/') && !device.starts_with("//") && !is_shared
}

/// The anonymous volume that only the task's image declares, as messages name it, unless the next
/// task inherits it.
pub fn image_volume(task: &Task) -> Option<String> {
    let container = task
        .status
        .container
        .as_ref()
        .filter(|it| it.image_volume && !passes_on(task, &it.image_volume_path))?;
    Some(match container.image_volume_path.as_str() {
        "" => String::from("a VOLUME of the image"),
        path => format!("the image's VOLUME {path}"),
    })
}

/// The warnings of a deployment about what its standby label does not copy.
pub(super) fn by_standby(spec: &ServiceSpec, nodes: &[Node]) -> Vec<String> {
    if !matches!(standby(&spec.annotations.labels), Ok(Some(_))) {
        return Vec::new();
    }
    let data = local_data(&spec.task.container);
    let mut warnings: Vec<String> = data
        .map(|it| format!("{STANDBY} does not copy {it}"))
        .collect();
    let service = Service {
        spec: spec.clone(),
        ..Service::default()
    };
    let constraints = Constraint::parse_all(&spec.task.placement.constraints);
    let fitting = nodes
        .iter()
        .filter(|node| constraints.iter().all(|it| it.matches(node)));
    if spec.mode.is_per_node() || mounted(&prototype(&service, 1)).is_empty() {
        warnings.push(format!("{STANDBY} has no effect: it copies the named local volumes of a service that is not global"));
    } else if fitting.count() < 2 {
        warnings.push(format!(
            "{STANDBY} needs a second node that can run the service: there is no copy until then"
        ));
    }
    warnings
}

/// Whether a container writes to nothing that its successor would need.
pub fn is_stateless(container: &ContainerSpec) -> bool {
    let mut writable = container.mounts.iter().filter(|mount| !mount.read_only);
    writable.all(|mount| match &mount.kind {
        MountKind::Tmpfs(_) => true,
        MountKind::Bind(bind) => is_volatile(&bind.source),
        MountKind::Volume(volume) => volume.source.is_empty() && volume.is_directory(),
    })
}
