//! `stack deploy`. Everything is checked before the first change. A stack that is deployed again
//! gets the changes of its files, and nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use swarm_api::network::{NetworkCreate, NetworkCreated};
use swarm_api::swarm::secret_config::{File, path};
use swarm_api::swarm::service::{READS_ADDRESSES, Service, ServiceCreated};
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_model::labels::start;
use swarm_model::types::FileKind;

use super::dry_run::{DROPPED, DryRun, is_unchanged};
use super::open_release::OpenRelease;
use super::ports::{self, Holders};
use super::preflight::{self, Existing};
use super::remove::{POLL, remove_object};
use super::{COMPOSE_FILE, TRANSLATE, changes, checked, files, identified, load, stack};
use crate::app::App;
use crate::client::filters;
use crate::commands::labels::{self, annotations};
use crate::commands::plan;
use crate::commands::service::{Extras, registry, send};
use crate::commands::wait;
use crate::compose::{IMAGE, Plan, Planned, Stack, file_references};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::progress::Goal;

/// How long the managers may take to release a port that has moved to another service.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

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
        wait::PROGRESS_DEADLINE,
        plan::DRY_RUN,
        plan::FORMAT,
        plan::TOKEN,
        TRANSLATE,
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let outcome = of_files(app, matches).await;
    if matches.on("dry-run") {
        return outcome.map_err(plan::without_values);
    }
    outcome
}

async fn of_files(app: &mut App, matches: &Matches) -> Outcome {
    let name = checked(&matches.args[0])?;
    let document = load(app, matches, true)?;
    let stack = stack(app, document, name)?;
    let resolve = matches.text("resolve-image");
    if !matches!(resolve, "always" | "changed" | "never") {
        let text = format!("Invalid option {resolve} for flag --resolve-image");
        return Err(CliError::refused(text));
    }
    let options = Options {
        prune: matches.on("prune"),
        resolve,
        sends_credentials: matches.on("with-registry-auth"),
        dry_run: plan::format(matches)?,
        token: plan::token(matches)?,
    };
    if !matches.changed("detach") && options.dry_run.is_none() {
        app.warn(DETACHED)?;
    }
    match deploy(app, &stack, &options).await? {
        Some(it) if !matches.on("detach") => {
            wait::for_stack(app, &it.services, Goal::Update, it.has_order, matches).await
        }
        Some(_) | None => Ok(()),
    }
}

pub(super) struct Options<'a> {
    pub(super) prune: bool,
    /// The value of `--resolve-image`.
    pub(super) resolve: &'a str,
    pub(super) sends_credentials: bool,
    pub(super) dry_run: Option<plan::Format>,
    /// The value of `--plan`.
    pub(super) token: Option<&'a str>,
}

pub(super) struct Deployed {
    /// Identifiers and names.
    services: Vec<(String, String)>,
    has_order: bool,
}

/// Returns `None` after a dry run.
pub(super) async fn deploy(
    app: &mut App,
    stack: &Stack,
    options: &Options<'_>,
) -> Result<Option<Deployed>, CliError> {
    let swarm = &Existing::read(app).await?;
    let mut plan = stack.plan(&swarm.networks).map_err(CliError::refused)?;
    let obsolete = swarm.obsolete(stack, &plan);
    let (pruned, dropped) = obsolete.split_at(if options.prune { obsolete.len() } else { 0 });
    preflight::check(app, stack, &mut plan, swarm, pruned).await?;
    let dry_run = DryRun {
        stack,
        swarm,
        pruned,
        dropped,
    };
    if let Some(format) = options.dry_run {
        warn_of_rules(app, &plan, swarm, pruned)?;
        return dry_run
            .print(app, plan, options, format)
            .await
            .map(|()| None);
    }
    // The role `release` has asked about each of its updates, and changes nothing else.
    let changed = if swarm.is_release || options.token.is_some() {
        Vec::new()
    } else {
        dry_run.check(app, &plan).await?
    };
    warn_of_rules(app, &plan, swarm, pruned)?;
    warn_of_lost_rules(app, &plan, swarm)?;
    for service in dropped {
        app.warn(format_args!("WARNING: {}: {DROPPED}", service.spec.name))?;
    }

    let names: Vec<String> = (plan.services.iter())
        .map(|it| it.spec.name.clone())
        .collect();
    let has_order = (plan.services.iter()).any(|it| it.spec.labels.contains_key(start::AFTER));
    let services = if let Some(token) = options.token {
        dry_run.apply(app, &mut plan, options, token).await?;
        identified(app, &stack.name, names).await?
    } else {
        let release = OpenRelease::open(app, &stack.name).await?;
        let applied = apply(app, options, plan, swarm, pruned, &changed).await;
        let ids = release.close(app, applied).await?;
        ids.into_iter().zip(names).collect()
    };
    Ok(Some(Deployed {
        services,
        has_order,
    }))
}

/// Warns of labels that protect traffic or data, and that the files lack.
fn warn_of_lost_rules(app: &mut App, plan: &Plan, swarm: &Existing) -> Outcome {
    for Planned { spec, .. } in &plan.services {
        if let Some(known) = swarm.services.get(&spec.name) {
            labels::warn_of_lost(
                app,
                &labels::of_files(&known.spec),
                spec,
                "the stack's files lack",
            )?;
        }
    }
    Ok(())
}

/// Warns of the rules of policies that will select nothing once the stack is deployed.
fn warn_of_rules(app: &mut App, plan: &Plan, swarm: &Existing, pruned: &[&Service]) -> Outcome {
    let mut specs: BTreeMap<_, _> = (swarm.services.iter())
        .map(|(name, service)| (name, &service.spec))
        .collect();
    specs.retain(|name, _| pruned.iter().all(|it| it.spec.name != **name));
    specs.extend(plan.services.iter().map(|it| (&it.spec.name, &it.spec)));
    let of_service = |spec: &ServiceSpec| annotations(&spec.name, &spec.labels);
    let all: Vec<_> = specs.into_values().map(of_service).collect();
    let networks = (plan.networks.iter()).map(|it| annotations(&it.spec.name, &it.spec.labels));
    let mut owners = networks.chain(plan.services.iter().map(|it| of_service(&it.spec)));
    owners.try_for_each(|owner| labels::warn_of_rules(app, &owner, &all))
}

/// Makes the changes, and returns the identifiers of the services.
async fn apply(
    app: &mut App,
    options: &Options<'_>,
    mut plan: Plan,
    swarm: &Existing,
    pruned: &[&Service],
    changed: &[files::Changed],
) -> Result<Vec<String>, CliError> {
    // This can fail too, so it comes first.
    let auths = plan
        .services
        .iter()
        .map(|it| credentials(options, &it.spec));
    let auths = auths.collect::<Result<Vec<_>, _>>()?;
    files::replace(app, changed).await?;
    for service in pruned {
        let object = json!({"ID": service.id, "Name": service.spec.name});
        remove_object(app, "service", &object).await?;
    }
    for network in &plan.networks {
        create_network(app, &network.spec, swarm).await?;
    }
    for (kind, file) in &plan.files {
        files::deploy(app, *kind, &file.spec, swarm).await?;
    }
    identify(app, &mut plan.services).await?;
    let holders = swarm.holders(&plan);
    let mut ids = Vec::new();
    for (Planned { spec, .. }, auth) in plan.services.into_iter().zip(auths) {
        wait_for_ports(app, &spec, &holders).await?;
        let after = spec.labels.get(start::AFTER).cloned();
        ids.push(match swarm.services.get(&spec.name) {
            Some(known) => update_service(app, options, spec, auth, known).await?,
            None => create_service(app, options, spec, auth.as_deref()).await?,
        });
        if let Some(after) = after {
            app.say(format_args!("  starts after: {after}"))?;
        }
    }
    Ok(ids)
}

/// Waits until the services that have given up ports of this one have lost them, which the leader
/// does after their update.
async fn wait_for_ports(app: &App, spec: &ServiceSpec, before: &Holders<'_>) -> Outcome {
    let is_blocked =
        |holders: &Holders<'_>| ports::port_conflict(spec, holders, &BTreeSet::new()).is_some();
    let deadline = tokio::time::Instant::now() + RELEASE_TIMEOUT;
    while is_blocked(before) && tokio::time::Instant::now() < deadline {
        let services: Vec<Service> = app.client.get("/services", &[]).await?;
        if !is_blocked(&Holders::of(&services)) {
            break;
        }
        tokio::time::sleep(POLL).await;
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

async fn create_network(app: &mut App, network: &NetworkCreate, swarm: &Existing) -> Outcome {
    let name = &network.name;
    let Some(known) = swarm.network(name) else {
        app.say(format_args!("Creating network {name}"))?;
        let created = app.client.post("/networks/create", &[], network).await;
        let created: NetworkCreated = created.map_err(failed("create network", name))?;
        return (created.warning.lines()).try_for_each(|text| app.warn(text));
    };
    changes::ignored(known, network).map_or(Ok(()), |text| app.warn(text))
}

/// Looks up the identifiers of the secrets and configs that the services use.
async fn identify(app: &App, services: &mut [Planned<ServiceSpec>]) -> Outcome {
    for kind in [FileKind::Secret, FileKind::Config] {
        let specs = services.iter_mut().map(|service| &mut service.spec);
        let mut used: Vec<_> = specs.flat_map(|it| file_references(it, kind)).collect();
        if used.is_empty() {
            continue;
        }
        let names: BTreeSet<&str> = used.iter().map(|(name, _)| *name).collect();
        let wanted = filters(names.into_iter().map(|name| ("name", name)));
        let found: Vec<File> = app.client.get(path(kind), &[("filters", &wanted)]).await?;
        for (name, id) in &mut used {
            let known = found.iter().find(|known| known.spec.name == *name);
            let missing = || CliError::refused(format!("{} not found: {name}", kind.name()));
            id.clone_from(&known.ok_or_else(missing)?.id);
        }
    }
    Ok(())
}

async fn create_service(
    app: &mut App,
    options: &Options<'_>,
    mut spec: ServiceSpec,
    auth: Option<&str>,
) -> Result<String, CliError> {
    let name = spec.name.clone();
    app.say(format_args!("Creating service {name}"))?;
    let warning = complete(app, options, &mut spec, auth, None).await;
    let headers = registry::headers(auth);
    let created = app
        .client
        .post_with("/services/create", &[], &spec, &headers);
    let created: ServiceCreated = created.await.map_err(failed("create service", &name))?;
    for text in created.warnings.into_iter().flatten().chain(warning) {
        app.warn(text)?;
    }
    Ok(created.id)
}

/// The credentials for the registry of the service's image, if the nodes are to get them.
pub(super) fn credentials(
    options: &Options<'_>,
    spec: &ServiceSpec,
) -> Result<Option<String>, CliError> {
    let image = spec.labels.get(IMAGE).map_or("", String::as_str);
    let wanted = options.sends_credentials;
    wanted.then(|| registry::credentials(image)).transpose()
}

async fn update_service(
    app: &mut App,
    options: &Options<'_>,
    mut spec: ServiceSpec,
    auth: Option<String>,
    known: &Service,
) -> Result<String, CliError> {
    let (name, id) = (spec.name.clone(), &known.id);
    app.say(format_args!("Updating service {name} (id: {id})"))?;
    let warning = complete(app, options, &mut spec, auth.as_deref(), Some(known)).await;
    spec.task_template.force_update = known.spec.task_template.force_update;
    // Every update wakes a service. New credentials must reach it all the same.
    if known.sleep_state() == "asleep" && auth.is_none() && is_unchanged(app, &spec).await {
        return Ok(id.clone());
    }

    let changed = Service {
        spec,
        ..known.clone()
    };
    let extras = Extras {
        auth,
        query: vec![(READS_ADDRESSES, "1")],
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
    Ok(now.id)
}

/// Gives a service the image that it is deployed with. Returns the warning of a registry that has no
/// digest.
pub(super) async fn complete(
    app: &App,
    options: &Options<'_>,
    spec: &mut ServiceSpec,
    auth: Option<&str>,
    known: Option<&Service>,
) -> Option<String> {
    let same = known.filter(|it| it.spec.labels.get(IMAGE) == spec.labels.get(IMAGE));
    if let Some(known) = same.filter(|_| options.resolve != "always") {
        keep_image(spec, &known.spec);
        return None;
    }
    let warning = registry::resolve(app, spec, options.resolve != "never", auth).await;
    warning.filter(|_| !known.is_some_and(|known| registry::stays_pinned(&known.spec, spec)))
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
