//! This node's properties, disk usage and metrics.

use async_trait::async_trait;
use swarm_api::system::{disk_usage::DiskSizes, facts::HostFacts, metrics::Metrics};
use swarm_model::agent_call::DiagnosticFile;

use super::HostError;

/// What the routes need of this node's properties, disk usage and metrics.
#[async_trait]
pub trait System: Send + Sync + 'static {
    /// The host's properties for `/info` and `/version`.
    async fn facts(&self) -> HostFacts;

    /// Measures what containers and volumes use of the disk.
    async fn disk_usage(&self) -> Result<DiskSizes, HostError>;

    /// Adds the metrics of this node's data path and, on a manager, of its Raft log.
    async fn collect_metrics(&self, metrics: &mut Metrics) -> Result<(), HostError>;

    /// This node's files for a bug report, with the redacted end of each log.
    async fn diagnostics(&self, max_log_bytes: u64) -> Vec<DiagnosticFile>;
}
