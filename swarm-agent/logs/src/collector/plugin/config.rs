//! The agent's part: it finds the plugin, and writes down what the log shim needs.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_agent_plugin::{Kind, Location, Plugins};
use swarm_executor_base::Error;
use swarm_model::logs::driver;
use swarm_model::types::LogDriver;

/// After a boot, a socket plugin's service may start later than the agent.
const ABSENCE_TIMEOUT: Duration = Duration::from_secs(10);
const CAPABILITIES_TIMEOUT: Duration = Duration::from_secs(5);

/// What a plugin is told about a container: moby's `logger.Info`.
#[derive(derive_more::Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Info {
    #[debug(skip)]
    pub config: BTreeMap<String, String>,
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    /// It begins with a slash.
    pub container_name: String,
    pub container_entrypoint: String,
    pub container_args: Vec<String>,
    #[serde(rename = "ContainerImageID")]
    pub container_image_id: String,
    pub container_image_name: String,
    /// RFC 3339.
    pub container_created: String,
    #[debug(skip)]
    pub container_env: Vec<String>,
    pub container_labels: BTreeMap<String, String>,
    /// Empty for plugins.
    pub log_path: String,
    pub daemon_name: String,
}

/// A container's plugin, in the log shim's configuration.
#[derive(Debug, Serialize, Deserialize)]
pub struct Config {
    pub(super) location: Location,
    pub(super) info: Info,
    /// With dockerd, such a plugin would serve `logs`.
    pub can_read_logs: bool,
}

impl Config {
    /// Waits a while for a plugin that is absent.
    pub async fn new(plugins: &Plugins, name: &str, info: Info) -> Result<Self, Error> {
        let found = plugins.wait_for(name, Kind::Log, ABSENCE_TIMEOUT).await;
        let plugin = found.map_err(|error| Error::Logger {
            reason: error.to_string(),
        })?;
        // The method is optional, and dockerd ignores its errors too.
        let asking = plugin.call("LogDriver.Capabilities", &(), CAPABILITIES_TIMEOUT);
        let reply: Value = asking.await.unwrap_or_default();
        Ok(Self {
            location: plugin.location(),
            info,
            can_read_logs: reply["Cap"]["ReadLogs"] == true,
        })
    }
}

/// Refuses a new container whose driver is a plugin that this node lacks.
pub async fn check(plugins: &Plugins, driver: Option<&LogDriver>) -> Result<(), Error> {
    let Some(name) = driver.and_then(driver::plugin) else {
        return Ok(());
    };
    let found = plugins.get(name, Kind::Log).await;
    found.map(drop).map_err(|error| Error::InvalidSetting {
        reason: format!("error looking up logging plugin {name}: {error}"),
    })
}
