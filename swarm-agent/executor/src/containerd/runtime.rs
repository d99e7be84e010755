//! What the node's options choose in containerd: the OCI runtime, the snapshotter, default ulimits.

use std::fs;
use std::path::{Path, PathBuf};

use containerd_client::services::v1::container::Runtime as StoredRuntime;
use containerd_client::services::v1::introspection_client::IntrospectionClient;
use containerd_client::services::v1::{Plugin, PluginsRequest};
use prost::Message;
use prost_types::Any;
use swarm_executor_base::sys::blocking::blocking;
use swarm_model::types::Ulimit;

use super::client::Api;
use super::deadline::process_file;
use super::{ContainerdConfig, Engine, cgroup};
use crate::executor::Runtime;
use crate::host::apparmor::AppArmor;
use crate::host::{HostFeatures, cgroup_tree};
use crate::{Error, host};

pub(crate) const RUNC: &str = "runc";
/// The bit in a mask of capabilities.
const CAP_SYS_RESOURCE: u64 = 1 << 24;
const SHIM_PREFIX: &str = "io.containerd.";
const RUNC_SHIM: &str = "io.containerd.runc.v2";

/// The fields that are used of containerd's `api/types/runc/options/oci.proto`.
#[derive(Message)]
struct RuncOptions {
    #[prost(string, tag = "6")]
    binary_name: String,
    #[prost(bool, tag = "9")]
    systemd_cgroup: bool,
}

/// Whether a container may choose this runtime. A path would let it name any binary of the host.
pub(super) fn is_selectable(runtime: &str, config: &ContainerdConfig) -> bool {
    let is_shim = runtime.starts_with(SHIM_PREFIX) && !runtime.contains('/');
    is_shim || runtime == RUNC || runtime == config.runtime || config.runtimes.contains_key(runtime)
}

/// A shim such as `io.containerd.kata.v2`, or a binary with runc's command line for runc's shim.
pub(super) fn stored_runtime(runtime: &str, cgroups_path: &str) -> StoredRuntime {
    // Under the name of its shim, runc needs the option for systemd too.
    let runtime = if runtime == RUNC_SHIM { RUNC } else { runtime };
    let is_shim = runtime.starts_with(SHIM_PREFIX);
    let options = RuncOptions {
        binary_name: runtime.to_owned(),
        systemd_cgroup: cgroup_tree::scope(cgroups_path).is_some(),
    };
    StoredRuntime {
        name: if is_shim { runtime } else { RUNC_SHIM }.to_owned(),
        options: (!is_shim && (runtime != RUNC || options.systemd_cgroup)).then(|| Any {
            type_url: "containerd.runc.v1.Options".to_owned(),
            value: options.encode_to_vec(),
        }),
    }
}

/// The operator's defaults, and a limit of open files if that is not among them.
pub(super) async fn default_ulimits(config: &ContainerdConfig) -> Vec<Ulimit> {
    let open_files = open_files(&config.socket).await.map(|limit| Ulimit {
        name: "nofile".to_owned(),
        soft: limit,
        hard: limit,
    });
    let named = config.default_ulimits.iter().cloned();
    open_files.into_iter().chain(named).collect()
}

async fn open_files(socket: &Path) -> Option<i64> {
    host::open_files(&process_file(socket, "limits").await?)
}

/// What the kernel offers, and what containerd can pass on of it.
pub(super) async fn host_features(config: &ContainerdConfig) -> HostFeatures {
    let status = process_file(&config.socket, "status").await;
    let missing = status.and_then(|status| host::missing_capabilities(&status));
    let users = fs::read_to_string("/proc/self/uid_map");
    let is_in_user_namespace =
        users.is_ok_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"]));
    HostFeatures {
        missing_capabilities: missing.unwrap_or(0),
        refuses_negative_oom_scores: is_in_user_namespace
            || missing.is_none_or(|mask| mask & CAP_SYS_RESOURCE != 0),
        memory_bytes: cgroup::shared_memory(&config.cgroup_parent),
        ..HostFeatures::read(Path::new("/"))
    }
}

impl Api {
    /// Fails if containerd has no such snapshotter, or could not initialize it.
    pub(super) async fn snapshotter(&self, name: &str) -> Result<Plugin, Error> {
        let filters = vec!["type==io.containerd.snapshotter.v1".to_owned()];
        let mut client = IntrospectionClient::new(self.channel());
        let listed = client
            .plugins(self.request(PluginsRequest { filters }))
            .await;
        let all = listed.map_err(self.failed("list plugins"))?;
        let all = all.into_inner().plugins;
        let reason = match all.iter().find(|plugin| plugin.id == name) {
            None => "containerd does not have it",
            Some(plugin) => match &plugin.init_err {
                None => return Ok(plugin.clone()),
                Some(error) => error.message.as_str(),
            },
        };
        let usable = all.iter().filter(|plugin| plugin.init_err.is_none());
        Err(Error::Snapshotter {
            name: name.to_owned(),
            reason: reason.to_owned(),
            usable: usable.map(|plugin| plugin.id.clone()).collect(),
        })
    }
}

impl Engine {
    pub(super) async fn runtime(&self) -> Result<Runtime, Error> {
        let version = self.api.version().version(self.api.request(())).await;
        let version = version.map_err(self.api.failed("version"))?.into_inner();
        Ok(Runtime {
            name: "containerd".to_owned(),
            version: version.version,
            revision: version.revision,
            init_binary: self.init_binary.clone(),
            apparmor: !self.apparmor.profile(false).is_empty(),
            cgroup_namespace: self.host.cgroup_v2,
            systemd_cgroups: self.host.systemd_cgroups,
            missing_limits: self.host.missing_limits.clone(),
            warnings: self.warnings(),
        })
    }

    /// The directories of the content store and of the snapshotter, as far as containerd exports them.
    pub(super) async fn data_directories(&self) -> Result<Vec<PathBuf>, Error> {
        let snapshotter = &self.config.snapshotter;
        let filters = vec![
            "type==io.containerd.content.v1".to_owned(),
            format!("type==io.containerd.snapshotter.v1,id=={snapshotter}"),
        ];
        let request = self.api.request(PluginsRequest { filters });
        let listed = IntrospectionClient::new(self.api.channel())
            .plugins(request)
            .await;
        let plugins = listed
            .map_err(self.api.failed("list plugins"))?
            .into_inner()
            .plugins;
        let roots = plugins.iter().filter_map(|it| it.exports.get("root"));
        Ok(roots.map(PathBuf::from).collect())
    }

    /// What containers lack on this host.
    pub(super) fn warnings(&self) -> Vec<String> {
        let limits = self.host.missing_limits.iter().map(|limit| limit.warning());
        let all = limits.chain(self.apparmor.warning());
        all.map(str::to_owned).collect()
    }
}

/// Makes sure that a process can be started with the AppArmor profile of its container.
pub(super) fn ensure_profile(apparmor: &AppArmor, profile: &str) -> Result<(), Error> {
    if profile.is_empty() {
        return Ok(());
    }
    blocking(|| apparmor.ensure(profile))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_runtime_is_a_shim_or_a_binary_for_the_shim_of_runc() {
        for (runtime, shim, binary) in [
            ("runc", RUNC_SHIM, None),
            ("crun", RUNC_SHIM, Some("crun")),
            ("io.containerd.kata.v2", "io.containerd.kata.v2", None),
        ] {
            let stored = stored_runtime(runtime, "/swarm/c1");
            let decode = |any: Any| RuncOptions::decode(&any.value[..]).unwrap().binary_name;
            assert_eq!(stored.name, shim);
            assert_eq!(stored.options.map(decode).as_deref(), binary);
        }
    }

    #[test]
    fn runc_uses_systemd_only_for_a_scope() {
        for (runtime, cgroups_path, uses_systemd) in [
            ("runc", "a.slice:swarm:c1", true),
            (RUNC_SHIM, "a.slice:swarm:c1", true),
            ("crun", "/a.slice/c1", false),
        ] {
            let options = stored_runtime(runtime, cgroups_path).options.unwrap();
            let options = RuncOptions::decode(&options.value[..]).unwrap();
            assert_eq!(options.systemd_cgroup, uses_systemd, "{cgroups_path}");
        }
    }
}
