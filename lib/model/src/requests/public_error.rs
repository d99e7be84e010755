//! The part of a task's error that the roles below `admin` may read. An error of a container's
//! start can quote its command, a mount's options or the address of a log collector, and so a
//! password. Only texts that are known to be harmless pass.

use alloc::{string::String, vec::Vec};

use crate::types::{Task, TaskState};

const WITHHELD: &str = "only the role admin can read this error, which may quote the specification";
/// The reason of a failed pull follows the image in brackets, and can name a proxy.
const NO_IMAGE: &str = "No such image: ";
/// How the harmless texts begin.
const HARMLESS: [&str; 13] = [
    "task: non-zero exit (",
    "ejected: ",
    "port ",
    "log lines ",
    "volume ",
    "started without ",
    "waiting for an earlier task ",
    "assigned node no longer meets constraints",
    "container vanished ",
    "no command specified",
    "no suitable node",
    "update waiting for ",
    crate::devices::NOT_ALLOWED,
];

/// The error up to its first part that is not known to be harmless.
pub fn public_error(task: &Task) -> String {
    let error = &task.status.err;
    // Until a task has a node, only the managers write its status, but they quote network plugins.
    let quotes_plugin = error.starts_with("network ") && error.contains(": ");
    let is_own = task.status.state < TaskState::Assigned && !quotes_plugin;
    if is_own || error.is_empty() {
        return error.clone();
    }
    let mut shown = Vec::new();
    for part in error.split("; ") {
        if HARMLESS.iter().any(|start| part.starts_with(start)) {
            shown.push(part);
            continue;
        }
        let image = part
            .split(" (")
            .next()
            .filter(|it| it.starts_with(NO_IMAGE));
        shown.push(image.unwrap_or(WITHHELD));
        break;
    }
    shown.join("; ")
}

#[cfg(test)]
mod tests {
    use alloc::{borrow::ToOwned as _, format};

    use super::*;

    #[test]
    fn only_texts_that_cannot_quote_a_password_are_public() {
        let public = |state, error: &str| {
            let mut task = Task::default();
            (task.status.state, task.status.err) = (state, error.to_owned());
            public_error(&task)
        };
        for (state, error) in [
            (TaskState::New, "no address is free"),
            (TaskState::Pending, "no suitable node (a; b)"),
            (TaskState::Running, ""),
            (TaskState::Failed, "task: non-zero exit (3)"),
        ] {
            assert_eq!(public(state, error), error);
        }
        let mount = "failed to mount local volume: mount //a:key@b; volume key";
        assert_eq!(public(TaskState::Rejected, mount), WITHHELD);
        assert_eq!(public(TaskState::New, "network a: bad key"), WITHHELD);
        assert_eq!(
            public(TaskState::Running, &format!("ejected: a; {mount}")),
            format!("ejected: a; {WITHHELD}")
        );
        let pull = "No such image: web:2 (proxy a:key@b is unreachable; port 1)";
        assert_eq!(public(TaskState::Rejected, pull), "No such image: web:2");
    }
}
