//! What happens to the volumes of a group of services on each node, and what stands in the way.

use std::collections::BTreeSet;

use swarm_model::agent_call::{SurveyedContainer, SurveyedVolume};
use swarm_model::import::{self, Verdict};
use swarm_model::requests::Word;

use super::parking::LABEL;
use super::service::{Candidate, mounts};
use super::task_volumes;
use super::world::{Host, World};
use crate::format::human;

/// A volume or an image that is copied on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transfer {
    /// Our ID of the node.
    pub(crate) node: String,
    pub(crate) node_name: String,
    pub(crate) name: String,
    pub(crate) bytes: u64,
    /// What it adds to the disk.
    pub(super) growth: u64,
    /// A plugin has the volume's data, so only its name and options go across.
    pub(crate) is_of_plugin: bool,
}

impl Transfer {
    /// A step whose size is not known.
    pub(crate) fn on(host: &Host, name: &str) -> Self {
        transfer(host, name, 0, 0)
    }
}

pub(super) fn transfer(host: &Host, name: &str, bytes: u64, growth: u64) -> Transfer {
    Transfer {
        node: host.id.clone(),
        node_name: host.name.clone(),
        name: name.to_owned(),
        bytes,
        growth,
        is_of_plugin: false,
    }
}

pub(crate) fn size(bytes: u64) -> String {
    human::decimal_bytes(bytes.try_into().unwrap_or(i64::MAX))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Here,
    Back,
    BackWithoutData,
}

#[derive(Debug, Default)]
pub(super) struct Volumes {
    pub(super) copied: Vec<Transfer>,
    pub(super) anonymous: Vec<Transfer>,
    pub(super) discarded: Vec<Transfer>,
    pub(super) notes: Vec<String>,
    pub(super) obstacles: Vec<String>,
}

impl Volumes {
    pub(super) fn new(
        world: &World,
        all: &[Candidate],
        group: &[Candidate],
        to: Direction,
    ) -> Self {
        let mut it = Self::default();
        let names: BTreeSet<_> = group.iter().flat_map(|it| &it.record.volumes).collect();
        for name in names {
            let users = all.iter().filter(|it| it.record.volumes.contains(name));
            let mut users: Vec<_> = users.collect();
            // A job has no label in Docker, so its volume goes with the other users, if it has any.
            if users.iter().any(|it| !it.is_job) {
                users.retain(|it| !it.is_job);
            }
            if users
                .iter()
                .any(|user| group.iter().any(|it| it.id == user.id))
            {
                let is_ours = import::is_ours(users.iter().map(|it| it.stage));
                it.add_named(world, group, name, is_ours, to);
            }
        }
        for service in group.iter().filter(|it| it.has_anonymous) {
            for host in &world.hosts {
                it.add_anonymous(host, service);
            }
        }
        it
    }

    /// `is_ours`: its services last ran with our copy.
    fn add_named(
        &mut self,
        world: &World,
        group: &[Candidate],
        name: &str,
        is_ours: bool,
        to: Direction,
    ) {
        let copies = world
            .hosts
            .iter()
            .filter_map(|it| Some((it, it.volume(name)?)));
        if to == Direction::BackWithoutData {
            let ours = copies.filter(|(_, volume)| volume.own_bytes.is_some());
            let ours = ours.filter(|_| is_ours).map(|it| Transfer::on(it.0, name));
            return self.discarded.extend(ours);
        }
        let (undo, before) = (to == Direction::Back, self.copied.len());
        // The others are what moves have left.
        let home = world.strict_home(name).filter(|_| undo && is_ours);
        let copies = copies.filter(|(host, _)| home.is_none_or(|it| it.node_id == host.id));
        for (host, volume) in copies {
            self.add_copy(host, volume, undo, is_ours == undo);
        }
        if is_ours != undo && self.copied.len() == before {
            return;
        }
        for (own, _) in &world.own.services {
            let has_it = mounts(&own.spec).any(|it| it.source == name);
            let stops = undo && group.iter().any(|it| it.name == own.spec.name);
            if has_it && !stops && !own.spec.labels.contains_key(LABEL) {
                let user = &own.spec.name;
                self.obstacles.push(format!(
                    "volume {name}: the service {user} of this swarm has it"
                ));
            }
        }
    }

    fn add_copy(&mut self, host: &Host, volume: &SurveyedVolume, undo: bool, services_cross: bool) {
        let (name, node) = (&volume.name, &host.name);
        let (verdict, from, to, whose) = if undo {
            (
                volume.to_docker,
                volume.own_bytes,
                volume.docker_bytes,
                "Docker's",
            )
        } else {
            (
                volume.to_own,
                volume.docker_bytes,
                volume.own_bytes,
                "this swarm's",
            )
        };
        // Every agent sends a verdict. Without one, neither copy may replace the other.
        let verdict = verdict.unwrap_or(Verdict::Conflict);
        if !verdict.is_due(services_cross) {
            return;
        }
        let reason = obstacle(host, volume, verdict, undo);
        self.obstacles
            .extend(reason.map(|why| format!("volume {name}: {why}")));
        let Some(bytes) = from else { return };
        let mut note = |text: String| self.notes.push(format!("volume {name} on {node}: {text}"));
        for container in plain_users(&host.survey.stopped_containers, name) {
            note(format!(
                "Docker's stopped container {} has it, too: if both engines write to their copies, neither replaces the other",
                container.name
            ));
        }
        let growth = match verdict {
            Verdict::SetAside | Verdict::Unrecorded => {
                note(format!(
                    "{whose} copy may have data of its own, and is kept as the volume {}N",
                    import::aside_prefix(name)
                ));
                bytes
            }
            Verdict::Keep if volume.is_directory() => {
                note(format!(
                    "{whose} copy is current, and stays unless the other one changes"
                ));
                0
            }
            Verdict::Keep | Verdict::Copy | Verdict::Conflict => {
                bytes.saturating_sub(to.unwrap_or_default())
            }
        };
        self.copied.push(Transfer {
            is_of_plugin: volume.plugin().is_some(),
            ..transfer(host, name, bytes, growth)
        });
    }

    fn add_anonymous(&mut self, host: &Host, service: &Candidate) {
        for (volume, saved) in task_volumes::anonymous(host, &service.id, &service.name) {
            let bytes = host.volume(&volume).and_then(|it| it.docker_bytes);
            if let Some(bytes) = bytes.filter(|bytes| *bytes > 0) {
                self.notes.push(format!(
                    "service {}: its tasks get new anonymous volumes, as in any update; the old one on {} is saved as the volume {saved}",
                    service.name, host.name
                ));
                self.anonymous.push(transfer(host, &saved, bytes, bytes));
            }
        }
    }
}

/// Why the service's volumes must first return to the nodes where it ran in Docker. Docker cannot
/// send a slot to its data, and would later start a task on its own outdated copy.
pub(super) fn away_from_docker(world: &World, service: &Candidate) -> Vec<String> {
    let nodes: Vec<&Host> = (service.record.nodes.iter())
        .filter_map(|id| world.host(id))
        .collect();
    let homes = (service.record.volumes.iter()).filter_map(|name| world.strict_home(name));
    let reasons = homes.filter_map(|home| {
        let (name, state, node) = (&home.name, &home.state, &home.home);
        if !matches!(state.as_str(), "ready" | "new") {
            return Some(format!(
                "the state of its volume {name} is {state}: see `volume ls --all-nodes`"
            ));
        }
        let before = &nodes.first()?.name;
        (nodes.iter().all(|host| host.id != home.node_id)).then(|| {
            format!(
                "its volume {name} has moved to {node}: run `volume move {name} {}` first",
                Word(before)
            )
        })
    });
    reasons.collect()
}

/// The plain volumes of a group that are on one of its nodes only. That node becomes their home.
pub(super) fn homes(world: &World, group: &[Candidate]) -> Vec<Transfer> {
    let replicated = || group.iter().filter(|it| !it.is_global());
    let names: BTreeSet<_> = replicated().flat_map(|it| &it.record.volumes).collect();
    let homes = names.into_iter().filter_map(|name| {
        let users = replicated().filter(|it| it.record.volumes.contains(name));
        let nodes: BTreeSet<_> = users.flat_map(|it| &it.record.nodes).collect();
        let hosts = nodes.into_iter().filter_map(|id| world.host(id));
        let has_it = |host: &&Host| host.volume(name).is_some_and(SurveyedVolume::is_directory);
        let [home] = hosts.filter(has_it).collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Transfer::on(home, name))
    });
    homes.collect()
}

/// The containers that have a volume, and belong to no service.
fn plain_users<'a>(
    containers: &'a [SurveyedContainer],
    volume: &'a str,
) -> impl Iterator<Item = &'a SurveyedContainer> {
    let plain = containers.iter().filter(|it| it.service.is_empty());
    plain.filter(move |it| it.volumes.values().any(|name| name == volume))
}

fn obstacle(host: &Host, volume: &SurveyedVolume, verdict: Verdict, undo: bool) -> Option<String> {
    let node = &host.name;
    if volume.clashes {
        Some(format!(
            "{node} has another volume of this name in this swarm: remove that"
        ))
    } else if let Some(user) = plain_users(&host.survey.containers, &volume.name).next() {
        Some(format!(
            "Docker's container {} on {node} runs with it: stop that",
            user.name
        ))
    } else if verdict == Verdict::Conflict {
        let stopped = plain_users(&host.survey.stopped_containers, &volume.name);
        let users = stopped.map(|it| format!(" (Docker's container {} has it, too)", it.name));
        let or = if undo {
            ", or keep Docker's with --discard-changes"
        } else {
            ""
        };
        Some(format!(
            "it has changed in both engines on {node} since the last copy{}: save what you need of one copy and remove that volume{or}",
            users.collect::<String>()
        ))
    } else {
        None
    }
}
