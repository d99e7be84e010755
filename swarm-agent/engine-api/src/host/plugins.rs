//! This node's managed plugins.

use async_trait::async_trait;
use futures::stream::BoxStream;
use swarm_api::plugin::{Plugin, PluginPrivilege};
use swarm_model::image_reference::ImageReference;

use super::{FileStream, HostError, PullEvent, PushEvent};

/// What a pulled plugin becomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PluginTarget {
    /// A new plugin with this name.
    New(String),
    /// The next version of the plugin with this identifier.
    Upgrade(String),
}

/// A change of an installed plugin.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub enum PluginChange {
    /// Starts it, and waits for its socket.
    Enable {
        /// The limit of each call to it. Zero leaves each call its own.
        timeout_seconds: u64,
    },
    /// Stops it.
    Disable {
        /// Also if it is in use.
        force: bool,
    },
    /// Applies the arguments of `plugin set`.
    Set(#[debug(skip)] Vec<String>),
    /// Removes it with its files.
    Remove {
        /// Also if it is enabled or in use.
        force: bool,
    },
}

/// What the routes need of this node's managed plugins. `auth` is the client's `X-Registry-Auth`.
#[async_trait]
pub trait Plugins: Send + Sync + 'static {
    /// The installed plugins.
    fn plugins(&self) -> Vec<Plugin>;

    /// The privileges that a plugin in a registry needs.
    async fn privileges(
        &self,
        remote: &ImageReference,
        auth: &str,
    ) -> Result<Vec<PluginPrivilege>, HostError>;

    /// Makes a plugin of an archive with `config.json` and `rootfs`, and returns its identifier.
    async fn create(&self, name: &str, archive: FileStream) -> Result<String, HostError>;

    /// Installs or upgrades a plugin. Dropping the stream cancels the pull.
    fn pull(
        &self,
        remote: &ImageReference,
        auth: &str,
        granted: Vec<PluginPrivilege>,
        target: PluginTarget,
    ) -> BoxStream<'static, PullEvent>;

    /// Pushes a plugin under its name. Dropping the stream cancels the push.
    fn push(&self, plugin: &Plugin, auth: &str) -> BoxStream<'static, PushEvent>;

    /// Changes a plugin. The change runs to its end even if the caller stops waiting.
    async fn change(&self, id: &str, change: PluginChange) -> Result<(), HostError>;
}
