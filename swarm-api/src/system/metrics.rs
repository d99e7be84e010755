//! Metrics in the text format of Prometheus. Those that Docker's daemon has too have its names, so
//! that dashboards made for it work.

use core::fmt::Display;

use swarm_core::{
    model::{Node, NodeState, Task, TaskState},
    orchestrator::NOT_ACKNOWLEDGED,
};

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

/// All metrics of one node at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metrics(String);

impl Metrics {
    /// Adds the samples of one metric, each with its labels.
    pub fn add<V: Display, const N: usize>(
        &mut self,
        kind: Kind,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = ([(&'static str, String); N], V)>,
    ) {
        let mut samples = samples.into_iter().peekable();
        if samples.peek().is_none() {
            return;
        }
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
        };
        self.push(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        for (labels, value) in samples {
            let labels: Vec<String> = labels
                .iter()
                .map(|(label, text)| format!("{label}=\"{}\"", escaped(text)))
                .collect();
            let labels = match labels.as_slice() {
                [] => String::new(),
                labels => format!("{{{}}}", labels.join(",")),
            };
            self.push(format_args!("{name}{labels} {value}\n"));
        }
    }

    /// Adds a single value.
    pub fn one(&mut self, kind: Kind, name: &str, help: &str, value: impl Display) {
        self.add(kind, name, help, [([], value)]);
    }

    fn push(&mut self, text: core::fmt::Arguments<'_>) {
        self.0.push_str(&text.to_string());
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
            [(labels.map(|(name, value)| (name, value.clone())), 1)],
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
            facts.memory_bytes,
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
            count(|task| task.status.err.starts_with(NOT_ACKNOWLEDGED)),
        );
    }
}

impl Display for Metrics {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The text of a label as the format wants it.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_the_format_of_prometheus() {
        let mut metrics = Metrics::default();
        metrics.one(Kind::Gauge, "a", "How many", 1.5);
        metrics.add(
            Kind::Counter,
            "b_total",
            "By place",
            [([("place", "a \"b\\c\"\n".to_owned())], 3)],
        );
        let nothing: [([(&str, String); 0], u64); 0] = [];
        metrics.add(Kind::Gauge, "c", "Nothing", nothing);
        assert_eq!(
            metrics.to_string(),
            "# HELP a How many\n# TYPE a gauge\na 1.5\n\
             # HELP b_total By place\n# TYPE b_total counter\nb_total{place=\"a \\\"b\\\\c\\\"\\n\"} 3\n"
        );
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
            task(TaskState::Shutdown, NOT_ACKNOWLEDGED, false),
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
