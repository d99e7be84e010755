//! As in Docker, a log plugin is in use while one of its containers runs.

use swarm_agent_executor::{Container, Status};
use swarm_agent_plugin::Kind;
use swarm_api::HttpError;
use swarm_model::{logs::driver, types::is_plugin_named};

use super::{ManagedPlugins, conflict, failed, store::Stored};

impl ManagedPlugins {
    pub(super) async fn check_no_logs(
        &self,
        plugin: &Stored,
        force: bool,
    ) -> Result<(), HttpError> {
        let (name, types) = (&plugin.record.name, &plugin.config.interface.types);
        let is_for_logs = (types.iter()).any(|it| Kind::of_interface(it) == Some(Kind::Log));
        if force || !is_for_logs {
            return Ok(());
        }
        let uses = |container: &&Container| {
            let wanted = container.log_driver.as_ref().and_then(driver::plugin);
            matches!(container.status, Status::Running { .. })
                && wanted.is_some_and(|it| is_plugin_named(name, it) || it == plugin.id.as_str())
        };
        let all = self.executor.list().await;
        let all = all.map_err(failed("find the containers of", name))?;
        let users: Vec<_> = all.iter().filter(uses).map(|it| it.name.as_str()).collect();
        if users.is_empty() {
            return Ok(());
        }
        let users = users.join(", ");
        Err(conflict(format!(
            "plugin {name} is in use by these containers: {users}"
        )))
    }
}
