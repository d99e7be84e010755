//! `service update`, `service rollback` and `service promote`.

use std::collections::BTreeMap;

use serde_json::json;
use swarm_api::network::NetworkResource;
use swarm_api::swarm::extensions::plan::{PlanRequest, PlanService};
use swarm_api::swarm::extensions::release::{self, Release};
use swarm_api::swarm::service::{NEEDS_LOOKUP, Service};
use swarm_model::labels::update::{PROMOTE, RESTORE};

use super::flags::row::Given;
use super::flags::spec_fields::container;
use super::{DETACH, Extras, QUIET, fetch, flags::table, network_id, registry, send, wait};
use crate::app::App;
use crate::commands::{history, labels, plan, secret_config};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::progress::Goal;
use crate::values::attachment;

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    let format = plan::format(matches)?;
    let mut service = fetch(app, name).await?;
    check_rollback(matches)?;
    let given = Given {
        networks: network_ids(app, matches).await?,
        ..Given::new(matches)
    };
    table::apply(&mut service.spec, &given)?;
    secret_config::identify(app, container(&mut service.spec)).await?;
    let container = service.spec.task_template.container_spec.as_ref();
    let image = container.map_or("", |container| container.image.as_str());
    let auth = matches
        .on("with-registry-auth")
        .then(|| registry::credentials(image))
        .transpose()?;
    let pin = matches.changed("image") && !matches.on("no-resolve-image");
    let warning = registry::resolve(app, &mut service.spec, pin, auth.as_deref()).await;
    if let Some(format) = format {
        return dry_run(
            app,
            &service,
            matches.on("rollback"),
            warning.is_some(),
            format,
        )
        .await;
    }
    let mut extras = Extras {
        auth,
        ..Extras::default()
    };
    if extras.auth.is_none() {
        extras.query.push(("registryAuthFrom", "spec"));
    }
    if pin {
        extras.query.push((NEEDS_LOOKUP, "1"));
    }
    if matches.on("rollback") {
        extras.query.push(("rollback", "previous"));
    }
    send(app, &service, &extras).await?;
    if matches.changed("label-add") {
        labels::warn_of_service(app, &service.spec).await?;
    }
    if let Some(warning) = warning {
        app.warn(warning)?;
    }
    if matches.on("rollback") {
        return finish_rollback(app, matches, &service).await;
    }
    let goal = if service.spec.labels.contains_key(RESTORE) {
        Goal::Rollback
    } else {
        Goal::Update
    };
    finish(app, matches, name, goal).await
}

/// `changed` is the service with its new specification.
async fn dry_run(
    app: &mut App,
    changed: &Service,
    rollback: bool,
    is_unresolved: bool,
    format: plan::Format,
) -> Outcome {
    let spec = json!(changed.spec);
    let request = PlanRequest {
        services: vec![PlanService { spec, rollback }],
        ..PlanRequest::default()
    };
    let found = plan::request(app, &request).await?;
    if let Some(refusal) = found.refusal {
        return Err(plan::without_values(CliError::refused(refusal.message)));
    }
    let services: Vec<Service> = app.client.get("/services", &[]).await?;
    let networks: Vec<NetworkResource> = app.client.get("/networks", &[]).await?;
    let previous = changed.previous_spec.as_ref().filter(|_| rollback);
    let objects = plan::Objects {
        services: services.iter().collect(),
        networks: &networks,
        new_specs: vec![previous.unwrap_or(&changed.spec)],
        new_networks: Vec::new(),
        unresolved: Vec::from_iter(is_unresolved.then(|| changed.spec.name.clone())),
        is_deployment: false,
    };
    plan::print(app, found, &objects, format).await
}

/// A rollback restores the whole previous specification, so it takes no other changes.
fn check_rollback(matches: &Matches) -> Result<(), CliError> {
    let alone = |given: &str| {
        matches!(
            given,
            "rollback" | "detach" | "dry-run" | "format" | "progress-deadline" | "quiet"
        )
    };
    if matches.on("rollback") && !matches.given().all(alone) {
        return Err(CliError::refused(
            "other flags may not be combined with --rollback",
        ));
    }
    Ok(())
}

/// The identifiers of the networks in the flags, by the name or identifier that the user wrote.
async fn network_ids(app: &App, matches: &Matches) -> Result<BTreeMap<String, String>, CliError> {
    let mut names = matches.list("network-rm").to_vec();
    for text in matches.list("network-add") {
        names.push(attachment::parse(text).map_err(CliError::refused)?.target);
    }
    let mut ids = BTreeMap::new();
    for name in names {
        let id = network_id(app, &name).await?;
        ids.insert(name, id);
    }
    Ok(ids)
}

async fn finish_rollback(app: &mut App, matches: &Matches, sent: &Service) -> Outcome {
    if let Some(previous) = &sent.previous_spec {
        labels::warn_of_lost(app, &sent.spec, previous, "its previous version lacks")?;
    }
    finish(app, matches, &matches.args[0], Goal::Rollback).await
}

async fn finish(app: &mut App, matches: &Matches, name: &str, goal: Goal) -> Outcome {
    app.say(name)?;
    match goal {
        _ if matches.on("detach") => Ok(()),
        Goal::Rollback => wait::for_rollback(app, name, matches).await,
        Goal::Update => wait::for_service(app, name, matches).await,
    }
}

pub(super) fn rollback_flags() -> Vec<Flag> {
    let to = flag(
        "to",
        Kind::Text,
        "The release to return to, instead of the previous specification",
    );
    vec![QUIET, DETACH, wait::PROGRESS_DEADLINE, to]
}

pub(super) fn promote_flags() -> Vec<Flag> {
    vec![QUIET, DETACH, wait::PROGRESS_DEADLINE]
}

pub(super) async fn promote(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    let service = fetch(app, name).await?;
    let Some(release) = service.trial.as_ref().map(|trial| trial.release) else {
        return Err(CliError::refused(format!(
            "service {name} has no canaries to promote"
        )));
    };
    command(app, &service, PROMOTE, release).await?;
    finish(app, matches, name, Goal::Update).await
}

async fn restore(app: &mut App, matches: &Matches, service: &Service, release: u64) -> Outcome {
    // A server without a history would store the label.
    let listed = app
        .client
        .get::<Vec<Release>>(release::PATH, &[(release::SERVICE, &service.id)])
        .await;
    listed.map_err(history::explained)?;
    command(app, service, RESTORE, release).await?;

    let restored = fetch(app, &service.id).await?;
    labels::warn_of_lost(app, &service.spec, &restored.spec, "that release lacks")?;
    finish(app, matches, &matches.args[0], Goal::Rollback).await
}

/// Sends a label that the managers carry out, and do not store.
async fn command(app: &mut App, service: &Service, label: &str, release: u64) -> Outcome {
    let mut service = service.clone();
    service
        .spec
        .labels
        .insert(label.to_owned(), release.to_string());
    send(app, &service, &Extras::default()).await
}

pub(super) async fn rollback(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    let release = history::number(matches, "to")?;
    let service = fetch(app, name).await?;
    if let Some(release) = release {
        return restore(app, matches, &service, release).await;
    }

    let extras = Extras {
        query: vec![("rollback", "previous")],
        auth: None,
    };
    send(app, &service, &extras).await?;
    finish_rollback(app, matches, &service).await
}
