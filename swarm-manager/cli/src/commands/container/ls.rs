//! `container ls`, also called `ps`.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};
use swarm_api::container::ContainerMount;
use swarm_api::container::view::{ContainerSummary, SummaryPort};
use swarm_model::{image_reference::ImageReference, types::VolumeDriver};

use crate::{
    app::App,
    commands::{filter_flag, filter_query, list_format},
    error::{CliError, Outcome},
    flags::{Flag, Kind, Matches, flag},
    format::{
        human,
        table::{self, Columns, Row, render},
        template::LABELS,
        text::{ellipsis, short_id},
        time,
    },
};

const COLUMNS: Columns = Columns {
    headers: &[
        ("Command", "COMMAND"),
        ("CreatedAt", "CREATED AT"),
        ("ID", "CONTAINER ID"),
        ("Image", "IMAGE"),
        ("Labels", "LABELS"),
        ("LocalVolumes", "LOCAL VOLUMES"),
        ("Mounts", "MOUNTS"),
        ("Names", "NAMES"),
        ("Networks", "NETWORKS"),
        ("Platform", "PLATFORM"),
        ("Ports", "PORTS"),
        ("RunningFor", "CREATED"),
        ("Size", "SIZE"),
        ("State", "STATE"),
        ("Status", "STATUS"),
    ],
    table: "table {{.ID}}\\t{{.Image}}\\t{{.Command}}\\t{{.RunningFor}}\\t{{.Status}}\\t{{.Ports}}\\t{{.Names}}",
    raw: "container_id: {{.ID}}\\nimage: {{.Image}}\\ncommand: {{.Command}}\\ncreated_at: {{.CreatedAt}}\\nstate: {{.State}}\\nstatus: {{.Status}}\\nnames: {{.Names}}\\nlabels: {{.Labels}}\\nports: {{.Ports}}\\n",
};

pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag("quiet", Kind::Bool, "Only display container IDs").short('q'),
        flag("size", Kind::Bool, "Display total file sizes").short('s'),
        flag(
            "all",
            Kind::Bool,
            "Show all containers (default shows just running)",
        )
        .short('a'),
        flag("no-trunc", Kind::Bool, "Don't truncate output"),
        flag(
            "latest",
            Kind::Bool,
            "Show the latest created container (includes all states)",
        )
        .short('l'),
        flag(
            "last",
            Kind::Int,
            "Show n last created containers (includes all states)",
        )
        .short('n')
        .default("-1"),
        list_format(),
        filter_flag(),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let quiet = matches.on("quiet");
    if quiet && matches.changed("format") {
        app.warn("WARNING: Ignoring custom format, because both --format and --quiet are set.")?;
    }
    let format = if quiet { "" } else { matches.text("format") };
    let size = matches.on("size") || (!matches.changed("size") && format.contains(".Size"));
    let limit = match matches.number("last").unwrap_or(-1) {
        -1 if matches.on("latest") => "1".to_owned(),
        -1 => String::new(),
        limit => limit.to_string(),
    };
    let filters = filter_query(matches).unwrap_or_default();
    let query = [
        ("all", matches.one("all")),
        ("limit", &limit),
        ("size", if size { "1" } else { "" }),
        ("filters", &filters),
    ];
    let containers: Vec<ContainerSummary> = app.client.get("/containers/json", &query).await?;
    let trunc = !matches.on("no-trunc");
    let rows: Vec<Row> = containers
        .iter()
        .map(|container| row(app, container, trunc))
        .collect();
    let columns = if size && format.is_empty() {
        Columns {
            table: SIZED_TABLE,
            ..COLUMNS
        }
    } else {
        COLUMNS
    };
    app.put(&render(&columns, format, quiet, &rows)?)
}

const SIZED_TABLE: &str = "table {{.ID}}\\t{{.Image}}\\t{{.Command}}\\t{{.RunningFor}}\\t{{.Status}}\\t{{.Ports}}\\t{{.Names}}\\t{{.Size}}";

/// The containers' table of `system df --verbose`.
pub(in crate::commands) fn with_sizes(
    containers: &[ContainerSummary],
    app: &App,
) -> Result<String, CliError> {
    let rows: Vec<Row> = containers.iter().map(|c| row(app, c, true)).collect();
    let columns = Columns {
        table: DISK_USAGE_TABLE,
        ..COLUMNS
    };
    render(&columns, "", false, &rows)
}

const DISK_USAGE_TABLE: &str = "table {{.ID}}\\t{{.Image}}\\t{{.Command}}\\t{{.LocalVolumes}}\\t{{.Size}}\\t{{.RunningFor}}\\t{{.Status}}\\t{{.Names}}";

fn row(app: &App, container: &ContainerSummary, trunc: bool) -> Row {
    let created = Timestamp::from_second(container.created).unwrap_or_default();
    let age = human::duration(time::nanos_since(&created.to_string(), app.now()));
    let shown = |full: &str, short: String| if trunc { short } else { full.to_owned() };
    let command = shown(&container.command, ellipsis(&container.command, 20));
    let labels = container.labels.iter();
    let labels = labels.map(|(key, value)| format!("{key}={value}"));
    let networks = container.network_settings.networks.keys().cloned();
    let local = container
        .mounts
        .iter()
        .filter(|m| m.driver == VolumeDriver::LOCAL);
    let mut row = table::row([
        ("Command", format!("{command:?}")),
        ("CreatedAt", time::zoned(created, app.terminal.zone.clone())),
        (
            "ID",
            shown(&container.id, short_id(&container.id).to_owned()),
        ),
        ("Image", image_name(container, trunc)),
        ("Labels", labels.collect::<Vec<_>>().join(",")),
        ("LocalVolumes", local.count().to_string()),
        ("Mounts", mounts(&container.mounts, trunc)),
        ("Names", names(&container.names, trunc)),
        ("Networks", networks.collect::<Vec<_>>().join(",")),
        ("Ports", ports(&container.ports)),
        ("RunningFor", format!("{age} ago")),
        ("Size", size(container)),
        ("State", container.state.clone()),
        ("Status", container.status.clone()),
    ]);
    // Docker's image store can hold an image for several platforms, and reports which one runs.
    row.insert("Platform".to_owned(), Value::Null);
    row.insert(LABELS.to_owned(), json!(container.labels));
    row
}

fn image_name(container: &ContainerSummary, trunc: bool) -> String {
    let name = container.image.as_str();
    if name.is_empty() {
        return "<no image>".to_owned();
    }
    if !trunc {
        return name.to_owned();
    }
    let id = short_id(&container.image_id);
    if !id.is_empty() && id == short_id(name) {
        return id.to_owned();
    }
    ImageReference::as_written(name).map_or_else(
        |_| name.to_owned(),
        |image| image.with_digest(None).familiar(),
    )
}

fn names(names: &[String], trunc: bool) -> String {
    let bare = names
        .iter()
        .map(|name| name.strip_prefix('/').unwrap_or(name));
    let names: Vec<&str> = bare.collect();
    // Names with a slash are links; the container's own name has none.
    let own = names.iter().find(|name| trunc && !name.contains('/'));
    own.map_or_else(|| names.join(","), |name| (*name).to_owned())
}

fn mounts(mounts: &[ContainerMount], trunc: bool) -> String {
    let name = |mount: &ContainerMount| {
        let name = if mount.name.is_empty() {
            &mount.source
        } else {
            &mount.name
        };
        if trunc {
            ellipsis(name, 15)
        } else {
            name.clone()
        }
    };
    mounts.iter().map(name).collect::<Vec<_>>().join(",")
}

fn size(container: &ContainerSummary) -> String {
    let written = human::decimal_bytes(container.size_rw);
    match container.size_root_fs {
        0 => written,
        whole => format!("{written} (virtual {})", human::decimal_bytes(whole)),
    }
}

/// `0.0.0.0:80->9090/tcp, 9988/tcp`, with neighbouring ports folded into ranges.
fn ports(ports: &[SummaryPort]) -> String {
    let mut sorted = ports.to_vec();
    sorted.sort_by_cached_key(|port| {
        let (ip, kind) = (port.ip.clone(), port.kind.clone());
        (port.private_port, ip, port.public_port, kind)
    });
    let mut folded = Folded::default();
    let mut mapped = Vec::new();
    for port in sorted {
        let (private, kind) = (port.private_port, &port.kind);
        if !port.ip.is_empty() && port.public_port != private {
            let public = with_port(&port.ip, &port.public_port.to_string());
            mapped.push(format!("{public}->{private}/{kind}"));
            continue;
        }
        let key = if port.ip.is_empty() {
            kind.clone()
        } else {
            format!("{}/{kind}", port.ip)
        };
        folded.add(key, private);
    }
    let mut shown = folded.finish();
    shown.extend(mapped);
    shown.join(", ")
}

/// Ports that come in ascending order, neighbours of one address and protocol joined.
#[derive(Default)]
struct Folded {
    /// Ranges that may still grow, in the order their keys were first seen.
    open: Vec<(String, u16, u16)>,
    by_key: BTreeMap<String, usize>,
    done: Vec<String>,
}

impl Folded {
    fn add(&mut self, key: String, port: u16) {
        match self.by_key.get(&key).map(|at| &mut self.open[*at]) {
            Some((_, _, last)) if last.checked_add(1) == Some(port) => *last = port,
            Some((key, first, last)) => {
                self.done.push(group(key, *first, *last));
                (*first, *last) = (port, port);
            }
            None => {
                self.by_key.insert(key.clone(), self.open.len());
                self.open.push((key, port, port));
            }
        }
    }

    fn finish(mut self) -> Vec<String> {
        let rest = self.open.iter();
        self.done
            .extend(rest.map(|(key, first, last)| group(key, *first, *last)));
        self.done
    }
}

fn group(key: &str, first: u16, last: u16) -> String {
    let range = if first == last {
        first.to_string()
    } else {
        format!("{first}-{last}")
    };
    match key.rsplit_once('/') {
        Some((ip, kind)) => format!("{}->{range}/{kind}", with_port(ip, &range)),
        None => format!("{range}/{key}"),
    }
}

pub(super) fn with_port(ip: &str, port: &str) -> String {
    if ip.contains(':') {
        format!("[{ip}]:{port}")
    } else {
        format!("{ip}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(ip: &str, public_port: u16, private_port: u16) -> SummaryPort {
        SummaryPort {
            ip: ip.to_owned(),
            public_port,
            private_port,
            kind: "tcp".to_owned(),
        }
    }

    #[test]
    fn neighbouring_ports_fold() {
        let open = |private| port("", 0, private);
        assert_eq!(ports(&[open(81), open(80), open(90)]), "80-81/tcp, 90/tcp");
        assert_eq!(ports(&[port("0.0.0.0", 8080, 80)]), "0.0.0.0:8080->80/tcp");
        assert_eq!(
            ports(&[
                port("::", 80, 80),
                port("0.0.0.0", 80, 80),
                port("0.0.0.0", 81, 81)
            ]),
            "0.0.0.0:80-81->80-81/tcp, [::]:80->80/tcp"
        );
        assert_eq!(ports(&[]), "");
    }
}
