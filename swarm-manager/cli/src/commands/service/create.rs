//! `service create`.

use swarm_api::container::spec::{ContainerSpec, DnsConfig};
use swarm_api::swarm::endpoint::EndpointSpec;
use swarm_api::swarm::service::ServiceCreated;
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_api::swarm::task_spec::{Limits, Placement, ResourceRequirements, Resources, TaskSpec};

use super::flags::row::Given;
use super::flags::spec_fields::container;
use super::{
    flags::{edits, table},
    network_id, preview, registry, wait,
};
use crate::app::App;
use crate::commands::secret_config;
use crate::error::{CliError, Outcome};
use crate::flags::Matches;
use crate::format::escape;
use crate::values::entrypoint;

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    // Wrong flags are refused here, before the first request.
    let mut spec = new_spec(matches)?;
    let networks = &mut spec.task_template.networks;
    for network in networks.iter_mut() {
        network.target = network_id(app, &network.target).await?;
    }
    networks.sort_by(|a, b| a.target.cmp(&b.target));
    secret_config::identify(app, container(&mut spec)).await?;
    let auth = matches
        .on("with-registry-auth")
        .then(|| registry::credentials(&matches.args[0]))
        .transpose()?;
    let pin = !matches.on("no-resolve-image");
    let warning = registry::resolve(app, &mut spec, pin, auth.as_deref()).await;
    let headers = registry::headers(auth.as_deref());
    if matches.on("dry-run") {
        let path = swarm_api::swarm::service::PREVIEW_PATH;
        let preview = app.client.post(path, &[], &spec).await?;
        return app.put(&preview::text(&spec.name, &escape::fields(preview)));
    }
    let path = "/services/create";
    let created: ServiceCreated = app.client.post_with(path, &[], &spec, &headers).await?;
    for text in created.warnings.into_iter().flatten().chain(warning) {
        app.warn(text)?;
    }
    app.say(&created.id)?;
    if matches.on("detach") {
        return Ok(());
    }
    wait::for_service(app, &created.id, matches).await
}

/// The specification of a new service, with networks by the names that the user wrote. The stock
/// client always sends the groups that are here, if only empty ones.
pub(super) fn new_spec(matches: &Matches) -> Result<ServiceSpec, CliError> {
    let (image, args) = matches
        .args
        .split_first()
        .ok_or_else(|| CliError::refused("no image"))?;
    let container = ContainerSpec {
        image: image.clone(),
        args: args.to_vec(),
        init: Some(false),
        dns_config: Some(DnsConfig::default()),
        ..ContainerSpec::default()
    };
    let resources = ResourceRequirements {
        limits: Some(Limits::default()),
        reservations: Some(Resources::default()),
        ..ResourceRequirements::default()
    };
    let endpoint = EndpointSpec {
        mode: matches.text("endpoint-mode").to_owned(),
        ..EndpointSpec::default()
    };
    let mut spec = ServiceSpec {
        task_template: TaskSpec {
            container_spec: Some(container),
            resources: Some(resources),
            placement: Some(Placement::default()),
            ..TaskSpec::default()
        },
        mode: edits::mode(matches)?,
        endpoint_spec: Some(endpoint),
        ..ServiceSpec::default()
    };
    table::apply(&mut spec, &Given::new(matches))?;

    // An empty entrypoint removes the image's. In an update it is Docker's way back to that.
    if matches.changed("entrypoint") {
        let command = &mut super::flags::spec_fields::container(&mut spec).command;
        *command = entrypoint(std::mem::take(command));
    }
    let is_job = spec.mode.replicated_job.is_some() || spec.mode.global_job.is_some();
    if is_job && (spec.update_config.is_some() || spec.rollback_config.is_some()) {
        return Err(CliError::refused(
            "update and rollback configuration is not supported for jobs",
        ));
    }
    Ok(spec)
}
