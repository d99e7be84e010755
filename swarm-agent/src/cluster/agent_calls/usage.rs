//! What this node and its tasks use. CPU is the difference of two samples, which are taken only on
//! request: the last request's sample serves as the first of the next.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use swarm_agent_executor::{Container, Executor, Status};
use swarm_api::container::stats::{MemoryStats, ResourceUsage};
use swarm_model::agent_call::{HostUsage, ReplyItem, TaskUsage};
use tokio::sync::Mutex;

use crate::{
    host::{
        container_usage::read_usage,
        disk::{self, Space},
        usage::HostSample,
    },
    state::StateDir,
    worker::spec::{SERVICE_LABEL, TASK_LABEL},
};

/// The shortest time between two samples. Requests within it get the same reply.
const MIN_PERIOD: Duration = Duration::from_millis(900);
/// An average over a longer time would not show the present.
const MAX_PERIOD: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Sample {
    at: Instant,
    host: HostSample,
    disk: Space,
    /// By the task's identifier.
    tasks: BTreeMap<String, TaskSample>,
}

#[derive(Debug)]
struct TaskSample {
    at: Instant,
    /// Since the container's start.
    cpu_time: Duration,
    /// Still without the CPU.
    usage: TaskUsage,
}

/// Has the last sample, and the reply that was made from it.
#[derive(Debug, Default)]
pub(super) struct Sampler(Mutex<Option<(Sample, Vec<ReplyItem>)>>);

impl Sampler {
    pub(super) async fn usage(
        &self,
        executor: &dyn Executor,
        state: &StateDir,
    ) -> anyhow::Result<Vec<ReplyItem>> {
        let mut last = self.0.lock().await;
        if let Some((sample, items)) = &*last
            && sample.at.elapsed() < MIN_PERIOD
        {
            return Ok(items.clone());
        }
        let recent = last.take().filter(|(it, _)| it.at.elapsed() < MAX_PERIOD);
        let before = if let Some((sample, _)) = recent {
            sample
        } else {
            let first = Sample::take(executor, state).await?;
            tokio::time::sleep(MIN_PERIOD).await;
            first
        };
        let sample = Sample::take(executor, state).await?;
        let items = sample.since(&before);
        *last = Some((sample, items.clone()));
        Ok(items)
    }
}

impl Sample {
    async fn take(executor: &dyn Executor, state: &StateDir) -> anyhow::Result<Self> {
        let (containers, state) = (executor.list().await?, state.clone());
        let read = move || {
            // Labels would not do: a standalone container can have any.
            let local = state.local_tasks()?;
            let ids: Vec<&str> = local.values().map(|it| it.container_id.as_str()).collect();
            let tasks = containers.iter().filter(|it| ids.contains(&it.id.as_str()));
            let tasks = tasks.filter_map(TaskSample::read);
            anyhow::Ok(Self {
                tasks: tasks.map(|it| (it.usage.task_id.clone(), it)).collect(),
                host: HostSample::read()?,
                disk: disk::space(state.root())?,
                at: Instant::now(),
            })
        };
        tokio::task::spawn_blocking(read).await?
    }

    fn since(&self, before: &Self) -> Vec<ReplyItem> {
        let host = HostUsage {
            disk_bytes: self.disk.used,
            total_disk_bytes: self.disk.total,
            ..self.host.since(before.host)
        };
        let most = host.total_nano_cpus;
        let tasks = self.tasks.iter().map(|(id, task)| {
            // A task that has started in between has used all its time since then.
            let earlier = before.tasks.get(id).map(|it| (it.at, it.cpu_time));
            let (at, cpu_time) = earlier.unwrap_or((before.at, Duration::ZERO));
            let used = task.cpu_time.saturating_sub(cpu_time).as_nanos();
            let rate = used * 1_000_000_000 / task.at.duration_since(at).as_nanos().max(1);
            ReplyItem::TaskUsage(TaskUsage {
                nano_cpus: u64::try_from(rate).map_or(most, |rate| rate.min(most)),
                ..task.usage.clone()
            })
        });
        tasks.chain([ReplyItem::HostUsage(host)]).collect()
    }
}

impl TaskSample {
    /// `None` if the container does not run.
    fn read(container: &Container) -> Option<Self> {
        let Status::Running { pid, .. } = container.status else {
            return None;
        };
        let mut read = read_usage(container.id.as_str(), pid);
        if container.host_network {
            // The interfaces count the traffic of the whole host.
            read.networks.clear();
        }
        let label = |name: &str| container.spec.labels.get(name).cloned();
        let (task_id, name) = (label(TASK_LABEL)?, label("com.docker.swarm.task.name")?);
        let limits = &container.resources.limits;
        let usage = TaskUsage {
            name: name.strip_suffix(&format!(".{task_id}"))?.to_owned(),
            task_id,
            service_id: label(SERVICE_LABEL)?,
            service: label("com.docker.swarm.service.name")?,
            limit_nano_cpus: limits.nano_cpus.try_into().unwrap_or(0),
            limit_memory_bytes: limits.memory_bytes.try_into().unwrap_or(0),
            ..counters(&read)
        };
        Some(Self {
            at: Instant::now(),
            cpu_time: Duration::from_nanos(read.cpu.cpu_usage.total_usage),
            usage,
        })
    }
}

fn counters(read: &ResourceUsage) -> TaskUsage {
    let disk = |op: &str| {
        let counters = read.disk_bytes.iter().filter(|it| it.op == op);
        counters.map(|it| it.value).sum()
    };
    TaskUsage {
        memory_bytes: working_set(&read.memory),
        received_bytes: read.networks.values().map(|it| it.rx_bytes).sum(),
        sent_bytes: read.networks.values().map(|it| it.tx_bytes).sum(),
        read_bytes: disk("read"),
        written_bytes: disk("write"),
        pids: read.pids.current,
        ..TaskUsage::default()
    }
}

/// Without the page cache that the kernel would give up first; cgroup v1 has the first name.
fn working_set(memory: &MemoryStats) -> u64 {
    let mut names = ["total_inactive_file", "inactive_file"].into_iter();
    let cache = names.find_map(|name| memory.stats.get(name).copied());
    memory.usage - cache.filter(|cache| *cache < memory.usage).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_without_the_inactive_page_cache_with_both_cgroup_versions() {
        let used = |stats: &[(&str, u64)]| {
            working_set(&MemoryStats {
                usage: 100,
                stats: stats.iter().map(|it| (it.0.to_owned(), it.1)).collect(),
                ..MemoryStats::default()
            })
        };
        assert_eq!(
            used(&[("inactive_file", 1), ("total_inactive_file", 30)]),
            70
        );
        assert_eq!(used(&[("inactive_file", 40)]), 60);
        assert_eq!(used(&[("inactive_file", 101)]), 100);
    }
}
