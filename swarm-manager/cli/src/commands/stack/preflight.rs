//! The checks of `stack deploy` that the leader's plan lacks, because its requests do not say so: what
//! is declared as external, and which services and networks are the stack's own.

use std::collections::BTreeMap;

use serde_json::Value;
use swarm_api::network::NetworkResource;
use swarm_api::swarm::extensions::user::INFO_ROLE;
use swarm_api::swarm::secret_config::{File, FileSpec, path};
use swarm_api::swarm::service::Service;
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_model::labels::start;
use swarm_model::types::{FileKind, Labels, UserRole};

use super::ports::{self, Holders};
use super::{changes, release};
use crate::BINARY;
use crate::app::App;
use crate::commands::labels::annotations;
use crate::compose::{NAMESPACE, Plan, Planned, Stack, file_references, is_predefined};
use crate::error::{CliError, Outcome};

/// What the swarm has before the stack is deployed.
pub(super) struct Existing {
    pub(super) networks: Vec<NetworkResource>,
    /// By name, of all stacks.
    pub(super) services: BTreeMap<String, Service>,
    secrets: Vec<File>,
    configs: Vec<File>,
    /// Whether the client has the role `release`, which sees only a part of all this.
    pub(super) is_release: bool,
}

impl Existing {
    pub(super) async fn read(app: &App) -> Result<Self, CliError> {
        let info: Value = app.client.get("/info", &[]).await?;
        if info["Swarm"]["ControlAvailable"] != true {
            return Err(CliError::refused(format!(
                "this node is not a swarm manager. Use \"{BINARY} swarm init\" or \"{BINARY} swarm join\" to connect \
                 this node to swarm and try again"
            )));
        }
        let services: Vec<Service> = app.client.get("/services", &[]).await?;
        let by_name = services.into_iter().map(|it| (it.spec.name.clone(), it));
        Ok(Self {
            networks: app.client.get("/networks", &[]).await?,
            services: by_name.collect(),
            secrets: app.client.get(path(FileKind::Secret), &[]).await?,
            configs: app.client.get(path(FileKind::Config), &[]).await?,
            is_release: info[INFO_ROLE] == UserRole::Release.name(),
        })
    }

    /// A network of the swarm goes before a network of this node that has the same name.
    pub(super) fn network(&self, name: &str) -> Option<&NetworkResource> {
        let is_named = |it: &&NetworkResource| it.name == name || it.id == name;
        let named = self.networks.iter().filter(is_named);
        named.max_by_key(|network| network.scope == "swarm")
    }

    pub(super) fn file(&self, kind: FileKind, name: &str) -> Option<&File> {
        let files = match kind {
            FileKind::Secret => &self.secrets,
            FileKind::Config => &self.configs,
        };
        files.iter().find(|file| file.spec.name == name)
    }

    /// A service as it is sent while its secrets and configs stay as they are.
    pub(super) fn identified(&self, mut spec: ServiceSpec) -> ServiceSpec {
        for kind in [FileKind::Secret, FileKind::Config] {
            for (name, id) in file_references(&mut spec, kind) {
                if let Some(file) = self.file(kind, name) {
                    id.clone_from(&file.id);
                }
            }
        }
        if let Some(known) = self.services.get(&spec.name) {
            spec.task_template.force_update = known.spec.task_template.force_update;
        }
        spec
    }

    /// The ports that the services of a plan publish now. They may give them up to each other.
    pub(super) fn holders(&self, plan: &Plan) -> Holders<'_> {
        let names = plan.services.iter().map(|service| &service.spec.name);
        Holders::of(names.filter_map(|name| self.services.get(name)))
    }

    /// The services of a stack that its files do not have.
    pub(super) fn obsolete(&self, stack: &Stack, plan: &Plan) -> Vec<&Service> {
        let is_wanted = |name: &str| plan.services.iter().any(|it| it.spec.name == name);
        let services = self.services.values();
        let own = services.filter(|service| belongs(&service.spec.labels, stack));
        own.filter(|it| !is_wanted(&it.spec.name)).collect()
    }
}

pub(super) fn belongs(labels: &Labels, stack: &Stack) -> bool {
    labels.get(NAMESPACE) == Some(&stack.name)
}

/// Checks a plan against the swarm, and orders its services so that none needs a port that a later
/// one gives up.
pub(super) async fn check(
    app: &mut App,
    stack: &Stack,
    plan: &mut Plan,
    swarm: &Existing,
    pruned: &[&Service],
) -> Outcome {
    networks(stack, plan, swarm)
        .and_then(|()| external_files(stack, plan, swarm))
        .and_then(|()| services(stack, plan, swarm))
        .and_then(|()| pruned_dependencies(stack, plan, pruned))
        .map_err(CliError::refused)?;

    let holders = swarm.holders(plan);
    let awaits = |spec: &ServiceSpec, key: &str| stack.awaited(&spec.labels).contains(&key);
    super::shared_volumes::order(&mut plan.services, awaits);
    ports::order(stack, &mut plan.services, &holders).map_err(CliError::refused)?;

    if swarm.is_release {
        return release::narrow(app, stack, plan, swarm, pruned).await;
    }
    Ok(())
}

fn networks(stack: &Stack, plan: &Plan, swarm: &Existing) -> Result<(), String> {
    for Planned { key, spec: name } in plan.external.iter().filter(|it| !is_predefined(&it.spec)) {
        let why = match swarm.network(name).map(|network| network.scope.as_str()) {
            Some("swarm") => continue,
            Some(scope) => format!("it is not in the right scope: {scope:?} instead of \"swarm\""),
            None => "could not be found. You need to create a swarm-scoped network before the stack is deployed".to_owned(),
        };
        let text = format!("network {name:?} is declared as external, but {why}");
        return Err(stack.refusal(&["networks", key], &text));
    }
    for Planned { key, spec } in &plan.networks {
        let name = &spec.name;
        let Some(known) = swarm.network(name) else {
            continue;
        };
        let text = if !belongs(&known.labels.clone().unwrap_or_default(), stack) {
            format!(
                "network with name {name} already exists outside this stack: declare it as external, or give it another name"
            )
        } else if let Some(missing) = changes::missing_restriction(known, spec) {
            format!(
                "network {name} exists, and cannot be changed to apply {missing}: give it another name in the file, which moves the services to a new network"
            )
        } else {
            continue;
        };
        return Err(stack.refusal(&["networks", key], &text));
    }
    Ok(())
}

fn external_files(stack: &Stack, plan: &Plan, swarm: &Existing) -> Result<(), String> {
    for (kind, Planned { key, spec: name }) in &plan.external_files {
        let is_made =
            |(own, it): &(FileKind, Planned<FileSpec>)| own == kind && it.spec.name == *name;
        if swarm.file(*kind, name).is_none() && !plan.files.iter().any(is_made) {
            let kind = kind.name();
            let text =
                format!("{kind} not found: {name}. It is declared as external, so create it first");
            return Err(stack.refusal(&[&format!("{kind}s"), key], &text));
        }
    }
    Ok(())
}

fn services(stack: &Stack, plan: &Plan, swarm: &Existing) -> Result<(), String> {
    for Planned { key, spec } in &plan.services {
        let known = swarm.services.get(&spec.name);
        if known.is_some_and(|known| !belongs(&known.spec.labels, stack)) {
            let text = format!("service {} already exists outside this stack", spec.name);
            return Err(stack.refusal(&["services", key], &text));
        }
    }
    Ok(())
}

/// Refuses to prune a service for which another one's rollout would then wait in vain.
fn pruned_dependencies(stack: &Stack, plan: &Plan, pruned: &[&Service]) -> Result<(), String> {
    for Planned { key, spec } in &plan.services {
        let owner = annotations(&spec.name, &spec.labels);
        let entries = start::dependencies(&spec.labels).unwrap_or_default();
        let entries = entries.iter().filter(|it| stack.key_of(it.name).is_none());
        let mut names = entries.flat_map(|entry| owner.meanings_of(entry.name));
        if let Some(name) = names.find(|name| pruned.iter().any(|it| it.spec.name == *name)) {
            let text = format!(
                "--prune would remove {name}, which this service starts after: remove it from the label {} too",
                start::AFTER
            );
            return Err(stack.refusal(&["services", key], &text));
        }
    }
    Ok(())
}
