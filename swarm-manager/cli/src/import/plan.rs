//! Which services move together, with which volumes and images, and what stands in their way.

use std::collections::{BTreeMap, BTreeSet};

use swarm_model::import::{Phase, Stage};
use swarm_model::types::Labels;

use super::firewall;
use super::objects::{self, Action, Object};
use super::service::Candidate;
use super::volumes::{Direction, Transfer, Volumes, size, transfer};
use super::world::{Host, World, has_stopped};

/// What a copy leaves free on a disk.
const RESERVE_BYTES: u64 = 64 << 20;

/// The operator's flags.
#[derive(Clone, Debug, Default)]
pub(crate) struct Request {
    pub(crate) all: bool,
    pub(crate) stacks: Vec<String>,
    pub(crate) services: Vec<String>,
    pub(crate) undo: bool,
    /// With `undo`: Docker's volumes stay as they are.
    pub(crate) discard_changes: bool,
}

impl Request {
    pub(crate) fn selects_any(&self) -> bool {
        self.all || !self.stacks.is_empty() || !self.services.is_empty()
    }

    fn direction(&self) -> Direction {
        match (self.undo, self.discard_changes) {
            (false, _) => Direction::Here,
            (true, false) => Direction::Back,
            (true, true) => Direction::BackWithoutData,
        }
    }

    fn selects(&self, service: &Candidate) -> bool {
        let in_stack = service
            .stack
            .as_ref()
            .is_some_and(|it| self.stacks.contains(it));
        self.all || in_stack || self.services.contains(&service.name)
    }

    /// Whether a service has yet to go in this direction.
    fn concerns(&self, service: &Candidate) -> bool {
        let goal = if self.undo {
            Stage::InDocker
        } else {
            Stage::Moved
        };
        service.stage != goal || service.conflict.is_some()
    }
}

/// Services that stop and start at once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    pub(crate) services: Vec<Candidate>,
    pub(crate) volumes: Vec<Transfer>,
    /// The anonymous volumes that have data, by our names for them.
    pub(crate) anonymous: Vec<Transfer>,
    /// Our copies whose changes the operator gives up.
    pub(crate) discarded: Vec<Transfer>,
    /// The volumes that our swarm keeps on a node, whatever a later deploy says.
    pub(crate) homes: Vec<Transfer>,
}

impl Group {
    /// Its stacks, and its services that are in none.
    pub(crate) fn name(&self) -> String {
        let names = self
            .services
            .iter()
            .map(|it| it.stack.as_deref().unwrap_or(&it.name));
        Vec::from_iter(names.collect::<BTreeSet<_>>()).join(", ")
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) objects: Vec<Object>,
    /// What is selected; without a selection, all that could be.
    pub(crate) groups: Vec<Group>,
    pub(crate) images: Vec<Transfer>,
    /// What will differ.
    pub(crate) notes: Vec<String>,
    /// Why the groups cannot move, beside the refusals of their services.
    obstacles: Vec<String>,
}

impl Plan {
    /// Fails if the request names something that Docker does not have.
    pub(crate) fn new(world: &World, request: &Request) -> Result<Self, String> {
        let services = world.docker.services.iter();
        let all: Vec<_> = services
            .map(|(it, raw)| Candidate::new(world, it, raw))
            .collect();
        check_names(&all, request)?;
        let (mut chosen, left): (Vec<_>, Vec<_>) = all
            .iter()
            .filter(|it| request.concerns(it))
            .cloned()
            .partition(|it| request.selects(it) || !request.selects_any());
        chosen.sort_by(|one, other| one.name.cmp(&other.name));
        let mut plan = Self::default();
        if !request.undo {
            let chains = firewall::chains(world);
            for service in &mut chosen {
                firewall::carry_over(service, &chains);
            }
            plan.add_objects(world, &chosen);
            plan.images = images(world, &chosen);
            plan.notes.extend(notes(world, &chosen));
        }
        for service in &mut chosen {
            if request.undo {
                service.refusals = undo_refusals(world, service, request);
                service.pin_in_docker(world, !request.discard_changes);
            } else {
                let refused = plan
                    .refused_objects()
                    .map(|(subject, _)| subject.to_owned());
                let needs = service.needs();
                let missing = refused.filter(|it| needs.contains(it));
                service
                    .refusals
                    .extend(missing.map(|it| format!("it needs the {it}")));
            }
            service.refusals.extend(service.conflict.clone());
        }
        plan.obstacles.extend(left_behind(&chosen, &left));
        for services in grouped(chosen) {
            let volumes = Volumes::new(world, &all, &services, request.direction());
            plan.notes.extend(volumes.notes);
            plan.obstacles.extend(volumes.obstacles);
            plan.groups.push(Group {
                homes: super::volumes::homes(world, &services),
                services,
                volumes: volumes.copied,
                anonymous: volumes.anonymous,
                discarded: volumes.discarded,
            });
        }
        plan.check_disks(world, request.undo);
        Ok(plan)
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = &Candidate> {
        self.groups.iter().flat_map(|group| &group.services)
    }

    /// Subjects and reasons.
    pub(crate) fn refused_objects(&self) -> impl Iterator<Item = (&str, &str)> {
        self.objects.iter().filter_map(|object| {
            let Action::Refused(reason) = &object.action else {
                return None;
            };
            Some((object.subject.as_str(), reason.as_str()))
        })
    }

    /// Whether something keeps the groups from moving.
    pub(crate) fn is_blocked(&self) -> bool {
        !self.obstacles.is_empty() || self.services().any(|it| !it.refusals.is_empty())
    }

    /// Everything that is refused, a line for each reason.
    pub(crate) fn refusals(&self) -> Vec<String> {
        let objects = self
            .refused_objects()
            .map(|(subject, why)| format!("{subject}: {why}"));
        let services = self.services().flat_map(|service| {
            let reasons = service.refusals.iter();
            reasons.map(|why| format!("service {}: {why}", service.name))
        });
        objects
            .chain(services)
            .chain(self.obstacles.clone())
            .collect()
    }

    fn add_objects(&mut self, world: &World, chosen: &[Candidate]) {
        self.objects = objects::networks_and_files(world);
        for host in &world.hosts {
            let here = chosen
                .iter()
                .filter(|it| it.record.nodes.contains(&host.survey.docker_node));
            let pins = here.filter_map(|it| Some((it.node_label.clone()?, "true".to_owned())));
            let labels =
                objects::node_labels(world, host, pins.collect::<Labels>(), &mut self.notes);
            self.objects.extend(labels);
        }
    }

    fn check_disks(&mut self, world: &World, undo: bool) {
        for Host { id, name, survey } in &world.hosts {
            let volumes = self.groups.iter().flat_map(|group| &group.volumes);
            let anonymous = self.groups.iter().flat_map(|group| &group.anonymous);
            let all = volumes
                .chain(anonymous.filter(|_| !undo))
                .chain(&self.images);
            let here = all.filter(|it| it.node == *id);
            let growth: u64 = here.map(|it| it.growth).sum();
            let free = if undo {
                survey.docker_free_bytes
            } else {
                survey.own_free_bytes
            };
            if growth > 0 && growth + RESERVE_BYTES > free {
                let (needed, free) = (size(growth + RESERVE_BYTES), size(free));
                self.obstacles.push(format!(
                    "node {name}: too little disk space: the copies need {needed}, and {free} are free"
                ));
            }
        }
    }
}

fn check_names(all: &[Candidate], request: &Request) -> Result<(), String> {
    let has_stack = |name: &&String| all.iter().any(|it| it.stack.as_ref() == Some(name));
    if let Some(name) = request.stacks.iter().find(|it| !has_stack(it)) {
        return Err(format!("Docker has no stack {name}"));
    }
    match request
        .services
        .iter()
        .find(|name| all.iter().all(|it| it.name != **name))
    {
        Some(name) => Err(format!("Docker has no service {name}")),
        None => Ok(()),
    }
}

/// A network or a volume of both. The networks of the two swarms do not connect.
fn shared(one: &Candidate, other: &Candidate) -> Option<String> {
    let network = one
        .networks()
        .find(|name| other.networks().any(|it| it == *name));
    let volume = one
        .record
        .volumes
        .intersection(&other.record.volumes)
        .next();
    (network.map(|it| format!("network {it}"))).or_else(|| volume.map(|it| format!("volume {it}")))
}

/// The services that would lose their peers. Jobs do not run, so they lose nothing.
fn left_behind(chosen: &[Candidate], left: &[Candidate]) -> Vec<String> {
    let lines = left.iter().filter(|it| !it.is_job).filter_map(|other| {
        let mut peers = chosen.iter().filter(|it| !it.is_job);
        let (peer, what) = peers.find_map(|it| Some((&it.name, shared(it, other)?)))?;
        let flag = match &other.stack {
            Some(stack) => format!("--stack {stack}"),
            None => format!("--service {}", other.name),
        };
        Some(format!(
            "service {peer}: it shares the {what} with {}: add {flag}, or use --all",
            other.name
        ))
    });
    lines.collect()
}

fn grouped(services: Vec<Candidate>) -> Vec<Vec<Candidate>> {
    let mut groups: Vec<Vec<Candidate>> = Vec::new();
    for service in services {
        let is_peer = |it: &Candidate| {
            it.stack.is_some() && it.stack == service.stack || shared(it, &service).is_some()
        };
        let joined = groups.extract_if(.., |group| group.iter().any(is_peer));
        let mut group: Vec<_> = joined.flatten().collect();
        group.push(service);
        groups.push(group);
    }
    groups
}

/// Each node gets the images that its dockerd has. One that no node has is pulled on the first,
/// which shows before the stop whether it can be had.
fn images(world: &World, chosen: &[Candidate]) -> Vec<Transfer> {
    let mut runs = BTreeMap::<&str, bool>::new();
    for service in chosen {
        *runs.entry(service.image()).or_default() |= service.record.running > 0;
    }
    let mut transfers = Vec::new();
    for (name, runs) in runs {
        let on_hosts = world.hosts.iter().filter_map(|host| {
            Some((
                host,
                host.survey.images.iter().find(|it| it.reference == name)?,
            ))
        });
        let known = on_hosts.filter(|(_, it)| it.is_present || !it.docker_id.is_empty());
        let known: Vec<_> = known.collect();
        // containerd keeps the layers and their unpacked files.
        let missing = known
            .iter()
            .filter(|(_, it)| !it.is_present && (runs || !name.contains('@')));
        transfers.extend(missing.map(|(host, it)| transfer(host, name, it.bytes, 2 * it.bytes)));
        let first = world.hosts.first().filter(|_| runs && known.is_empty());
        transfers.extend(first.map(|host| transfer(host, name, 0, 0)));
    }
    transfers
}

fn undo_refusals(world: &World, service: &Candidate, request: &Request) -> Vec<String> {
    if request.discard_changes {
        let begun = service.record.phase == Phase::Returning;
        let text =
            "an earlier --undo has begun to change Docker's volumes: leave out --discard-changes";
        return Vec::from_iter(begun.then(|| text.to_owned()));
    }
    let has_volume = service.data.iter().any(|it| it.starts_with("volume "));
    if !has_volume || service.stage < Stage::Copied {
        return Vec::new();
    }
    let away = super::volumes::away_from_docker(world, service);
    if !away.is_empty() {
        return away;
    }
    let before = service
        .record
        .nodes
        .iter()
        .filter(|id| world.host(id).is_none());
    let own = world.own.service(&service.name).into_iter();
    let tasks = own
        .flat_map(|it| world.own.tasks_of(&it.id))
        .filter(|it| !has_stopped(it));
    let now = tasks.filter(|task| world.hosts.iter().all(|host| host.id != task.node_id));
    let now =
        now.filter_map(|task| Some(world.own.node(&task.node_id)?.description.hostname.as_str()));
    let nodes: BTreeSet<&str> = before.map(|id| world.docker_name(id)).chain(now).collect();
    let reason = |node| {
        format!(
            "its data on {node} cannot be copied back: no agent there reaches a dockerd of that swarm"
        )
    };
    nodes.into_iter().map(reason).collect()
}

/// What differs beside the services' own notes.
fn notes(world: &World, chosen: &[Candidate]) -> Vec<String> {
    let mut notes = Vec::new();
    if world.docker.has_autolock && !world.own.has_autolock {
        notes.push(
            "swarm: Docker's has autolock, and this one has not: `swarm update --autolock`"
                .to_owned(),
        );
    }
    for node in world
        .docker
        .nodes
        .iter()
        .filter(|it| world.host(&it.id).is_none())
    {
        let name = &node.description.hostname;
        let why = world
            .absent
            .get(name)
            .map_or("it has not joined this swarm", String::as_str);
        notes.push(format!("node {name}: nothing is copied there: {why}"));
    }
    for network in &world.docker.networks {
        let (name, config) = (&network.name, &network.config_from.network);
        if !config.is_empty() {
            notes.push(format!(
                "network {name}: create its configuration {config} on each node"
            ));
        }
    }
    notes.extend(super::plugins::notes(&world.docker));
    for Host { name, survey, .. } in &world.hosts {
        let settings = survey.settings.iter();
        notes.extend(settings.map(|it| format!("node {name}: only dockerd has the option {it}")));
        for container in survey.containers.iter().filter(|it| it.service.is_empty()) {
            let mut networks = chosen.iter().flat_map(Candidate::networks);
            if let Some(network) =
                networks.find(|name| container.networks.iter().any(|it| it == name))
            {
                let container = &container.name;
                notes.push(format!(
                    "node {name}: the container {container} stays in Docker, and loses its peers in {network}"
                ));
            }
        }
    }
    for service in chosen {
        let builds = world.hosts.iter().flat_map(|host| &host.survey.images);
        let builds =
            builds.filter(|it| it.reference == service.image() && !it.docker_id.is_empty());
        let differ = builds
            .map(|it| &it.docker_id)
            .collect::<BTreeSet<_>>()
            .len()
            > 1;
        let of_image = (differ && !service.image().contains('@'))
            .then(|| format!("its nodes have different builds of {}", service.image()));
        let own = service.notes.iter().chain(&of_image);
        notes.extend(own.map(|it| format!("service {}: {it}", service.name)));
    }
    notes
}
