//! [`System`]: the host's properties, its disk usage and its metrics.

use std::time::Duration;

use async_trait::async_trait;
use swarm_agent_engine_api::{HostError, System};
use swarm_agent_executor::{self as executor, Limit};
use swarm_api::system::{
    disk_usage::DiskSizes,
    facts::{HostFacts, MissingLimits},
    metrics::{Kind, Metrics},
};
use swarm_model::agent_call::DiagnosticFile;

use super::{LocalHost, metrics};
use crate::cluster::{
    agent_calls::{diagnostics, verify},
    membership::failed,
};

/// Most commands begin with `/info`, so it does not wait long for a containerd that hangs.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(3);

#[async_trait]
impl System for LocalHost {
    async fn facts(&self) -> HostFacts {
        let mut facts = self.member.parts().facts.engine.clone();
        facts.socket_plugins = self.member.parts().plugins.socket_names();
        if let Ok(Ok(runtime)) =
            tokio::time::timeout(RUNTIME_TIMEOUT, self.executor().runtime()).await
        {
            add_runtime(&mut facts, runtime);
        }
        facts
    }

    async fn disk_usage(&self) -> Result<DiskSizes, HostError> {
        let measured = self.executor().disk_usage().await;
        let measured = measured.map_err(|error| failed("computing the disk usage", &error))?;
        let containers = measured.containers.into_iter();
        Ok(DiskSizes {
            containers: containers
                .map(|(id, size)| (id.to_string(), size))
                .collect(),
            volumes: measured.volumes,
        })
    }

    async fn collect_metrics(&self, metrics: &mut Metrics) -> Result<(), HostError> {
        let probes = self.executor().probe_counts();
        metrics.one(
            Kind::Counter,
            "engine_daemon_health_checks_total",
            "Health probes of containers",
            probes.all,
        );
        metrics.one(
            Kind::Counter,
            "engine_daemon_health_checks_failed_total",
            "Health probes whose command could not be run",
            probes.errors,
        );
        metrics::add(&self.member, metrics).await
    }

    async fn diagnostics(&self, max_log_bytes: u64) -> Vec<DiagnosticFile> {
        let verify = async { verify(&self.member.plane().await?).await };
        let options = &self.member.parts().options;
        diagnostics::collect(options, self.executor(), verify, max_log_bytes).await
    }
}

/// Adds what the executor knows about the host.
fn add_runtime(facts: &mut HostFacts, runtime: executor::Runtime) {
    let lacks = |limit| runtime.missing_limits.contains(&limit);
    facts.missing_limits = MissingLimits {
        memory: lacks(Limit::Memory),
        swap: lacks(Limit::Swap),
        cpu: lacks(Limit::Cpu),
        pids: lacks(Limit::Pids),
    };
    facts.containerd_version = runtime.version;
    facts.init_binary = runtime.init_binary.display().to_string();
    facts.apparmor = runtime.apparmor;
    facts.cgroup_namespace = runtime.cgroup_namespace;
    facts.systemd_cgroups = runtime.systemd_cgroups;
    facts.warnings = runtime.warnings;
}

#[cfg(test)]
mod tests {
    use swarm_model::time::Timestamp;

    use super::*;

    #[test]
    fn info_shows_what_isolates_containers_and_what_the_kernel_lacks() {
        use swarm_api::system::{
            facts::{Counts, SwarmInfo},
            info::Info,
        };

        let mut facts = HostFacts {
            default_runtime: String::from("crun"),
            runtimes: [(String::from("gpu"), String::from("/bin/gpu"))].into(),
            ..HostFacts::default()
        };
        let runtime = executor::Runtime {
            apparmor: true,
            cgroup_namespace: true,
            systemd_cgroups: true,
            missing_limits: [Limit::Swap].into(),
            warnings: vec![String::from("No swap limit support")],
            ..executor::Runtime::default()
        };
        add_runtime(&mut facts, runtime);
        let (swarm, counts) = (SwarmInfo::default(), Counts::new(&[], &[]));
        let info = Info::new(&facts, swarm, counts, Vec::new(), Timestamp::default());
        let options = "name=apparmor name=seccomp,profile=builtin name=cgroupns";
        assert_eq!(info.security_options.join(" "), options);
        assert_eq!((info.memory_limit, info.swap_limit), (true, false));
        assert_eq!(info.warnings.unwrap(), ["WARNING: No swap limit support"]);
        assert_eq!(info.default_runtime, "crun");
        assert_eq!(
            info.runtimes.keys().collect::<Vec<_>>(),
            ["crun", "gpu", "runc"]
        );
        assert_eq!(info.runtimes["gpu"]["path"], "/bin/gpu");
        assert_eq!(info.cgroup_driver, "systemd");
    }
}
