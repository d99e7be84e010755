//! `node inspect`.

use swarm_api::swarm::node::Node;

use super::pretty;
use crate::app::App;
use crate::client::decode;
use crate::commands::resolve::node_reference;
use crate::commands::{PRETTY, inspect, inspect_format};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Matches};
use crate::format::escape;

pub(super) fn flags() -> Vec<Flag> {
    vec![inspect_format(), PRETTY]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let format = matches.text("format");
    if matches.on("pretty") || format == "pretty" {
        for node in &matches.args {
            let text = fetch(app, node).await?;
            let node: Node = decode(&format!("GET /nodes/{node}"), &text)?;
            app.put(&pretty::show(&escape::fields(node)))?;
        }
        return Ok(());
    }
    if format.starts_with("pretty") {
        return Err(CliError::refused(
            "cannot supply extra formatting options to the pretty template",
        ));
    }
    let mut found = Vec::new();
    for node in &matches.args {
        found.push(fetch(app, node).await);
    }
    inspect::print::<Node>(app, format, found)
}

async fn fetch(app: &App, node: &str) -> Result<String, CliError> {
    let reference = node_reference(app, node).await?;
    app.client
        .get_text(&format!("/nodes/{reference}"), &[])
        .await
}
