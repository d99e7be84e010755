//! `service stats`: what the tasks on all nodes use.

use swarm_api::swarm::extensions::stats::{SERVICES, Stats, TASKS, TaskUsage};
use swarm_api::traffic::OfNode;

use crate::app::App;
use crate::commands::list_format;
use crate::commands::stats::{NO_STREAM, ONE_CPU, follow, memory, share, transfer};
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::table::{self, Columns, Row};
use crate::format::text::short_id;

const COLUMNS: Columns = Columns {
    headers: &[
        ("BlockIO", "BLOCK I/O"),
        ("CPULimit", "CPU LIMIT"),
        ("CPUPerc", "CPU %"),
        ("ID", "ID"),
        ("MemPerc", "MEM %"),
        ("MemUsage", "MEM USAGE / LIMIT"),
        ("Name", "NAME"),
        ("NetIO", "NET I/O"),
        ("Node", "NODE"),
        ("PIDs", "PIDS"),
        ("Service", "SERVICE"),
    ],
    table: "table {{.ID}}\\t{{.Name}}\\t{{.Node}}\\t{{.CPUPerc}}\\t{{.CPULimit}}\\t{{.MemUsage}}\\t{{.MemPerc}}\\t{{.NetIO}}\\t{{.BlockIO}}\\t{{.PIDs}}",
    raw: "raw",
};

pub(super) fn flags() -> Vec<Flag> {
    let no_trunc = flag("no-trunc", Kind::Bool, "Do not truncate output");
    vec![list_format(), NO_STREAM, no_trunc]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let services = matches.args.join(",");
    let query = [(SERVICES, services.as_str()), (TASKS, "1")];
    follow(app, matches, &query, &COLUMNS, rows).await
}

fn rows(stats: &Stats, matches: &Matches) -> Vec<Row> {
    let one = |task: &OfNode<TaskUsage>| {
        let node = stats.nodes.iter().find(|node| node.node == task.node);
        let total = node.map_or(0, |node| node.total_memory_bytes);
        row(&task.node, &task.row, total, !matches.on("no-trunc"))
    };
    stats.tasks.iter().map(one).collect()
}

/// As in `docker stats`, the node's memory is the limit of a task without one.
fn row(node: &str, task: &TaskUsage, node_memory: u64, trunc: bool) -> Row {
    let limit = Some(task.limit_memory_bytes).filter(|limit| *limit > 0);
    let limit = limit.unwrap_or(node_memory);
    let cpu_limit = (task.limit_nano_cpus > 0).then(|| share(task.limit_nano_cpus, ONE_CPU));
    let id = task.task_id.as_str();
    table::row([
        ("BlockIO", transfer([task.read_bytes, task.written_bytes])),
        ("CPULimit", cpu_limit.unwrap_or_else(|| "--".to_owned())),
        ("CPUPerc", share(task.nano_cpus, ONE_CPU)),
        ("ID", if trunc { short_id(id) } else { id }.to_owned()),
        ("MemPerc", share(task.memory_bytes, limit)),
        (
            "MemUsage",
            [task.memory_bytes, limit].map(memory).join(" / "),
        ),
        ("Name", task.name.clone()),
        ("NetIO", transfer([task.received_bytes, task.sent_bytes])),
        ("Node", node.to_owned()),
        ("PIDs", task.pids.to_string()),
        ("Service", task.service.clone()),
    ])
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_task_without_a_limit_is_measured_against_its_node() {
        let mut task = TaskUsage {
            task_id: "0123456789abcdef".to_owned(),
            nano_cpus: 1_200_000_000,
            memory_bytes: 2_048,
            received_bytes: 1_500,
            written_bytes: 9,
            ..TaskUsage::default()
        };
        assert_eq!(
            Value::Object(row("a", &task, 8_192, true)),
            json!({"BlockIO": "0B / 9B", "CPULimit": "--", "CPUPerc": "120.00%", "ID": "0123456789ab",
                "MemPerc": "25.00%", "MemUsage": "2KiB / 8KiB", "Name": "", "NetIO": "1.5kB / 0B",
                "Node": "a", "PIDs": "0", "Service": ""})
        );
        (task.limit_nano_cpus, task.limit_memory_bytes) = (2 * ONE_CPU, 4_096);
        let limited = row("a", &task, 8_192, true);
        let shown = ["CPULimit", "MemPerc"].map(|name| &limited[name]);
        assert_eq!(shown, ["200.00%", "50.00%"]);
    }
}
