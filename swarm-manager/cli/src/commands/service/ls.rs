//! `service ls`.

use jiff::Timestamp;
use swarm_api::swarm::endpoint::PortConfig;
use swarm_api::swarm::service::Service;

use super::cron;
use crate::app::App;
use crate::commands::{filter_flag, filter_query, list_format};
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::natural;
use crate::format::table::{self, Columns, Row, render};
use crate::format::text::short_id;
use crate::values::image;

const COLUMNS: Columns = Columns {
    headers: &[
        ("ID", "ID"),
        ("Image", "IMAGE"),
        ("Mode", "MODE"),
        ("Name", "NAME"),
        ("Ports", "PORTS"),
        ("Replicas", "REPLICAS"),
    ],
    table: "table {{.ID}}\\t{{.Name}}\\t{{.Mode}}\\t{{.Replicas}}\\t{{.Image}}\\t{{.Ports}}",
    raw: "id: {{.ID}}\\nname: {{.Name}}\\nmode: {{.Mode}}\\nreplicas: {{.Replicas}}\\nimage: {{.Image}}\\nports: {{.Ports}}\\n",
};

pub(in crate::commands) fn flags() -> Vec<Flag> {
    vec![
        flag("quiet", Kind::Bool, "Only display IDs").short('q'),
        list_format(),
        filter_flag(),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let quiet = matches.on("quiet");
    let filters = filter_query(matches).unwrap_or_default();
    let status = if quiet { "" } else { "true" };
    let query = [("filters", filters.as_str()), ("status", status)];
    print(app, matches, app.client.get("/services", &query).await?)
}

/// Prints services in the order of their names.
pub(in crate::commands) fn print(
    app: &mut App,
    matches: &Matches,
    mut services: Vec<Service>,
) -> Outcome {
    services.sort_by(|a, b| natural::compare(&a.spec.name, &b.spec.name));
    let now = app.now();
    let rows: Vec<Row> = services.iter().map(|it| row(it, now)).collect();
    app.put(&render(
        &COLUMNS,
        matches.text("format"),
        matches.on("quiet"),
        &rows,
    )?)
}

fn row(service: &Service, now: Timestamp) -> Row {
    let runs = service.cron_status.as_ref();
    let replicas = runs.map_or_else(|| replicas(service), |runs| cron::summary(runs, now));
    let container = service.spec.task_template.container_spec.as_ref();
    let image = container.map_or("", |container| container.image.as_str());
    table::row([
        ("ID", short_id(&service.id).to_owned()),
        ("Image", image::for_table(image)),
        ("Mode", mode(service).to_owned()),
        ("Name", service.spec.name.clone()),
        ("Ports", ports(&service.endpoint.ports)),
        ("Replicas", replicas),
    ])
}

fn mode(service: &Service) -> &'static str {
    let mode = &service.spec.mode;
    let modes = [
        (mode.global.is_some(), "global"),
        (mode.replicated.is_some(), "replicated"),
        (mode.replicated_job.is_some(), "replicated job"),
        (mode.global_job.is_some(), "global job"),
    ];
    modes
        .into_iter()
        .find_map(|(is_set, name)| is_set.then_some(name))
        .unwrap_or_default()
}

fn replicas(service: &Service) -> String {
    let status = service.service_status.unwrap_or_default();
    let (running, desired) = (status.running_tasks, status.desired_tasks);
    let completed = status.completed_tasks;
    let job = service.spec.mode.replicated_job.unwrap_or_default();
    let placement = service.spec.task_template.placement.as_ref();
    let most = placement.map_or(0, |placement| placement.max_replicas);
    match mode(service) {
        "replicated job" => {
            let total = job.total_completions.unwrap_or_default();
            format!("{running}/{desired} ({completed}/{total} completed)")
        }
        "global job" => {
            let total = desired + completed;
            format!("{running}/{desired} ({completed}/{total} completed)")
        }
        "replicated" if matches!(service.sleep_state(), "asleep" | "waking") => {
            format!("{running}/{desired} ({})", service.sleep_state())
        }
        "replicated" if most > 0 => format!("{running}/{desired} (max {most} per node)"),
        _ => format!("{running}/{desired}"),
    }
}

/// A run of published ports with their targets.
struct Range<'a> {
    published: (u32, u32),
    target: (u32, u32),
    protocol: &'a str,
}

impl Range<'_> {
    fn show(&self) -> String {
        let range = |(first, last): (u32, u32)| {
            if last > first {
                format!("{first}-{last}")
            } else {
                first.to_string()
            }
        };
        format!(
            "*:{}->{}/{}",
            range(self.published),
            range(self.target),
            self.protocol
        )
    }

    /// Whether a port continues this run: consecutive on both sides, or one target behind
    /// consecutive published ports, but never a mix of the two.
    fn takes(&self, published: u32, target: u32, protocol: &str) -> bool {
        let follows = |last: u32, next: u32| next == last || next == last + 1;
        let is_range = self.target.0 != self.target.1;
        self.protocol == protocol
            && follows(self.published.1, published)
            && follows(self.target.1, target)
            && !(is_range && target <= self.target.1)
    }
}

/// The ports published on every node, neighbours folded: `*:8000-8002->80-82/tcp`.
fn ports(ports: &[PortConfig]) -> String {
    let ingress = ports.iter().filter(|port| port.publish_mode == "ingress");
    let mut ingress: Vec<(&str, u32, u32)> = ingress
        .map(|port| {
            (
                port.protocol.as_str(),
                port.published_port,
                port.target_port,
            )
        })
        .collect();
    ingress.sort_unstable();
    let mut ranges: Vec<Range<'_>> = Vec::new();
    for (protocol, published, target) in ingress {
        match ranges
            .last_mut()
            .filter(|range| range.takes(published, target, protocol))
        {
            Some(range) => {
                range.published.1 = published;
                range.target.1 = target;
            }
            None => ranges.push(Range {
                published: (published, published),
                target: (target, target),
                protocol,
            }),
        }
    }
    // The swarm has not chosen a number yet for a published port 0.
    let shown = ranges.iter().filter(|range| range.published.0 > 0);
    shown.map(Range::show).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::client::decode;

    fn port(published_port: u32, target_port: u32, protocol: &str, mode: &str) -> PortConfig {
        PortConfig {
            published_port,
            target_port,
            protocol: protocol.to_owned(),
            publish_mode: mode.to_owned(),
            ..PortConfig::default()
        }
    }

    fn fold(given: &[(u32, u32, &str)]) -> String {
        let given = given.iter();
        let given = given
            .map(|(published, target, protocol)| port(*published, *target, protocol, "ingress"));
        ports(&given.collect::<Vec<_>>())
    }

    #[test]
    fn ports_fold_as_dockers() {
        for (given, expected) in [
            (vec![(8080, 80, "tcp")], "*:8080->80/tcp"),
            (vec![(81, 81, "tcp"), (80, 80, "tcp")], "*:80-81->80-81/tcp"),
            (vec![(80, 80, "tcp"), (81, 80, "tcp")], "*:80-81->80/tcp"),
            (
                vec![(80, 80, "tcp"), (81, 81, "tcp"), (82, 80, "tcp")],
                "*:80-81->80-81/tcp, *:82->80/tcp",
            ),
            (
                vec![(53, 53, "udp"), (53, 53, "tcp")],
                "*:53->53/tcp, *:53->53/udp",
            ),
            (
                vec![(80, 80, "tcp"), (443, 443, "tcp")],
                "*:80->80/tcp, *:443->443/tcp",
            ),
            (vec![(0, 80, "tcp")], ""),
        ] {
            assert_eq!(fold(&given), expected);
        }
        assert_eq!(ports(&[port(1, 1, "tcp", "host")]), "");
    }

    #[test]
    fn replicas_per_mode() {
        let service = |mode: Value, most: u64| -> Service {
            let service = json!({
                "Spec": {"Mode": mode, "TaskTemplate": {"Placement": {"MaxReplicas": most}}},
                "ServiceStatus": {"RunningTasks": 1, "DesiredTasks": 2, "CompletedTasks": 3},
            });
            decode("test", &service.to_string()).unwrap()
        };
        for (mode, most, expected) in [
            (json!({"Replicated": {}}), 0, "1/2"),
            (json!({"Replicated": {}}), 1, "1/2 (max 1 per node)"),
            (json!({"Global": {}}), 1, "1/2"),
            (
                json!({"ReplicatedJob": {"TotalCompletions": 4}}),
                0,
                "1/2 (3/4 completed)",
            ),
            (json!({"GlobalJob": {}}), 0, "1/2 (3/5 completed)"),
        ] {
            assert_eq!(replicas(&service(mode, most)), expected);
        }
    }
}
