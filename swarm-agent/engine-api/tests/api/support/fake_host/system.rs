//! A fake of [`System`].

use std::collections::BTreeMap;

use async_trait::async_trait;
use swarm_agent_engine_api::System;
use swarm_api::system::{
    disk_usage::DiskSizes,
    facts::HostFacts,
    metrics::{Kind, Metrics},
};
use swarm_model::agent_call::DiagnosticFile;

use super::{FakeHost, Result};

#[async_trait]
impl System for FakeHost {
    async fn facts(&self) -> HostFacts {
        HostFacts {
            id: "b15617a1-499f-4152-a3b2-d87c1a1b4932".to_owned(),
            hostname: "refnode2".to_owned(),
            agent_version: "0.1.0".to_owned(),
            kernel_version: "6.18.44".to_owned(),
            operating_system: "Debian GNU/Linux".to_owned(),
            architecture: "x86_64".to_owned(),
            cpus: 2,
            memory_bytes: 25_276_510_208,
            state_dir: "/var/lib/swarm".to_owned(),
            storage_driver: "overlayfs".to_owned(),
            containerd_version: "1.6.20".to_owned(),
            cgroup_version: "2".to_owned(),
            insecure_registries: vec!["127.0.0.1:5000".to_owned()],
            ..HostFacts::default()
        }
    }

    async fn disk_usage(&self) -> Result<DiskSizes> {
        let volumes = self.0.lock().volumes.clone().into_iter();
        Ok(DiskSizes {
            containers: BTreeMap::new(),
            volumes: volumes.map(|volume| (volume.name, 2_000_000)).collect(),
        })
    }

    async fn collect_metrics(&self, metrics: &mut Metrics) -> Result<()> {
        metrics.one(Kind::Gauge, "fake", "Of this node alone", 7_u32);
        Ok(())
    }

    /// The log has what the host was asked to do.
    async fn diagnostics(&self, _max_log_bytes: u64) -> Vec<DiagnosticFile> {
        vec![DiagnosticFile {
            name: DiagnosticFile::AGENT_LOG.to_owned(),
            text: self.0.lock().asked.join("\n"),
            error: String::new(),
        }]
    }
}
