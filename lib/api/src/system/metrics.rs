//! Metrics in the text format of Prometheus. Those that Docker's daemon has too have its names, so
//! that dashboards made for it work.

use core::fmt::{self, Debug, Display};

pub use prometheus_client::encoding::prometheus_text::CONTENT_TYPE;
use prometheus_client::{
    collector::Collector,
    encoding::{
        DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, MetricEncoder, NoLabelSet,
        prometheus_text,
    },
    metrics::MetricType,
    registry::Registry,
};
use swarm_model::types::{ConditionKind, Node, NodeState, Task, TaskState};

use crate::{
    container::Container,
    json::enum_names::EnumName,
    system::facts::{Counts, HostFacts},
};

/// What happens to a value over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It only grows.
    Counter,
    /// It rises and falls.
    Gauge,
}

/// The value of a counter or a gauge: `u32`, `u64`, `usize` or `f64`.
pub trait Number: EncodeCounterValue + EncodeGaugeValue + Debug + Send + Sync + 'static {}

impl<T: EncodeCounterValue + EncodeGaugeValue + Debug + Send + Sync + 'static> Number for T {}

/// Observations that were sorted into buckets elsewhere.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Histogram {
    /// The sum of the observed values.
    pub sum: f64,
    /// Each bucket's upper bound, in rising order, and the observations in that bucket alone.
    pub buckets: Vec<(f64, u64)>,
}

/// The samples of one metric. The values are counted in the kernel or in the store, so the
/// library's own counters, which a program increments, do not fit.
#[derive(Debug)]
struct Family<V, const N: usize> {
    name: String,
    help: String,
    metric_type: MetricType,
    samples: Vec<([(&'static str, String); N], V)>,
    encode_value: fn(&V, MetricEncoder<'_>) -> fmt::Result,
}

impl<V: Debug + Send + Sync + 'static, const N: usize> Collector for Family<V, N> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        if self.samples.is_empty() {
            return Ok(());
        }
        let mut metric =
            encoder.encode_descriptor(&self.name, &self.help, None, self.metric_type)?;
        for (labels, value) in &self.samples {
            (self.encode_value)(value, metric.encode_family(labels)?)?;
        }
        Ok(())
    }
}

/// All metrics of one node at one moment. They are displayed in the format of [`CONTENT_TYPE`].
#[derive(Debug, Default)]
pub struct Metrics(Registry);

impl Metrics {
    /// Adds the samples of one metric, each with its labels. `name` is the one that scrapers see,
    /// so that of a counter ends in `_total`.
    pub fn add<V: Number, const N: usize>(
        &mut self,
        kind: Kind,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = ([(&'static str, String); N], V)>,
    ) {
        let gauge = Family {
            name: name.to_owned(),
            help: help.to_owned(),
            metric_type: MetricType::Gauge,
            samples: samples.into_iter().collect(),
            encode_value: |value: &V, mut encoder| encoder.encode_gauge(value),
        };
        self.0.register_collector(Box::new(match kind {
            Kind::Gauge => gauge,
            Kind::Counter => Family {
                // The encoder appends the suffix.
                name: name.strip_suffix("_total").unwrap_or(name).to_owned(),
                metric_type: MetricType::Counter,
                encode_value: |value: &V, mut encoder| {
                    encoder.encode_counter::<NoLabelSet, V, f64>(value, None)
                },
                ..gauge
            },
        }));
    }

    /// Adds a single value.
    pub fn one(&mut self, kind: Kind, name: &str, help: &str, value: impl Number) {
        self.add(kind, name, help, [([], value)]);
    }

    /// Adds the histograms of one metric, each with its labels.
    pub fn add_histograms<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = ([(&'static str, String); N], Histogram)>,
    ) {
        self.0.register_collector(Box::new(Family {
            name: name.to_owned(),
            help: help.to_owned(),
            metric_type: MetricType::Histogram,
            samples: samples.into_iter().collect(),
            encode_value: |value: &Histogram, mut encoder| {
                let count = value.buckets.iter().map(|(_, count)| count).sum();
                encoder.encode_histogram::<NoLabelSet>(value.sum, count, &value.buckets, None)
            },
        }));
    }

    /// Adds what Docker's daemon reports about its host.
    pub fn add_host(&mut self, facts: &HostFacts) {
        let labels = [
            ("architecture", &facts.architecture),
            ("daemon_id", &facts.id),
            ("graphdriver", &facts.storage_driver),
            ("kernel", &facts.kernel_version),
            ("os", &facts.operating_system),
            ("os_type", &String::from("linux")),
            ("os_version", &facts.os_version),
            ("version", &facts.agent_version),
        ];
        self.add(
            Kind::Gauge,
            "engine_daemon_engine_info",
            "The engine and the operating system it runs on",
            [(labels.map(|(name, value)| (name, value.clone())), 1_u32)],
        );
        self.one(
            Kind::Gauge,
            "engine_daemon_engine_cpus_cpus",
            "The number of CPUs of the host",
            facts.cpus,
        );
        self.one(
            Kind::Gauge,
            "engine_daemon_engine_memory_bytes",
            "The memory of the host",
            u64::try_from(facts.memory_bytes).unwrap_or_default(),
        );
    }

    /// Adds the number of containers in each state.
    pub fn add_containers(&mut self, containers: &[Container]) {
        let counts = Counts::new(containers, &[]);
        let states = [
            ("paused", counts.paused),
            ("running", counts.running),
            ("stopped", counts.stopped),
        ];
        self.add(
            Kind::Gauge,
            "engine_daemon_container_states_containers",
            "The number of containers in each state",
            states.map(|(state, count)| ([("state", state.to_owned())], count)),
        );
    }

    /// Adds the number of nodes and tasks in each state.
    pub fn add_states(&mut self, nodes: &[Node], tasks: &[Task]) {
        let states = [
            NodeState::Disconnected,
            NodeState::Down,
            NodeState::Ready,
            NodeState::Unknown,
        ];
        self.add(
            Kind::Gauge,
            "swarm_manager_nodes",
            "The number of nodes in each state",
            states.map(|state| {
                let count = nodes.iter().filter(|node| node.status.state == state);
                ([("state", state.api_name().to_owned())], count.count())
            }),
        );
        self.add(
            Kind::Gauge,
            "swarm_manager_tasks_total",
            "The number of tasks in each state",
            TaskState::ALL.map(|state| {
                let count = tasks.iter().filter(|task| task.status.state == state);
                ([("state", state.api_name().to_owned())], count.count())
            }),
        );
        self.add_waits(tasks);
    }

    /// Adds how many tasks wait for the scheduler or at the barrier before their end, and for how
    /// many a node was late there.
    fn add_waits(&mut self, tasks: &[Task]) {
        let count = |is_one: fn(&Task) -> bool| tasks.iter().filter(|task| is_one(task)).count();
        self.one(
            Kind::Gauge,
            "swarm_scheduler_unplaceable_tasks",
            "Tasks for which the scheduler has found no suitable node",
            count(|task| {
                let status = &task.status;
                task.is_wanted() && status.state == TaskState::Pending && !status.err.is_empty()
            }),
        );
        self.one(
            Kind::Gauge,
            "swarm_barrier_draining_tasks",
            "Tasks that are stopped once no node sends them new connections",
            count(|task| task.draining && task.is_wanted()),
        );
        self.one(
            Kind::Gauge,
            "swarm_barrier_overdue_tasks",
            "Tasks in the history that were stopped before all nodes had acknowledged",
            count(|task| task.status.has(ConditionKind::DrainUnacknowledged)),
        );
    }
}

/// Not OpenMetrics, which reserves the suffix `_total` for counters: several of Docker's gauges
/// have it.
impl Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        prometheus_text::encode(f, &self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_the_format_of_prometheus() {
        let mut metrics = Metrics::default();
        metrics.one(Kind::Gauge, "a_total", "How many", 1.5_f64);
        metrics.add(
            Kind::Counter,
            "b_total",
            "By place",
            [([("place", "a \"b\\c\"\n".to_owned())], 3_u64)],
        );
        let nothing: [([(&str, String); 0], u64); 0] = [];
        metrics.add(Kind::Gauge, "c", "Nothing", nothing);
        assert_eq!(
            metrics.to_string(),
            "# HELP a_total How many\n# TYPE a_total gauge\na_total 1.5\n\
             # HELP b_total By place\n# TYPE b_total counter\nb_total{place=\"a \\\"b\\\\c\\\"\\n\"} 3\n"
        );
    }

    #[test]
    fn the_buckets_of_a_histogram_are_cumulative() {
        let histogram = Histogram {
            sum: 2.5,
            buckets: vec![(0.25, 2), (0.5, 0), (f64::INFINITY, 1)],
        };
        let mut metrics = Metrics::default();
        metrics.add_histograms("t", "Time", [([("to", "db".to_owned())], histogram)]);
        let expected = r#"# HELP t Time
# TYPE t histogram
t_bucket{to="db",le="0.25"} 2
t_bucket{to="db",le="0.5"} 2
t_bucket{to="db",le="+Inf"} 3
t_sum{to="db"} 2.5
t_count{to="db"} 3
"#;
        assert_eq!(metrics.to_string(), expected);
    }

    #[test]
    fn tasks_that_wait_for_a_node_or_at_the_barrier_are_counted() {
        let task = |state, err: &str, draining| {
            let mut task = Task {
                desired_state: TaskState::Running,
                draining,
                ..Task::default()
            };
            (task.status.state, task.status.err) = (state, err.to_owned());
            task
        };
        let tasks = [
            task(TaskState::Pending, "", false),
            task(TaskState::Pending, "no suitable node", false),
            task(TaskState::Running, "", true),
            task(
                TaskState::Shutdown,
                "stopped while it may still have got new connections from a",
                false,
            ),
        ];
        let mut metrics = Metrics::default();
        metrics.add_states(&[], &tasks);
        for name in ["unplaceable", "draining", "overdue"] {
            let line = format!("_{name}_tasks 1\n");
            assert!(metrics.to_string().contains(&line), "{metrics}");
        }
    }

    #[test]
    fn every_state_is_counted_also_if_nothing_is_in_it() {
        let mut metrics = Metrics::default();
        metrics.add_states(&[Node::default()], &[]);
        let text = metrics.to_string();
        assert!(text.contains("swarm_manager_nodes{state=\"unknown\"} 1\n"));
        assert!(text.contains("swarm_manager_nodes{state=\"ready\"} 0\n"));
        assert!(text.contains("swarm_manager_tasks_total{state=\"running\"} 0\n"));
    }
}
