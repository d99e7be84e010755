//! `service ps`.

use std::collections::BTreeSet;

use swarm_api::swarm::service::Service;

use super::decisions;
use crate::app::App;
use crate::client::filters;
use crate::commands::resolve::node_reference;
use crate::commands::{filter_pairs, tasks};
use crate::error::{CliError, Outcome, join};
use crate::flags::Matches;

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let (services, missing) = services(app, &matches.args).await?;
    if services.is_empty() {
        return join(missing);
    }
    let mut pairs: BTreeSet<(String, String)> = BTreeSet::new();
    for (name, value) in filter_pairs(matches) {
        let value = match name {
            "node" => node_reference(app, value).await?,
            _ => value.to_owned(),
        };
        pairs.insert((name.to_owned(), value));
    }
    pairs.extend(
        services
            .iter()
            .map(|it| ("service".to_owned(), it.id.clone())),
    );
    let wanted = filters(
        pairs
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str())),
    );
    let found = app.client.get("/tasks", &[("filters", &wanted)]).await?;
    tasks::print(app, matches, found).await?;
    if !matches.on("quiet") && matches.text("format").is_empty() {
        explain(app, &services)?;
    }
    join(missing)
}

/// Lists the controllers' decisions on standard error, because scripts read the table.
fn explain(app: &mut App, services: &[Service]) -> Outcome {
    for service in services.iter().filter(|it| !it.decisions.is_empty()) {
        let lines = decisions::lines(&service.decisions, app.now()).join("\n");
        let name = &service.spec.name;
        app.warn(format!("\nDecisions about {name}:\n{lines}"))?;
    }
    Ok(())
}

/// The named services, and an error for each name that no service has.
async fn services(app: &App, names: &[String]) -> Result<(Vec<Service>, Vec<CliError>), CliError> {
    let mut lists = Vec::new();
    for field in ["id", "name"] {
        let wanted = filters(names.iter().map(|name| (field, name.as_str())));
        let query = [("filters", wanted.as_str())];
        lists.push(app.client.get::<Vec<Service>>("/services", &query).await?);
    }
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for name in names {
        match find(name, &lists[0], &lists[1])? {
            Some(service) if found.contains(service) => {}
            Some(service) => found.push(service.clone()),
            None => missing.push(CliError::refused(format!("no such service: {name}"))),
        }
    }
    Ok((found, missing))
}

/// Finds a service by its id, else by its name, else by the start of its id if no other id starts
/// so.
fn find<'a>(
    wanted: &str,
    by_id: &'a [Service],
    by_name: &'a [Service],
) -> Result<Option<&'a Service>, CliError> {
    let with_id = by_id.iter().find(|service| service.id == wanted);
    let named = || by_name.iter().find(|service| service.spec.name == wanted);
    if let Some(service) = with_id.or_else(named) {
        return Ok(Some(service));
    }
    let mut prefixed = by_id.iter().filter(|it| it.id.starts_with(wanted));
    match (prefixed.next(), prefixed.next()) {
        (_, Some(_)) => Err(CliError::refused(format!(
            "multiple services found with provided prefix: {wanted}"
        ))),
        (found, None) => Ok(found),
    }
}
