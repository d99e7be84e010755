//! `service inspect`.

use std::collections::BTreeMap;

use swarm_api::network::NetworkResource;
use swarm_api::swarm::service::Service;

use super::pretty;
use crate::app::App;
use crate::client::decode;
use crate::commands::{PRETTY, inspect, inspect_format};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Matches};
use crate::format::escape;

pub(super) fn flags() -> Vec<Flag> {
    vec![inspect_format(), PRETTY]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let format = matches.text("format");
    if matches.on("pretty") && !format.is_empty() {
        return Err(CliError::refused(
            "--format is incompatible with human friendly format",
        ));
    }
    if matches.on("pretty") || format == "pretty" {
        return run_pretty(app, matches).await;
    }
    if format.starts_with("pretty") {
        return Err(CliError::refused(
            "Cannot supply extra formatting options to the pretty template",
        ));
    }
    let mut found = Vec::new();
    for service in &matches.args {
        found.push(fetch(app, service).await);
    }
    inspect::print::<Service>(app, format, found)
}

async fn fetch(app: &App, name: &str) -> Result<String, CliError> {
    let path = format!("/services/{name}");
    let response = app
        .client
        .get_text(&path, &[("insertDefaults", "true")])
        .await;
    response.map_err(|error| {
        if error.is_not_found() {
            CliError::refused(format!("Error: no such service: {name}"))
        } else {
            error
        }
    })
}

async fn run_pretty(app: &mut App, matches: &Matches) -> Outcome {
    let mut shown = String::new();
    for name in &matches.args {
        let text = fetch(app, name).await?;
        let service: Service = decode(&format!("GET /services/{name}"), &text)?;
        let networks = network_names(app, &service).await;
        shown.push_str(&pretty::show(
            &escape::fields(service),
            &networks,
            app.now(),
        ));
    }
    app.put(&shown)
}

/// The names of the service's networks; one that cannot be asked for is shown by its id.
async fn network_names(app: &App, service: &Service) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for network in service.spec.attachments() {
        let path = format!("/networks/{}", network.target);
        let query = [("scope", "swarm")];
        if let Ok(found) = app.client.get::<NetworkResource>(&path, &query).await {
            names.insert(found.id, found.name);
        }
    }
    names
}
