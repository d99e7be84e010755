//! Gets the value of a secret from its driver, for the node of a task. Nothing is kept.

use swarm_manager_core::secret_drivers;
use swarm_model::{
    agent_call::PluginMethod,
    error::ControlError,
    id::{FileId, NodeId, TaskId},
    requests::SecretReply,
};

use super::call_plugin;
use crate::daemon::Running;

pub(super) async fn get(
    running: &Running,
    caller: &NodeId,
    task: &TaskId,
    secret: &FileId,
) -> Result<SecretReply, ControlError> {
    // A new leader may not have applied the task yet, and an old one may have missed its end.
    running.raft.linearize().await?;
    let (plugin, request) = {
        let store = running.raft.store().read();
        secret_drivers::request(&store, caller, task, secret)?
    };
    let reply = call_plugin(running, &plugin, PluginMethod::GetSecret, &request).await;
    let value = reply.and_then(|reply| secret_drivers::value_in(&plugin, &reply));
    Ok(value.map_or_else(SecretReply::Failure, SecretReply::Value))
}
