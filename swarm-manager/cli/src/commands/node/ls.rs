//! `node ls`.

use serde_json::Value;
use swarm_api::swarm::node::{ManagerStatus, Node, TlsInfo};
use swarm_api::system::info::Info;

use crate::app::App;
use crate::commands::{filter_flag, filter_query, list_format};
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::natural;
use crate::format::table::{self, Columns, Row, render};
use crate::format::text::capitalise;

const COLUMNS: Columns = Columns {
    headers: &[
        ("Availability", "AVAILABILITY"),
        ("EngineVersion", "ENGINE VERSION"),
        ("Hostname", "HOSTNAME"),
        ("ID", "ID"),
        ("ManagerStatus", "MANAGER STATUS"),
        ("Self", ""),
        ("Status", "STATUS"),
        ("TLSStatus", "TLS STATUS"),
    ],
    table: "table {{.ID}} {{if .Self}}*{{else}} {{end}}\\t{{.Hostname}}\\t{{.Status}}\\t{{.Availability}}\\t{{.ManagerStatus}}\\t{{.EngineVersion}}",
    raw: "node_id: {{.ID}}\\nhostname: {{.Hostname}}\\nstatus: {{.Status}}\\navailability: {{.Availability}}\\nmanager_status: {{.ManagerStatus}}\\n",
};

pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag("quiet", Kind::Bool, "Only display IDs").short('q'),
        list_format(),
        filter_flag(),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let filters = filter_query(matches).unwrap_or_default();
    let query = [("filters", filters.as_str())];
    let mut nodes: Vec<Node> = app.client.get("/nodes", &query).await?;
    let quiet = matches.on("quiet");
    let info: Option<Info> = if nodes.is_empty() || quiet {
        None
    } else {
        Some(app.client.get("/info", &[]).await?)
    };
    nodes.sort_by(|a, b| natural::compare(&a.description.hostname, &b.description.hostname));
    let rows: Vec<Row> = nodes.iter().map(|node| row(node, info.as_ref())).collect();
    app.put(&render(&COLUMNS, matches.text("format"), quiet, &rows)?)
}

fn row(node: &Node, info: Option<&Info>) -> Row {
    let manager = match &node.manager_status {
        Some(ManagerStatus { leader: true, .. }) => "Leader",
        Some(manager) => manager.reachability.as_str(),
        None => "",
    };
    let own = info.is_some_and(|info| !node.id.is_empty() && info.swarm.node_id == node.id);
    let description = &node.description;
    let fields: [(&'static str, Value); 8] = [
        ("Availability", capitalise(&node.spec.availability).into()),
        (
            "EngineVersion",
            description.engine.engine_version.clone().into(),
        ),
        ("Hostname", description.hostname.clone().into()),
        ("ID", node.id.clone().into()),
        ("ManagerStatus", capitalise(manager).into()),
        ("Self", own.into()),
        ("Status", capitalise(&node.status.state).into()),
        ("TLSStatus", tls_status(node, info).into()),
    ];
    table::row(fields)
}

/// Whether a node's certificates are of the cluster's current root.
fn tls_status(node: &Node, info: Option<&Info>) -> &'static str {
    let cluster = info.and_then(|info| info.swarm.cluster.as_ref());
    let own = &node.description.tls_info;
    match cluster {
        Some(cluster) if *own != TlsInfo::default() => {
            if cluster.tls_info == *own {
                "Ready"
            } else {
                "Needs Rotation"
            }
        }
        Some(_) | None => "Unknown",
    }
}
