//! `stack deploy`. Everything that can be checked here is checked before the first change. A stack that is deployed again gets
//! the changes of its files, and nothing else.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use swarm_api::container_spec::ContainerSpec;
use swarm_api::network::{NetworkCreate, NetworkResource};
use swarm_api::service::{Service, ServiceCreated};
use swarm_api::service_spec::ServiceSpec;

use super::remove::remove_object;
use super::{COMPOSE_FILE, changes, checked, load, members, profiles};
use crate::app::App;
use crate::client::filters;
use crate::command::PROGRAM;
use crate::commands::service::{Extras, registry, send};
use crate::commands::wait;
use crate::compose::{self, IMAGE, Stack, is_predefined};
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};

const DETACHED: &str = "Since --detach=false was not specified, tasks will be created in the background.\n\
    In a future release, --detach=false will become the default.";

pub(super) fn flags() -> Vec<Flag> {
    let resolve = "Query the registry to resolve image digest and supported platforms (\"always\", \"changed\", \"never\")";
    vec![
        COMPOSE_FILE,
        flag(
            "with-registry-auth",
            Kind::Bool,
            "Send registry authentication details to Swarm agents",
        ),
        flag(
            "prune",
            Kind::Bool,
            "Prune services that are no longer referenced",
        ),
        flag("resolve-image", Kind::Text, resolve).default("always"),
        flag(
            "detach",
            Kind::Bool,
            "Exit immediately instead of waiting for the stack services to converge",
        )
        .short('d')
        .default("true"),
        flag("quiet", Kind::Bool, "Suppress progress output").short('q'),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let name = checked(&matches.args[0])?.to_owned();
    let stack = stack(app, matches, name)?;
    let resolve = matches.text("resolve-image");
    if !matches!(resolve, "always" | "changed" | "never") {
        let text = format!("Invalid option {resolve} for flag --resolve-image");
        return Err(CliError::refused(text));
    }
    if !matches.changed("detach") {
        app.warn(DETACHED)?;
    }
    let (networks, external) = stack.networks().map_err(CliError::refused)?;
    let mut services = stack.services().map_err(CliError::refused)?;
    let files = |kind| stack.files(kind).map_err(CliError::refused);
    let (secrets, configs) = (files("secret")?, files("config")?);
    check_manager(app).await?;
    check_external(app, &external).await?;
    let known = known_services(app, &stack).await?;
    if matches.on("prune") {
        prune(app, &known, &services).await?;
    }
    create_networks(app, &stack, &networks).await?;
    deploy_files(app, "secret", &secrets).await?;
    deploy_files(app, "config", &configs).await?;
    identify(app, &mut services).await?;
    let mut ids = Vec::new();
    for spec in services {
        let known = known.get(&spec.name);
        ids.push(deploy_service(app, matches, spec, known).await?);
    }
    if matches.on("detach") {
        return Ok(());
    }
    let mut errors = Vec::new();
    for id in ids {
        let waited = wait::for_service(app, &id, matches.on("quiet")).await;
        errors.extend(waited.err());
    }
    join(errors)
}

/// Reads the files and names what a swarm ignores of them.
fn stack(app: &mut App, matches: &Matches, name: String) -> Result<Stack, CliError> {
    let document = load(app, matches, true)?;
    let (project, notes) = compose::read(document, &profiles()).map_err(CliError::refused)?;
    for note in notes {
        app.warn(note)?;
    }
    Ok(Stack { name, project })
}

async fn check_manager(app: &App) -> Outcome {
    let info: Value = app.client.get("/info", &[]).await?;
    if info["Swarm"]["ControlAvailable"] == true {
        return Ok(());
    }
    Err(CliError::refused(format!(
        "this node is not a swarm manager. Use \"{PROGRAM} swarm init\" or \"{PROGRAM} swarm join\" to connect \
         this node to swarm and try again"
    )))
}

async fn check_external(app: &App, names: &[String]) -> Outcome {
    for name in names.iter().filter(|name| !is_predefined(name)) {
        let found = app.client.get(&format!("/networks/{name}"), &[]).await;
        let network: NetworkResource = match found {
            Err(error) if error.is_not_found() => {
                return Err(CliError::refused(format!(
                    "network {name:?} is declared as external, but could not be found. You need to create a \
                     swarm-scoped network before the stack is deployed"
                )));
            }
            found => found?,
        };
        let scope = network.scope;
        if scope != "swarm" {
            return Err(CliError::refused(format!(
                "network {name:?} is declared as external, but it is not in the right scope: {scope:?} instead \
                 of \"swarm\""
            )));
        }
    }
    Ok(())
}

async fn known_services(app: &App, stack: &Stack) -> Result<BTreeMap<String, Service>, CliError> {
    let wanted = members(&stack.name, []);
    let services: Vec<Service> = app.client.get("/services", &[("filters", &wanted)]).await?;
    let by_name = services.into_iter();
    Ok(by_name
        .map(|service| (service.spec.name.clone(), service))
        .collect())
}

/// Removes the services that the files do not have.
async fn prune(
    app: &mut App,
    known: &BTreeMap<String, Service>,
    wanted: &[ServiceSpec],
) -> Outcome {
    for (name, service) in known {
        if !wanted.iter().any(|spec| spec.name == *name) {
            let object = json!({"ID": service.id, "Name": name});
            remove_object(app, "service", &object).await?;
        }
    }
    Ok(())
}

fn failed(what: &str, name: &str) -> impl FnOnce(CliError) -> CliError {
    let text = format!("failed to {what} {name}");
    move |source| CliError::Target {
        target: text,
        source: Box::new(source),
    }
}

async fn create_networks(app: &mut App, stack: &Stack, networks: &[NetworkCreate]) -> Outcome {
    let wanted = members(&stack.name, []);
    let known: Vec<NetworkResource> = app.client.get("/networks", &[("filters", &wanted)]).await?;
    for network in networks {
        let name = &network.name;
        if let Some(known) = known.iter().find(|known| known.name == *name) {
            let changed = changes::of_network(known, network).join(", ");
            if !changed.is_empty() {
                app.warn(format_args!(
                    "Ignoring changed options of network {name}: {changed}. A network cannot be changed: \
                     give it another name, or remove the stack first"
                ))?;
            }
            continue;
        }
        app.say(format_args!("Creating network {name}"))?;
        let created = app.client.send("/networks/create", &[], network).await;
        created.map_err(failed("create network", name))?;
    }
    Ok(())
}

/// Creates secrets or configs, or changes their labels. The content of an existing one cannot change.
async fn deploy_files(app: &mut App, kind: &str, files: &[Value]) -> Outcome {
    for file in files {
        let name = file["Name"].as_str().unwrap_or_default();
        let found: Result<Value, _> = app.client.get(&format!("/{kind}s/{name}"), &[]).await;
        match found {
            Ok(known) => {
                let version = known["Version"]["Index"].to_string();
                let id = known["ID"].as_str().unwrap_or_default();
                let path = format!("/{kind}s/{id}/update");
                let updated = app.client.send(&path, &[("version", &version)], file).await;
                updated.map_err(failed(&format!("update {kind}"), name))?;
            }
            Err(error) if error.is_not_found() => {
                app.say(format_args!("Creating {kind} {name}"))?;
                let created = app
                    .client
                    .send(&format!("/{kind}s/create"), &[], file)
                    .await;
                created.map_err(failed(&format!("create {kind}"), name))?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The names and identifiers of the secrets or configs that containers refer to.
fn references<'a>(container: &'a mut ContainerSpec, kind: &str) -> Vec<(&'a str, &'a mut String)> {
    if kind == "secret" {
        let secrets = container.secrets.iter_mut();
        secrets
            .map(|it| (it.secret_name.as_str(), &mut it.secret_id))
            .collect()
    } else {
        let configs = container.configs.iter_mut();
        configs
            .map(|it| (it.config_name.as_str(), &mut it.config_id))
            .collect()
    }
}

/// Looks up the identifiers of the secrets and configs that the services use.
async fn identify(app: &App, services: &mut [ServiceSpec]) -> Outcome {
    for kind in ["secret", "config"] {
        let containers = services.iter_mut();
        let containers = containers.filter_map(|spec| spec.task_template.container_spec.as_mut());
        let mut used: Vec<_> = containers.flat_map(|spec| references(spec, kind)).collect();
        if used.is_empty() {
            continue;
        }
        let names: BTreeSet<&str> = used.iter().map(|(name, _)| *name).collect();
        let wanted = filters(names.into_iter().map(|name| ("name", name)));
        let list = format!("/{kind}s");
        let found: Vec<Value> = app.client.get(&list, &[("filters", &wanted)]).await?;
        for (name, id) in &mut used {
            let known = found.iter().find(|known| known["Spec"]["Name"] == *name);
            let known = known.and_then(|known| known["ID"].as_str());
            let known =
                known.ok_or_else(|| CliError::refused(format!("{kind} not found: {name}")))?;
            known.clone_into(id);
        }
    }
    Ok(())
}

/// Creates or updates a service and returns its identifier.
async fn deploy_service(
    app: &mut App,
    matches: &Matches,
    mut spec: ServiceSpec,
    known: Option<&Service>,
) -> Result<String, CliError> {
    if let Some(known) = known {
        update_service(app, matches, spec, known).await?;
        return Ok(known.id.clone());
    }
    let name = spec.name.clone();
    let auth = credentials(matches, &spec)?;
    let resolve = matches.text("resolve-image") != "never";
    app.say(format_args!("Creating service {name}"))?;
    let warning = registry::resolve(app, &mut spec, resolve, auth.as_deref()).await;
    let headers = registry::headers(auth.as_deref());
    let created = app
        .client
        .post_with("/services/create", &[], &spec, &headers);
    let created: ServiceCreated = created.await.map_err(failed("create service", &name))?;
    for text in created.warnings.into_iter().flatten().chain(warning) {
        app.warn(text)?;
    }
    Ok(created.id)
}

/// What the registry of the service's image is told, if the nodes are to know it.
fn credentials(matches: &Matches, spec: &ServiceSpec) -> Result<Option<String>, CliError> {
    let image = spec.labels.get(IMAGE).map_or("", String::as_str);
    let wanted = matches.on("with-registry-auth");
    wanted.then(|| registry::credentials(image)).transpose()
}

async fn update_service(
    app: &mut App,
    matches: &Matches,
    mut spec: ServiceSpec,
    known: &Service,
) -> Outcome {
    let (name, id) = (spec.name.clone(), &known.id);
    let auth = credentials(matches, &spec)?;
    let resolve = matches.text("resolve-image");
    app.say(format_args!("Updating service {name} (id: {id})"))?;
    let same_image = known.spec.labels.get(IMAGE) == spec.labels.get(IMAGE);
    let warning = if resolve != "always" && same_image {
        keep_image(&mut spec, &known.spec);
        None
    } else {
        registry::resolve(app, &mut spec, resolve != "never", auth.as_deref()).await
    };
    spec.task_template.force_update = known.spec.task_template.force_update;
    let changed = Service {
        spec,
        ..known.clone()
    };
    let extras = Extras {
        auth,
        ..Extras::default()
    };
    let updated = send(app, &changed, &extras).await;
    updated.map_err(failed("update service", &name))?;
    if let Some(text) = warning {
        app.warn(text)?;
    }
    // The server completes specifications, so only two of its own can be compared.
    let now: Service = app.client.get(&format!("/services/{id}"), &[]).await?;
    let changes = changes::between(&json!(known.spec), &json!(now.spec));
    if !changes.is_empty() {
        app.say(format_args!("  changed: {}", changes.join(", ")))?;
    }
    Ok(())
}

/// Takes over what the registry said when the service was deployed before.
fn keep_image(spec: &mut ServiceSpec, known: &ServiceSpec) {
    let (new, old) = (&mut spec.task_template, &known.task_template);
    if let (Some(new), Some(old)) = (&mut new.container_spec, &old.container_spec) {
        new.image.clone_from(&old.image);
    }
    if let (Some(new), Some(old)) = (&mut new.placement, &old.placement) {
        new.platforms.clone_from(&old.platforms);
    }
}
