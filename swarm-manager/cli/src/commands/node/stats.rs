//! `node stats`: what each host uses and has, and the part of its tasks.

use swarm_api::swarm::extensions::stats::{NODES, NodeUsage, Stats};

use crate::app::App;
use crate::commands::list_format;
use crate::commands::stats::{NO_STREAM, ONE_CPU, follow, memory, share};
use crate::error::Outcome;
use crate::flags::{Flag, Matches};
use crate::format::table::{self, Columns, Row};

const COLUMNS: Columns = Columns {
    headers: &[
        ("CPUPerc", "CPU %"),
        ("CPUs", "CPUS"),
        ("Hostname", "HOSTNAME"),
        ("ID", "ID"),
        ("MemPerc", "MEM %"),
        ("MemUsage", "MEM USAGE / TOTAL"),
        ("TaskCPUPerc", "TASK CPU %"),
        ("TaskMemUsage", "TASK MEM"),
        ("Tasks", "TASKS"),
    ],
    table: "table {{.Hostname}}\\t{{.CPUs}}\\t{{.CPUPerc}}\\t{{.MemUsage}}\\t{{.MemPerc}}\\t{{.Tasks}}\\t{{.TaskCPUPerc}}\\t{{.TaskMemUsage}}",
    raw: "raw",
};

pub(super) fn flags() -> Vec<Flag> {
    vec![list_format(), NO_STREAM]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let nodes = matches.args.join(",");
    follow(app, matches, &[(NODES, nodes.as_str())], &COLUMNS, rows).await
}

fn rows(stats: &Stats, _: &Matches) -> Vec<Row> {
    stats.nodes.iter().map(row).collect()
}

/// 100 % are all CPUs of the node.
fn row(node: &NodeUsage) -> Row {
    let (cpu, total) = (node.total_nano_cpus, node.total_memory_bytes);
    table::row([
        ("CPUPerc", share(node.nano_cpus, cpu)),
        ("CPUs", (cpu / ONE_CPU).to_string()),
        ("Hostname", node.node.clone()),
        ("ID", node.node_id.clone()),
        ("MemPerc", share(node.memory_bytes, total)),
        (
            "MemUsage",
            [node.memory_bytes, total].map(memory).join(" / "),
        ),
        ("TaskCPUPerc", share(node.task_nano_cpus, cpu)),
        ("TaskMemUsage", memory(node.task_memory_bytes)),
        ("Tasks", node.tasks.to_string()),
    ])
}
