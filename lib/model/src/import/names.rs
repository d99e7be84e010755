//! The names of the volumes and containers that an import creates or looks for.

use alloc::{
    format,
    string::{String, ToString as _},
};

use crate::spec_templates::Context;
use crate::types::{Annotations, NodeDescription, Task};

/// Where a holder mounts its volume.
pub const HELD_AT: &str = "/swarm-import";
/// Leaves room for a suffix within the 255 bytes of a name.
const MAX_STEM: usize = 180;

fn stem(text: &str) -> String {
    let allowed = |it: char| it.is_ascii_alphanumeric() || "_.-".contains(it);
    let replaced = text.chars().map(|it| if allowed(it) { it } else { '-' });
    replaced.take(MAX_STEM).collect()
}

/// Whether dockerd has chosen this name of a volume.
pub fn is_anonymous(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Our name for the anonymous volume that a task of `service` has at `target`.
pub fn saved_name(service: &str, target: &str, volume: &str) -> String {
    let stem = stem(&format!("{service}-{}", target.trim_matches('/')));
    format!("{stem}-{}", volume.get(..12).unwrap_or(volume))
}

/// The start of the names of holders: containers that keep dockerd from removing the anonymous
/// volumes of a service's tasks. The volume's [`saved_name`] follows.
pub fn holder_prefix(service_id: &str) -> String {
    format!("swarm-import-{service_id}-")
}

/// The start of the names that the content of a volume gets when it is set aside. A number follows.
pub fn aside_prefix(volume: &str) -> String {
    format!("{}-replaced-", stem(volume))
}

/// The volume that a template names for one slot. `None` if the template is invalid.
pub fn slot_volume(
    template: &str,
    service: &Annotations,
    hostname: &str,
    slot: u64,
) -> Option<String> {
    let mut task = Task {
        service_annotations: service.clone(),
        slot,
        ..Task::default()
    };
    // A hostname has the same placeholders as the source of a mount.
    task.spec.container.hostname = template.to_string();
    let node = NodeDescription {
        hostname: hostname.to_string(),
        ..NodeDescription::default()
    };
    let (task, node) = (&task, &node);
    Context { task, node }.hostname().ok()
}
