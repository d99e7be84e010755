//! Secrets whose values come from a plugin.
//!
//! ```text
//!   a node prepares a task ─► the leader checks the claim ─► the leader's agent ─► the plugin
//! ```
//!
//! The store and the assignments only say that a secret has a driver. Its value is the reply to one
//! request of one task, so no manager keeps it, and nothing else waits for the plugin.

mod protocol;
#[cfg(test)]
mod tests;

use alloc::{format, string::String};

use swarm_model::{
    error::{Code, ControlError},
    id::{FileId, NodeId, TaskId},
    store::Store,
    types::{FileKind, Task},
};

pub use self::protocol::{Request, value_in};

/// The plugin to call for a node that wants a secret's value, and the request. Refuses unless the
/// task is the caller's, has not ended, and uses the secret.
pub fn request(
    store: &Store,
    caller: &NodeId,
    task: &TaskId,
    secret: &FileId,
) -> Result<(String, Request), ControlError> {
    let denied = |text| ControlError::new(Code::PermissionDenied, text);
    let is_callers = |task: &&Task| task.node == *caller && !task.status.state.is_terminal();
    let Some(task) = store.task(task).filter(is_callers) else {
        let text = format!("task {task} is not assigned to node {caller}");
        return Err(denied(text));
    };
    let mut used = task.spec.container.secrets.iter();
    let is_used = used.any(|reference| reference.file == *secret);
    let found = store.file(FileKind::Secret, secret).filter(|_| is_used);
    let Some((spec, driver)) = found.and_then(|it| Some((&it.spec, it.spec.driver.as_ref()?)))
    else {
        let text = format!("task {} has no secret {secret} with a driver", task.id);
        return Err(denied(text));
    };
    Ok((driver.name.clone(), Request::new(&spec.annotations, task)))
}
