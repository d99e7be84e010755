//! What a node and its tasks use. CPU is in billionths of a core, as in a specification, and an
//! average over the last seconds.

use alloc::string::String;

use serde::{Deserialize, Serialize};

/// The whole host, with the processes that belong to no task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostUsage {
    pub nano_cpus: u64,
    pub total_nano_cpus: u64,
    /// Without what the kernel can reclaim.
    pub memory_bytes: u64,
    pub total_memory_bytes: u64,
    /// The file system of the state directory, as `df` counts it. Both are 0 if unknown.
    pub disk_bytes: u64,
    pub total_disk_bytes: u64,
}

/// A task whose container runs. The serde names are the JSON of the Engine API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskUsage {
    #[serde(rename = "TaskID")]
    pub task_id: String,
    /// `service.slot`.
    pub name: String,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The service's name.
    pub service: String,
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: u64,
    /// 0 without a limit.
    #[serde(rename = "LimitNanoCPUs")]
    pub limit_nano_cpus: u64,
    /// Without the inactive page cache, as in `docker stats`.
    pub memory_bytes: u64,
    /// 0 without a limit.
    pub limit_memory_bytes: u64,
    /// Network traffic since the start.
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Block I/O since the start.
    pub read_bytes: u64,
    pub written_bytes: u64,
    #[serde(rename = "PIDs")]
    pub pids: u64,
}
