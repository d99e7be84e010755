//! Copies what does not run: objects, and services in their parked form.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use swarm_api::swarm::node::Node;
use swarm_api::swarm::secret_config::{FileSpec, path};
use swarm_model::types::FileKind;

use super::raft::Values;
use super::services;
use crate::app::App;
use crate::client::Client;
use crate::commands::secret_config::relabel;
use crate::error::{CliError, Outcome};
use crate::import::{Action, Engine, Object, Plan, parking, report};

/// Returns whether anything was missing.
pub(super) async fn objects(
    app: &mut App,
    own: &Engine,
    objects: &[Object],
    values: &Values,
) -> Result<bool, CliError> {
    let mut lines: Vec<_> = objects
        .iter()
        .filter_map(|it| Some((it, report::object(it)?)))
        .collect();
    // These can still fail for their content.
    lines.sort_by_key(|(it, _)| !matches!(it.action, Action::CompareSecret(..)));
    for (object, line) in &lines {
        execute(app, own, &object.action, values)
            .await
            .map_err(|error| CliError::Target {
                target: object.subject.clone(),
                source: Box::new(error),
            })?;
        app.say(format_args!("Copied {line}"))?;
    }
    Ok(!lines.is_empty())
}

async fn execute(app: &App, own: &Engine, action: &Action, values: &Values) -> Outcome {
    let client: &Client = &app.client;
    let with_value = |id: &str, spec: &FileSpec| FileSpec {
        data: values
            .secrets
            .get(id)
            .map_or_else(|| spec.data.clone(), |it| BASE64_STANDARD.encode(it)),
        ..spec.clone()
    };
    match action {
        Action::Refused(_) => Ok(()),
        Action::CreateNetwork(network) => client.send("/networks/create", &[], network).await,
        Action::CreateFile(kind, id, spec) => {
            let route = format!("{}/create", path(*kind));
            client.send(&route, &[], &with_value(id, spec)).await
        }
        Action::CompareSecret(id, spec) => {
            let differs =
                || CliError::refused("this swarm has one of that name with another value");
            let known = own.file(FileKind::Secret, &spec.name).ok_or_else(differs)?;
            match relabel(app, FileKind::Secret, known, &with_value(id, spec)).await {
                Err(CliError::Daemon { status: 400, .. }) => Err(differs()),
                updated => updated,
            }
        }
        Action::AddLabels(id, labels) => {
            let mut node: Node = client.get_to_change(&format!("/nodes/{id}"), &[]).await?;
            node.spec.labels.extend(labels.clone());
            let (route, version) = (
                format!("/nodes/{id}/update"),
                node.version.index.to_string(),
            );
            client
                .send(&route, &[("version", &version)], &node.spec)
                .await
        }
    }
}

/// A registry login exists only as a part of its service. Returns whether any service was missing
/// or outdated.
pub(super) async fn services(
    app: &mut App,
    own: &Engine,
    plan: &Plan,
    values: &Values,
) -> Result<bool, CliError> {
    let mut is_changed = false;
    for service in plan.services().filter(|it| it.refusals.is_empty()) {
        let made_of = own
            .service(&service.name)
            .and_then(|it| it.spec.labels.get(parking::LABEL));
        if made_of != Some(&service.version.to_string()) {
            services::create_parked(&app.client, own, service, values).await?;
            app.say(format_args!("Copied service {}, parked", service.name))?;
            is_changed = true;
        }
    }
    Ok(is_changed)
}
