//! `network ls`.

use serde_json::json;
use swarm_api::network::NetworkResource;

use crate::app::App;
use crate::commands::{filter_query, list_format};
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::natural;
use crate::format::table::{self, Columns, Row, render};
use crate::format::template::LABELS;
use crate::format::text::short_id;
use crate::format::time;

const COLUMNS: Columns = Columns {
    headers: &[
        ("CreatedAt", "CREATED AT"),
        ("Driver", "DRIVER"),
        ("ID", "NETWORK ID"),
        ("IPv4", "IPV4"),
        ("IPv6", "IPV6"),
        ("Internal", "INTERNAL"),
        ("Labels", "LABELS"),
        ("Name", "NAME"),
        ("Scope", "SCOPE"),
    ],
    table: "table {{.ID}}\\t{{.Name}}\\t{{.Driver}}\\t{{.Scope}}",
    raw: "network_id: {{.ID}}\\nname: {{.Name}}\\ndriver: {{.Driver}}\\nscope: {{.Scope}}\\n",
};

pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag("quiet", Kind::Bool, "Only display network IDs").short('q'),
        flag("no-trunc", Kind::Bool, "Do not truncate the output"),
        list_format(),
        flag(
            "filter",
            Kind::Filter,
            "Provide filter values (e.g. \"driver=bridge\")",
        )
        .short('f'),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let filters = filter_query(matches).unwrap_or_default();
    let query = [("filters", filters.as_str())];
    let mut networks: Vec<NetworkResource> = app.client.get("/networks", &query).await?;
    networks.sort_by(|a, b| natural::compare(&a.name, &b.name));
    let full = matches.on("no-trunc");
    let rows: Vec<Row> = networks.iter().map(|network| row(network, full)).collect();
    app.put(&render(
        &COLUMNS,
        matches.text("format"),
        matches.on("quiet"),
        &rows,
    )?)
}

fn row(network: &NetworkResource, full: bool) -> Row {
    let id = if full {
        &network.id
    } else {
        short_id(&network.id)
    };
    let labels = network.labels.clone().unwrap_or_default();
    let pairs = labels.iter().map(|(key, value)| format!("{key}={value}"));
    let mut row = table::row([
        ("CreatedAt", time::go(&network.created)),
        ("Driver", network.driver.clone()),
        ("ID", id.to_owned()),
        ("IPv4", network.enable_ipv4.to_string()),
        ("IPv6", network.enable_ipv6.to_string()),
        ("Internal", network.internal.to_string()),
        ("Labels", pairs.collect::<Vec<_>>().join(",")),
        ("Name", network.name.clone()),
        ("Scope", network.scope.clone()),
    ]);
    row.insert(LABELS.to_owned(), json!(labels));
    row
}
