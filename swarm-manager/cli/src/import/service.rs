//! One of Docker's services: how far it has come, where its data is, and its specification for our
//! swarm.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};
use swarm_api::container::mount::Mount;
use swarm_api::network::local;
use swarm_api::swarm::{service::Service, service_spec::ServiceSpec, task::Task};
use swarm_api::{HttpError, json::parse_request};
use swarm_model::{
    agent_call::SurveyedVolume,
    import::{self, Docker, Own, Stage},
    labels::table::IMPORT_DATA,
    types::FileKind,
};

use super::objects::ENGINE_PREFIX;
use super::parking::{self, LABEL, NOWHERE, Record};
use super::world::{Engine, Host, World, has_stopped};
use super::{plugin_volumes, plugins, task_volumes};
use crate::compose::NAMESPACE;

const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];
/// What a service writes there is not its data.
const SYSTEM_PATHS: [&str; 7] = [
    "/dev",
    "/proc",
    "/sys",
    "/run",
    "/var/run",
    "/etc/localtime",
    "/etc/timezone",
];

#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    /// In Docker.
    pub(crate) id: String,
    pub(crate) version: u64,
    pub(crate) name: String,
    pub(super) stack: Option<String>,
    pub(crate) is_job: bool,
    pub(crate) stage: Stage,
    pub(crate) record: Record,
    /// For our swarm. It refers to networks, secrets and configs by name.
    pub(super) spec: ServiceSpec,
    /// The volumes and directories that its tasks would miss on another node.
    pub(crate) data: Vec<String>,
    /// Whether its tasks have anonymous volumes, which end when it is parked.
    pub(crate) has_anonymous: bool,
    /// The constraints that make Docker start it where its data is.
    pub(crate) docker_pin: Vec<String>,
    /// The label for the nodes with that data, if there are several.
    pub(super) node_label: Option<String>,
    pub(super) notes: Vec<String>,
    /// Why it cannot move here.
    pub(crate) refusals: Vec<String>,
    /// Why it can move in neither direction.
    pub(super) conflict: Option<String>,
}

/// The volumes and images that the nodes have to describe.
pub(crate) fn wanted_data(world: &World) -> (Vec<String>, Vec<String>) {
    let (mut volumes, mut images) = (BTreeSet::new(), BTreeSet::new());
    for (service, raw) in &world.docker.services {
        volumes.extend(record(world, service, raw).0.volumes);
        for host in &world.hosts {
            let anonymous = task_volumes::anonymous(host, &service.id, &service.spec.name);
            volumes.extend(anonymous.into_keys());
        }
        images.extend(image(&service.spec).map(str::to_owned));
    }
    (Vec::from_iter(volumes), Vec::from_iter(images))
}

pub(super) fn image(spec: &ServiceSpec) -> Option<&str> {
    Some(&spec.task_template.container_spec.as_ref()?.image)
}

pub(super) fn mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let container = spec.task_template.container_spec.iter();
    container.flat_map(|it| &it.mounts)
}

fn is_template(mount: &Mount) -> bool {
    mount.source.contains("{{")
}

/// From its label, or else from its tasks. A label that cannot be read is an error.
fn record(world: &World, service: &Service, raw: &Value) -> (Record, Result<Docker, String>) {
    let mut unreadable = None;
    match service
        .spec
        .labels
        .get(LABEL)
        .map(|it| serde_json::from_str::<Record>(it))
    {
        Some(Ok(record)) => {
            let state = if parking::has_no_tasks(raw) {
                Docker::Parked
            } else {
                Docker::Revived
            };
            let state = state(record.phase);
            return (record, Ok(state));
        }
        Some(Err(error)) => unreadable = Some(format!("its label {LABEL} is damaged: {error}")),
        None => {}
    }
    let tasks = world.docker.tasks_of(&service.id);
    let tasks: Vec<&Task> = tasks.filter(|it| !it.node_id.is_empty()).collect();
    let current = tasks.iter().filter(|it| it.desired_state == "running");
    let mut nodes: BTreeSet<String> = current.clone().map(|it| it.node_id.clone()).collect();
    if nodes.is_empty() {
        // A task that waits for its start has no data yet.
        let order = |it: &&&Task| (it.desired_state != "ready", it.version.index);
        let last = tasks.iter().max_by_key(order);
        nodes.extend(last.map(|it| it.node_id.clone()));
    }
    let mut volumes = BTreeSet::new();
    for mount in mounts(&service.spec).filter(|it| it.kind == "volume" && !it.source.is_empty()) {
        if is_template(mount) {
            volumes.extend(task_volumes::templated(world, service, mount));
        } else {
            volumes.insert(mount.source.clone());
        }
    }
    let mut ports = service.endpoint.ports.clone();
    if let Some(spec) = service
        .spec
        .endpoint_spec
        .as_ref()
        .filter(|_| ports.is_empty())
    {
        ports.clone_from(&spec.ports);
    }
    let record = Record {
        mode: raw["Mode"].clone(),
        ports,
        running: current.filter(|it| it.status.state == "running").count() as u64,
        nodes,
        volumes,
        ..Record::default()
    };
    let mode = &service.spec.mode;
    let is_job = mode.replicated_job.is_some() || mode.global_job.is_some();
    let state = if is_job { Docker::Job } else { Docker::Active };
    (record, unreadable.map_or(Ok(state), Err))
}

impl Candidate {
    pub(super) fn new(world: &World, service: &Service, raw: &Value) -> Self {
        let name = service.spec.name.clone();
        let (record, state) = record(world, service, raw);
        let own = match world
            .own
            .services
            .iter()
            .find(|(it, _)| it.spec.name == name)
        {
            None => Own::Missing,
            Some((own, spec))
                if own.spec.labels.contains_key(LABEL) && parking::has_no_tasks(spec) =>
            {
                Own::Parked
            }
            Some(_) => Own::Active,
        };
        let is_job = state == Ok(Docker::Job);
        let stage = state.and_then(|it| import::stage(it, own).map_err(|it| it.to_string()));
        let mut original = raw.clone();
        record.restore(&mut original);
        if is_job {
            parking::stop_tasks(&mut original);
        }
        let parsed = read_spec(&original);
        let mut it = Self {
            id: service.id.clone(),
            version: service.version.index,
            name,
            stack: service.spec.labels.get(NAMESPACE).cloned(),
            is_job,
            stage: stage.clone().unwrap_or(Stage::InDocker),
            record,
            refusals: Vec::from_iter(parsed.as_ref().err().map(ToString::to_string)),
            spec: parsed.unwrap_or_else(|_| service.spec.clone()),
            data: Vec::new(),
            has_anonymous: false,
            docker_pin: Vec::new(),
            node_label: None,
            notes: Vec::new(),
            conflict: stage.err(),
        };
        it.check_activity(world, service);
        it.name_networks(&world.docker);
        it.translate_placement(world);
        it.translate_binds(world);
        it.check_templates(world, service);
        plugin_volumes::take_along(&mut it, world);
        plugins::check_service(&mut it, world);
        it.find_volumes(world);
        it.find_anonymous(world);
        it.pin(world);
        it
    }

    pub(super) fn networks(&self) -> impl Iterator<Item = &str> {
        self.spec.network_targets()
    }

    pub(crate) fn image(&self) -> &str {
        image(&self.spec).unwrap_or_default()
    }

    /// The subjects of the objects that it refers to.
    pub(super) fn needs(&self) -> Vec<String> {
        let mut all: Vec<_> = self.networks().map(|it| format!("network {it}")).collect();
        if let Some(container) = &self.spec.task_template.container_spec {
            all.extend(
                container
                    .secrets
                    .iter()
                    .map(|it| format!("secret {}", it.secret_name)),
            );
            all.extend(
                container
                    .configs
                    .iter()
                    .map(|it| format!("config {}", it.config_name)),
            );
        }
        all
    }

    /// Its specification with our IDs. What our swarm does not have yet is left out.
    pub(crate) fn spec_for(&self, own: &Engine) -> Value {
        let mut spec = self.spec.clone();
        let set =
            |id: &mut String, found: Option<&String>| found.map(|it| id.clone_from(it)).is_some();
        spec.task_template.networks.retain_mut(|it| {
            let found = own.network(&it.target).map(|network| &network.id);
            local::find(&it.target).is_some() || set(&mut it.target, found)
        });
        if let Some(container) = &mut spec.task_template.container_spec {
            let id = |kind, name: &str| own.file(kind, name).map(|file| &file.id);
            (container.secrets)
                .retain_mut(|it| set(&mut it.secret_id, id(FileKind::Secret, &it.secret_name)));
            (container.configs)
                .retain_mut(|it| set(&mut it.config_id, id(FileKind::Config, &it.config_name)));
        }
        json!(spec)
    }

    fn check_activity(&mut self, world: &World, service: &Service) {
        let update = service.update_status.as_ref().map(|it| it.state.as_str());
        if matches!(update, Some("updating" | "rollback_started")) && self.stage == Stage::InDocker
        {
            self.refusals
                .push("Docker is updating it: wait for the end".to_owned());
        }
        if !self.is_job {
            return;
        }
        if !world.docker.tasks_of(&self.id).all(has_stopped) {
            self.refusals
                .push("the job still runs in Docker: wait for its end".to_owned());
        }
        let flag = match service.spec.mode.replicated_job {
            Some(job) => format!("--replicas {}", job.total_completions.unwrap_or(1)),
            None => format!("--constraint-rm {NOWHERE}"),
        };
        self.notes.push(format!(
            "the job does not run again before `service update {flag}`"
        ));
    }

    fn name_networks(&mut self, docker: &Engine) {
        self.spec.gather_networks();
        for attachment in &mut self.spec.task_template.networks {
            if let Some(network) = docker.network(&attachment.target) {
                attachment.target.clone_from(&network.name);
            } else {
                let id = &attachment.target;
                self.refusals
                    .push(format!("Docker does not show its network {id}"));
            }
        }
    }

    fn translate_placement(&mut self, world: &World) {
        let Some(placement) = &mut self.spec.task_template.placement else {
            return;
        };
        let spread = placement
            .preferences
            .iter_mut()
            .map(|it| &mut it.spread.spread_descriptor);
        for text in placement.constraints.iter_mut().chain(spread) {
            match translated(world, text) {
                Ok(None) => {}
                Ok(Some(new)) => {
                    self.notes.push(format!("`{text}` becomes `{new}`"));
                    *text = new;
                }
                Err(reason) => self.refusals.push(reason),
            }
        }
    }

    /// Leads mounts of Docker's socket to ours, and finds the directories with data.
    fn translate_binds(&mut self, world: &World) {
        let its_hosts = self.record.nodes.iter().filter_map(|id| world.host(id));
        let Some(Host { survey, .. }) = its_hosts.chain(&world.hosts).next() else {
            return;
        };
        let container = self.spec.task_template.container_spec.iter_mut();
        for mount in container
            .flat_map(|it| &mut it.mounts)
            .filter(|it| it.kind == "bind")
        {
            let source = Path::new(&mount.source);
            let mut sockets = DOCKER_SOCKETS
                .into_iter()
                .chain([survey.docker_socket.as_str()]);
            if sockets.any(|socket| source == Path::new(socket)) {
                let (old, new) = (&mount.source, &survey.own_socket);
                self.notes
                    .push(format!("it mounts {new} in place of {old}"));
                mount.source.clone_from(new);
            } else if source.starts_with(&survey.docker_root)
                || ["/run", "/var/run"]
                    .iter()
                    .any(|it| source == Path::new(it))
            {
                let source = &mount.source;
                self.notes.push(format!(
                    "its mount of {source} still leads to Docker's files"
                ));
            } else if !mount.read_only && !SYSTEM_PATHS.iter().any(|it| source.starts_with(it)) {
                self.data.push(format!("directory {}", mount.source));
            }
        }
    }

    fn check_templates(&mut self, world: &World, service: &Service) {
        for mount in mounts(&self.spec).filter(|it| it.kind == "volume" && is_template(it)) {
            let (source, nodes) = (&mount.source, &self.record.nodes);
            let has = |word: &str| source.contains(word);
            // The slot of a global service's task is the ID of its node.
            let loses_slots = nodes.len() > 1 || self.is_global();
            let problem = if has(".ID") || has(".Task.Name") || has(".Task.Slot") && loses_slots {
                Some(format!(
                    "its tasks would not find their volumes {source} again"
                ))
            } else if self.record.running == 0 {
                Some(format!("no task runs that shows the names of {source}"))
            } else if has(".Task.Slot") && self.stage == Stage::InDocker {
                task_volumes::slot_problem(world, service, source, nodes)
            } else {
                None
            };
            self.refusals.extend(problem);
        }
    }

    pub(super) fn is_global(&self) -> bool {
        self.spec.mode.global.is_some() || self.spec.mode.global_job.is_some()
    }

    fn find_volumes(&mut self, world: &World) {
        let mut options = BTreeMap::new();
        for mount in mounts(&self.spec).filter(|it| it.kind == "volume") {
            let driver = mount
                .volume_options
                .as_ref()
                .and_then(|it| it.driver_config.as_ref());
            options.extend(driver.map(|driver| (&mount.source, &driver.options)));
        }
        for name in &self.record.volumes {
            let found = world.hosts.iter().filter_map(|host| host.volume(name));
            if let Some(of_plugin) = found.clone().find(|it| it.plugin().is_some()) {
                // With the scope `local`, the plugin may have other data on another node.
                (self.data).extend((!of_plugin.is_global).then(|| format!("volume {name}")));
                continue;
            }
            let mut all = found
                .map(|it| &it.options)
                .chain(options.get(name).copied());
            if !all.next().is_some_and(is_remote) {
                self.data.push(format!("volume {name}"));
            }
        }
    }

    /// A job is never parked, so its tasks keep their volumes.
    fn find_anonymous(&mut self, world: &World) {
        if self.is_job {
            return;
        }
        let has_any = |host| !task_volumes::anonymous(host, &self.id, &self.name).is_empty();
        self.has_anonymous = world.hosts.iter().any(has_any);
        let is_declared = mounts(&self.spec).any(|it| it.kind == "volume" && it.source.is_empty());
        let unseen = self
            .record
            .nodes
            .iter()
            .filter(|id| world.host(id).is_none());
        for node in unseen.filter(|_| self.stage == Stage::InDocker) {
            let node = world.docker_name(node);
            if self.has_anonymous || is_declared {
                self.refusals.push(format!(
                    "it has an anonymous volume on {node}, which has no agent of this swarm that reaches its dockerd"
                ));
            } else {
                self.notes.push(format!(
                    "if its image has a VOLUME, what is in it on {node} ends with Docker's task"
                ));
            }
        }
    }

    /// Prepares the way back. `follows_data`: what our tasks have written goes back, too.
    pub(super) fn pin_in_docker(&mut self, world: &World, follows_data: bool) {
        if self.data.is_empty() || self.is_job || self.is_global() {
            return;
        }
        let own = world.own.service(&self.name).into_iter();
        let tasks = own.flat_map(|it| world.own.tasks_of(&it.id));
        let running = tasks.filter(|it| it.desired_state == "running" && !has_stopped(it));
        let hosts = running.filter_map(|it| world.hosts.iter().find(|host| host.id == it.node_id));
        let nodes: BTreeSet<_> = hosts.map(|it| it.survey.docker_node.clone()).collect();
        if follows_data && !nodes.is_empty() {
            self.record.nodes = nodes;
        }
        // Constraints have no "or".
        let others = world
            .docker
            .nodes
            .iter()
            .filter(|it| !self.record.nodes.contains(&it.id));
        self.docker_pin = match Vec::from_iter(&self.record.nodes)[..] {
            [] => Vec::new(),
            [node] => vec![format!("node.id=={node}")],
            _ => others.map(|it| format!("node.id!={}", it.id)).collect(),
        };
    }

    /// Keeps a service with data on the nodes that have it.
    fn pin(&mut self, world: &World) {
        if self.data.is_empty() {
            return;
        }
        if self.record.nodes.is_empty() {
            let volumes = &self.record.volumes;
            let holders = world
                .hosts
                .iter()
                .filter(|host| volumes.iter().any(|it| host.volume(it).is_some()));
            self.record.nodes = holders.map(|it| it.survey.docker_node.clone()).collect();
        }
        for id in &self.record.nodes {
            let is_up = world
                .docker
                .node(id)
                .is_some_and(|it| it.status.state == "ready");
            let problem = match world.host(id) {
                None => "has no agent of this swarm that reaches its dockerd",
                Some(_) if !is_up && self.stage < Stage::Copied => "is down in Docker",
                Some(_) => continue,
            };
            let node = world.docker_name(id);
            self.refusals
                .push(format!("it has data on {node}, which {problem}"));
        }
        if self.is_global() {
            return;
        }
        let hosts: Vec<&Host> = self
            .record
            .nodes
            .iter()
            .filter_map(|id| world.host(id))
            .collect();
        let is_unique = |host: &Host| {
            let names = world.own.nodes.iter().map(|it| &it.description.hostname);
            names
                .filter(|name| name.eq_ignore_ascii_case(&host.name))
                .count()
                == 1
        };
        let constraint = match hosts[..] {
            [] => return,
            [host] if is_unique(host) => format!("node.hostname=={}", host.name),
            _ => {
                let label = self
                    .node_label
                    .insert(format!("{IMPORT_DATA}.{}", self.name));
                format!("node.labels.{label}==true")
            }
        };
        let placement = self.spec.task_template.placement.get_or_insert_default();
        if !placement
            .constraints
            .iter()
            .any(|it| it.replace(' ', "") == constraint)
        {
            let is_plain = |name| {
                let volume = hosts[0].volume(name);
                volume.is_some_and(SurveyedVolume::is_directory)
            };
            let plain = self
                .record
                .volumes
                .iter()
                .filter(|name| is_plain(name.as_str()));
            let advice = if hosts.len() == 1 && plain.count() == self.data.len() {
                ", and by the homes of its volumes when a deploy removes that"
            } else {
                ": add that to its stack file"
            };
            self.notes.push(format!(
                "it stays with its data by the constraint `{constraint}`{advice}"
            ));
            placement.constraints.push(constraint);
        }
    }
}

/// Whether the options of a volume mount a file system that other nodes reach, too.
fn is_remote(options: &BTreeMap<String, String>) -> bool {
    let device = options.get("device");
    device.is_some_and(|it| !it.starts_with('/') || it.starts_with("//"))
}

/// A constraint or a preference in the terms of our nodes, if they differ.
fn translated(world: &World, text: &str) -> Result<Option<String>, String> {
    const ENGINE_LABELS: &str = "engine.labels.";
    let text = text.trim();
    if let Some((prefix, rest)) = text.split_at_checked(ENGINE_LABELS.len())
        && prefix.eq_ignore_ascii_case(ENGINE_LABELS)
    {
        return Ok(Some(format!("node.labels.{ENGINE_PREFIX}{rest}")));
    }
    let split = |operator| {
        text.split_once(operator)
            .map(|(key, value)| (key, operator, value))
    };
    let Some((key, operator, value)) = split("==").or_else(|| split("!=")) else {
        return Ok(None);
    };
    let (key, value) = (key.trim().to_ascii_lowercase(), value.trim());
    let is_id = key == "node.id";
    let mut nodes = world
        .docker
        .nodes
        .iter()
        .filter(|_| is_id || key == "node.hostname");
    let Some(node) = nodes.find(|it| {
        value.eq_ignore_ascii_case(if is_id {
            &it.id
        } else {
            &it.description.hostname
        })
    }) else {
        return Ok(None);
    };
    match world.host(&node.id) {
        Some(host) => {
            let ours = if is_id { &host.id } else { &host.name };
            Ok((!ours.eq_ignore_ascii_case(value)).then(|| format!("{key}{operator}{ours}")))
        }
        None if is_id && operator == "==" => Err(format!(
            "`{text}` names {}, which is no node of this swarm",
            node.description.hostname
        )),
        None => Ok(None),
    }
}

/// Reads a specification that dockerd has shown. That dockerd knows every member in it, and may act
/// on one that our version of the API lacks.
fn read_spec(shown: &Value) -> Result<ServiceSpec, HttpError> {
    let parsed = parse_request(shown.to_string().as_bytes())?;
    match parsed.unknown.first() {
        Some(field) => Err(HttpError::unsupported(field)),
        None => Ok(parsed.value),
    }
}
