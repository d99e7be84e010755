//! Where the agent looks for plugins that run by themselves.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use swarm_agent_plugin::{Directories, Plugins};

/// The directories of socket plugins. The defaults are Docker's.
#[derive(Clone, Debug, Args)]
pub(crate) struct PluginOptions {
    /// Directory in which plugins create their sockets, as NAME.sock
    #[arg(
        long = "plugin-socket-dir",
        global = true,
        env = "SWARM_PLUGIN_SOCKET_DIR",
        default_value = "/run/docker/plugins",
        value_name = "DIR"
    )]
    plugin_socket_dir: PathBuf,
    /// Directory with the addresses of plugins, as NAME.spec or NAME.json (repeatable, or separated
    /// by commas; an earlier one takes precedence)
    #[arg(
        long = "plugin-spec-dir",
        global = true,
        env = "SWARM_PLUGIN_SPEC_DIRS",
        value_delimiter = ',',
        default_value = "/etc/docker/plugins,/usr/lib/docker/plugins",
        value_name = "DIR"
    )]
    plugin_spec_dirs: Vec<PathBuf>,
    /// For tests: seconds that a plugin gets to finish the call of a crashed agent
    #[arg(long, global = true, hide = true, env = "SWARM_ORPHANED_CALL_TIMEOUT")]
    orphaned_call_timeout: Option<u64>,
}

impl PluginOptions {
    pub(crate) fn registry(&self) -> Plugins {
        let timeout = self.orphaned_call_timeout.map(Duration::from_secs);
        Plugins::with_orphaned_call_timeout(self.directories(), timeout)
    }

    pub(crate) fn directories(&self) -> Directories {
        Directories {
            sockets: Some(self.plugin_socket_dir.clone()),
            specs: self.plugin_spec_dirs.clone(),
        }
    }
}
