//! `stats`: what containers use of CPU, memory, network and disk.

use futures_util::future::join_all;
use serde_json::Value;
use swarm_api::container::view::ContainerSummary;

use crate::app::App;
use crate::commands::list_format;
use crate::commands::stats::{NO_STREAM, Screen, percent};
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::human;
use crate::format::table::{self, Columns, Row, render};
use crate::format::text::short_id;

const COLUMNS: Columns = Columns {
    headers: &[
        ("BlockIO", "BLOCK I/O"),
        ("CPUPerc", "CPU %"),
        ("Container", "CONTAINER"),
        ("ID", "CONTAINER ID"),
        ("MemPerc", "MEM %"),
        ("MemUsage", "MEM USAGE / LIMIT"),
        ("Name", "NAME"),
        ("NetIO", "NET I/O"),
        ("PIDs", "PIDS"),
    ],
    table: "table {{.ID}}\\t{{.Name}}\\t{{.CPUPerc}}\\t{{.MemUsage}}\\t{{.MemPerc}}\\t{{.NetIO}}\\t{{.BlockIO}}\\t{{.PIDs}}",
    raw: "raw",
};

#[rustfmt::skip]
pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag("all", Kind::Bool, "Show all containers (default shows just running)").short('a'),
        list_format(),
        NO_STREAM,
        flag("no-trunc", Kind::Bool, "Do not truncate output"),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let mut screen = Screen::new(matches);
    while screen.next().await {
        let rows = read(app, matches).await?;
        screen.show(
            app,
            &render(&COLUMNS, matches.text("format"), false, &rows)?,
        )?;
    }
    Ok(())
}

/// One reading of the named containers, or else of those that exist now.
async fn read(app: &App, matches: &Matches) -> Result<Vec<Row>, CliError> {
    let mut names = matches.args.clone();
    if names.is_empty() {
        let query = [("all", matches.one("all"))];
        let all: Vec<ContainerSummary> = app.client.get("/containers/json", &query).await?;
        names.extend(all.into_iter().map(|container| container.id));
    }
    let one = async |name: &String| {
        let path = format!("/containers/{name}/stats");
        let stats: Value = app.client.get(&path, &[("stream", "0")]).await?;
        Ok::<_, CliError>(row(name, &stats, !matches.on("no-trunc")))
    };
    let (mut rows, mut errors) = (Vec::new(), Vec::new());
    for reading in join_all(names.iter().map(one)).await {
        match reading {
            Ok(row) => rows.push(row),
            Err(error) if error.is_not_found() && matches.args.is_empty() => {}
            Err(error) => errors.push(error),
        }
    }
    join(errors).map(|()| rows)
}

fn row(container: &str, stats: &Value, trunc: bool) -> Row {
    let number = |path: &str| {
        stats
            .pointer(path)
            .and_then(Value::as_i64)
            .unwrap_or_default()
    };
    let growth =
        |of: &str| number(&format!("/cpu_stats/{of}")) - number(&format!("/precpu_stats/{of}"));
    let cpu = growth("cpu_usage/total_usage").saturating_mul(number("/cpu_stats/online_cpus"));
    // The page cache that the kernel would give up first; cgroup v1 has the first name.
    let cache = ["total_inactive_file", "inactive_file"];
    let cache = cache.map(|name| number(&format!("/memory_stats/stats/{name}")));
    let (usage, limit) = (number("/memory_stats/usage"), number("/memory_stats/limit"));
    let memory = usage
        - cache
            .into_iter()
            .find(|it| (1..usage).contains(it))
            .unwrap_or_default();
    let network = ["rx_bytes", "tx_bytes"].map(|field| {
        let interfaces = stats["networks"].as_object().into_iter().flatten();
        human::decimal_bytes(interfaces.filter_map(|(_, it)| it[field].as_i64()).sum())
    });
    let disk = ["read", "write"].map(|operation| {
        let all = stats["blkio_stats"]["io_service_bytes_recursive"].as_array();
        let is_it = |it: &&Value| {
            it["op"]
                .as_str()
                .is_some_and(|op| op.eq_ignore_ascii_case(operation))
        };
        let counted = all.into_iter().flatten().filter(is_it);
        human::decimal_bytes(counted.filter_map(|it| it["value"].as_i64()).sum())
    });
    let id = stats["id"].as_str().unwrap_or_default();
    let name = stats["name"].as_str().unwrap_or("--");
    table::row([
        ("BlockIO", disk.join(" / ")),
        ("CPUPerc", percent(cpu, growth("system_cpu_usage"))),
        ("Container", container.to_owned()),
        ("ID", if trunc { short_id(id) } else { id }.to_owned()),
        ("MemPerc", percent(memory, limit)),
        ("MemUsage", [memory, limit].map(human::bytes).join(" / ")),
        ("Name", name.trim_start_matches('/').to_owned()),
        ("NetIO", network.join(" / ")),
        ("PIDs", number("/pids_stats/current").to_string()),
    ])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn usage_is_computed_as_by_docker() {
        let stats = json!({
            "id": "0123456789abcdef", "name": "/web", "pids_stats": {"current": 3},
            "cpu_stats": {"cpu_usage": {"total_usage": 400}, "system_cpu_usage": 2000, "online_cpus": 4},
            "precpu_stats": {"cpu_usage": {"total_usage": 100}, "system_cpu_usage": 1000},
            "memory_stats": {"usage": 3072, "limit": 8192, "stats": {"inactive_file": 1024}},
            "networks": {"eth0": {"rx_bytes": 1000, "tx_bytes": 1}, "eth1": {"rx_bytes": 500}},
            "blkio_stats": {"io_service_bytes_recursive": [{"op": "Read", "value": 7}, {"op": "write", "value": 9}]},
        });
        assert_eq!(
            Value::Object(row("w", &stats, true)),
            json!({"BlockIO": "7B / 9B", "CPUPerc": "120.00%", "Container": "w", "ID": "0123456789ab",
                "MemPerc": "25.00%", "MemUsage": "2KiB / 8KiB", "Name": "web", "NetIO": "1.5kB / 1B", "PIDs": "3"})
        );
        assert_eq!(row("w", &json!({}), true)["CPUPerc"], "0.00%");
    }
}
