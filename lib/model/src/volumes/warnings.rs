//! What users should know about the data of their tasks, nodes and services.

use alloc::{format, string::String, vec::Vec};

use super::{
    Mounted, image_volume, is_anonymous, local_data, mounted, prototype, replaced_by, user_of,
};
use crate::{
    constraint::Constraint,
    id::NodeId,
    labels::{
        self,
        volume::{POLICY, WRITERS},
    },
    requests::Word,
    store::Store,
    types::{
        Availability, Cluster, Condition, ConditionKind, MoveRetry, Node, NodeState, Protection,
        Service, ServiceSpec, Task, UpdateOrder, Volume, VolumeAccess, VolumeData, VolumePolicy,
        VolumeUser,
    },
};

/// The most slots whose volumes a warning about a service covers.
const MAX_SLOTS: u64 = 100;

fn warning(text: String) -> Condition {
    Condition::new(ConditionKind::VolumeWarning, text)
}

/// The state of a move, or why the leader has not moved the volume yet.
fn of_move(store: &Store, volume: &Volume) -> Option<Condition> {
    let name = &volume.name;
    let Some(moving) = &volume.moving else {
        let has_failed = volume.moves_with_tasks()
            && volume.retry != MoveRetry::default()
            && !volume.message.is_empty();
        return has_failed.then(|| warning(format!("volume {name}: {}", volume.message)));
    };
    let target = store.node(&moving.target)?.description.as_ref()?;
    let text = format!("volume {name} is moving to {}", target.hostname);
    Some(Condition::new(ConditionKind::VolumeMoving, text))
}

/// Why the home's copy may lack writes, until the operator has chosen a copy.
pub fn of_copies(store: &Store, volume: &Volume) -> Option<String> {
    let (name, home) = (&volume.name, &volume.hostname);
    // A node that is cut off does not report that its task has started.
    let may_write = |node| {
        let mut tasks = store
            .tasks_of_node(node)
            .filter(|it| !it.status.state.is_terminal());
        tasks.any(|task| {
            mounted(task)
                .iter()
                .any(|it| it.name == *name && it.is_writable)
        })
    };
    let others = volume
        .other_copies
        .iter()
        .filter(|copy| copy.has_data || may_write(&copy.node));
    let others = hostnames(others.filter_map(|copy| store.node(&copy.node)));
    if !others.is_empty() {
        let first = before_adoption(store, volume).unwrap_or_default();
        return Some(format!(
            "volume {name} has other data on {others} than on {home}: {first}choose a copy with `volume adopt {name} NODE`"
        ));
    }
    let home_word = Word(home);
    let replaced = store.volume(&volume.replaces);
    if let Some(old) = replaced.filter(|_| volume.active_user().is_some()) {
        return Some(format!(
            "volume {name} has replaced volume {}, whose data is on {}: mount that one again, or accept this with `volume adopt {name} {home_word}`",
            old.name, old.hostname
        ));
    }
    if !volume.set_aside_on.is_empty() {
        let former = &volume.set_aside_on;
        return Some(format!(
            "volume {name} has failed over without its last writes, which {former} keeps in a volume {name}.aside-ID: `volume adopt {name} {home_word}` accepts that"
        ));
    }
    let lost = Some(&volume.lost_on).filter(|it| !it.is_empty())?;
    Some(format!(
        "volume {name} has begun anew, because its data on {lost} is gone: `volume adopt {name} {home_word}` accepts that"
    ))
}

/// The step without which a service would begin another copy again after an adoption.
fn before_adoption(store: &Store, volume: &Volume) -> Option<String> {
    volume.users.iter().filter(|it| it.is_active).find_map(|user| {
        let (own, node) = (&user.service, volume.own_copy(&user.service)?);
        let mut residents = volume.residents().filter(|it| it.is_active);
        if let Some(other) = residents.find(|it| it.excludes(user, volume.policy())) {
            return Some(format!(
                "{own} counts as a replica of {}, so remove one, or for files give it the label {WRITERS}=many, and then ",
                other.service
            ));
        }
        let holds = |it: &&Volume| it.node == *node && it.user(own).is_some_and(|it| it.is_active);
        let (other, home) = (&store.volumes_of_node(node).find(holds)?.name, &volume.hostname);
        Some(format!("unite the volumes of {own} with `volume move {other} {}`, and then ", Word(home)))
    })
}

/// The nodes that were down at a restore. Its managers are not expected back.
fn of_recheck(store: &Store, volume: &Volume) -> Option<String> {
    let asked = &volume.recheck.as_ref().filter(|it| it.is_decided)?.nodes;
    let nodes = asked.iter().filter_map(|id| store.node(id));
    let nodes = hostnames(nodes.filter(|node| !node.is_replaced()));
    let name = &volume.name;
    (!nodes.is_empty()).then(|| format!("volume {name} may have a later copy on {nodes}, which has not replied since the swarm was rebuilt"))
}

fn hostnames<'n>(nodes: impl Iterator<Item = &'n Node>) -> String {
    let names: Vec<&str> = nodes.map(crate::requests::port_conflicts::name).collect();
    names.join(", ")
}

/// What `service ps` adds to the error of a task.
pub fn of_task(store: &Store, task: &Task) -> Vec<Condition> {
    let mut warnings = task.missing_data().into_owned();
    let is_live = task.is_wanted() && !task.status.state.is_terminal() && !task.node.is_empty();
    let service = store.service(&task.service).filter(|_| is_live);
    let Some(service) = service.filter(|it| !it.spec.mode.is_per_node()) else {
        return warnings;
    };
    for volume in mounted(task).iter().filter_map(|it| store.volume(&it.name)) {
        let (name, home) = (&volume.name, &volume.hostname);
        let is_kept = volume.policy().requires_home() && volume.data == VolumeData::Present;
        let is_told = task.missing_data().iter().any(|it| it.subject == *name);
        if volume.node == task.node {
            warnings.extend(of_move(store, volume));
            let is_cache = volume.policy() == VolumePolicy::Cache;
            warnings.extend(
                of_copies(store, volume)
                    .filter(|_| !is_told && !is_cache)
                    .map(warning),
            );
        } else if is_kept && !volume.node.is_empty() {
            warnings.push(warning(format!(
                "volume {name} is kept on {home}, where the next task must run"
            )));
        } else if !is_told && volume.other_copy(&task.node).is_some() {
            warnings.push(warning(format!(
                "volume {name} has its home on {home}, and this task has another copy"
            )));
        }
        warnings.extend(of_recheck(store, volume).map(warning));
    }
    if labels::volume::policy(&service.spec.annotations.labels, store.cluster()).requires_home() {
        warnings.extend(of_uncovered(store, task).map(warning));
    }
    warnings
}

/// The data that the policy of a task's service cannot follow.
fn of_uncovered(store: &Store, task: &Task) -> Option<String> {
    if let Some(volume) = image_volume(task) {
        return Some(format!(
            "{POLICY} does not cover {volume}: it holds this task on its node, and every new task gets it empty; mount a volume there"
        ));
    }
    let is_drained = store.node(&task.node)?.spec.availability == Availability::Drain;
    let data = local_data(&task.spec.container)
        .next()
        .filter(|_| is_drained)?;
    Some(format!("{data} holds this task on its node"))
}

/// What `node inspect` adds to the status of a node.
pub fn of_node(store: &Store, node: &NodeId) -> Vec<Condition> {
    let volumes = store.volumes_of_node(node).filter(|it| it.node == *node);
    volumes.filter_map(|it| of_move(store, it)).collect()
}

/// What a client is told when it creates or updates a service.
pub fn service_warnings(
    spec: &ServiceSpec,
    swarm: &Cluster,
    volumes: &[Volume],
    nodes: &[Node],
) -> Vec<String> {
    collect(spec, swarm, (volumes, nodes), true)
}

/// The same without those about homes that cannot take a task, of which a dry run knows more.
pub fn spec_warnings(
    spec: &ServiceSpec,
    swarm: &Cluster,
    volumes: &[Volume],
    nodes: &[Node],
) -> Vec<String> {
    collect(spec, swarm, (volumes, nodes), false)
}

fn collect(
    spec: &ServiceSpec,
    swarm: &Cluster,
    (volumes, nodes): (&[Volume], &[Node]),
    checks_homes: bool,
) -> Vec<String> {
    let own = labels::volume::policy(&spec.annotations.labels, Some(swarm));
    let mut warnings = not_covered(spec, own);
    warnings.extend(super::uncovered::by_standby(spec, nodes));
    let service = Service {
        spec: spec.clone(),
        ..Service::default()
    };
    let tasks = spec.mode.concurrent_tasks();
    for slot in 1..=tasks.unwrap_or(1).min(MAX_SLOTS) {
        let task = prototype(&service, slot);
        let mounts = mounted(&task).into_iter();
        for mount in mounts.filter(|mount| slot == 1 || mount.is_per_slot) {
            let volume = volumes.iter().find(|volume| volume.name == mount.name);
            let policy = volume.map_or(own, |volume| volume.policy().max(own));
            if own == VolumePolicy::Cache && !policy.requires_home() {
                continue;
            }
            if let Some(shared) = volume.filter(|it| it.data == VolumeData::Shared) {
                warnings.extend((!policy.requires_home()).then(|| of_shared(shared)));
                continue;
            }
            if slot == 1 {
                let blank = Volume::default();
                let record = volume.unwrap_or(&blank);
                let user = user_of((spec, &task), Some(swarm), record, &mount);
                warnings.extend(of_writers(spec, &mount, (record, &user), policy, nodes));
                let old = replaced_by(spec, (record, &user), volumes.iter());
                warnings.extend(old.map(|old| of_replacement(&mount, old)));
            }
            if checks_homes
                && tasks.is_some_and(|it| it == 1 || mount.is_per_slot || policy.requires_home())
            {
                warnings.extend(volume.and_then(|volume| away(spec, volume, own, nodes)));
            }
        }
    }
    warnings
}

/// The mounts that the service's own policy does not cover.
fn not_covered(spec: &ServiceSpec, policy: VolumePolicy) -> Vec<String> {
    let container = &spec.task.container;
    let is_set = spec.annotations.labels.contains_key(POLICY);
    let named = container
        .plugin_mounts()
        .filter(|(_, mount)| is_set && !mount.source.is_empty());
    let of_plugins = named.map(|(plugin, mount)| {
        let name = &mount.source;
        format!(
            "{POLICY} has no effect on volume {name}, which belongs to the plugin {plugin}: it has no home, and two tasks may write to it"
        )
    });
    let mut warnings: Vec<String> = of_plugins.collect();
    if !policy.requires_home() || spec.mode.is_per_node() {
        return warnings;
    }
    warnings.extend(local_data(container).map(|data| {
        format!("{POLICY} cannot move {data}: each task stays on the node where it has run")
    }));
    let anonymous = container.mounts.iter().filter(|mount| is_anonymous(mount));
    warnings.extend(anonymous.map(|mount| {
        let target = &mount.target;
        format!(
            "{POLICY} does not cover the anonymous volume at {target}: every new task gets it empty, except that of a known database"
        )
    }));
    warnings
}

fn of_shared(volume: &Volume) -> String {
    let (name, home) = (&volume.name, &volume.hostname);
    format!(
        "volume {name} has driver options or a plugin on {home}, but its mount names none: on a node without such a volume, a task gets an empty local one"
    )
}

fn of_replacement(new: &Mounted, old: &Volume) -> String {
    format!(
        "volume {} has no known data, and replaces volume {}, whose data stays on {}",
        new.name, old.name, old.hostname
    )
}

/// The consequences of the rule that a home draws one instance of a writing service.
fn of_writers(
    spec: &ServiceSpec,
    mount: &Mounted,
    (volume, user): (&Volume, &VolumeUser),
    policy: VolumePolicy,
    nodes: &[Node],
) -> Vec<String> {
    let name = &mount.name;
    let Some(tasks) = spec.mode.concurrent_tasks() else {
        let text = format!(
            "{POLICY} does not keep a global service from writing to volume {name} beside others"
        );
        return Vec::from_iter(
            (policy.admits_one_writer() && user.excludes(user, policy)).then_some(text),
        );
    };
    let mut warnings = Vec::new();
    let starts_first = (spec.update.as_ref()).is_some_and(|it| it.order == UpdateOrder::StartFirst);
    if starts_first && user.access == VolumeAccess::Shared {
        warnings.push(format!(
            "with {WRITERS}=many and start-first, the old and the new task write to volume {name} at once, which corrupts a database"
        ));
    } else if starts_first && mount.is_writable {
        warnings.push(format!(
            "updates are stop-first, so that the old and the new task never write to volume {name} at once; for logs or a cache, {POLICY}=cache allows start-first"
        ));
    }
    if tasks > 1 && !mount.is_per_slot && user.excludes(user, policy) {
        let effect = if user.waits_for(user, policy) {
            format!("volume {name} has one writer, so further replicas stay pending")
        } else {
            format!(
                "replicas on different nodes each get a volume {name} of their own, and those on one node write to the same one"
            )
        };
        warnings.push(format!(
            "{effect}. For files, the label {WRITERS}=many lets all share it; for a database, put the slot into its name: {name}-{{{{.Task.Slot}}}}"
        ));
    }
    let spreads = !policy.requires_home() && !spec.annotations.labels.contains_key(WRITERS);
    if tasks > 1
        && !mount.is_per_slot
        && !mount.is_writable
        && spreads
        && volume.residents().next().is_some()
    {
        warnings.push(format!(
            "read-only replicas spread over the nodes, and only {} has the files of volume {name}: {POLICY}=move keeps them there",
            volume.hostname
        ));
    }
    let mut others = volume
        .residents()
        .filter(|it| it.is_active && user.is_newcomer);
    let other = others.find(|it| it.service != user.service && it.excludes(user, policy));
    let home = nodes.iter().find(|node| node.id == volume.node);
    let is_apart = home.is_some_and(|home| !meets_constraints(spec, home));
    // Databases that constraints keep apart are members of a cluster, each with its own copy.
    let other = other
        .filter(|other| !(is_apart && user.is_same_database(other) && !policy.admits_one_writer()));
    warnings.extend(other.map(|other| of_rival(name, user, other, policy)));
    warnings
}

fn of_rival(name: &str, user: &VolumeUser, other: &VolumeUser, policy: VolumePolicy) -> String {
    let (own, service) = (&user.service, &other.service);
    if !user.is_instance_of(other) {
        return format!(
            "volume {name} has {WRITERS}=one, and {service} writes to it: {own} stays pending"
        );
    }
    let (effect, adoption) = if user.waits_for(other, policy) {
        ("stays pending", "")
    } else {
        (
            "may start without the data",
            ", and choose its copy with `volume adopt`",
        )
    };
    format!(
        "{own} has the image and command of {service}, which writes to volume {name}, so it counts as a further replica and {effect}. For files, the label {WRITERS}=many lets them share it. After a rename, remove {service}{adoption}"
    )
}

fn meets_constraints(spec: &ServiceSpec, node: &Node) -> bool {
    let constraints = Constraint::parse_all(&spec.task.placement.constraints);
    constraints
        .iter()
        .all(|constraint| constraint.matches(node))
}

/// The warning for a home that cannot take the tasks of a service with the policy `own`.
fn away(spec: &ServiceSpec, volume: &Volume, own: VolumePolicy, nodes: &[Node]) -> Option<String> {
    let service = &spec.annotations.name;
    let has_no_data = volume.data == VolumeData::Expected || volume.awaits_restore;
    if has_no_data || volume.own_copy(service).is_some() {
        return None;
    }

    let policy = volume.policy().max(own);
    let protection = if own == VolumePolicy::Auto {
        protection_with(volume, service)
    } else {
        Protection::Absent
    };
    let is_newcomer = volume.user(service).is_none();
    let mut moves = policy == VolumePolicy::Move || protection != Protection::Absent;
    let mut waits = policy.requires_home() || protection == Protection::Awaited;

    let reason = match nodes.iter().find(|node| node.id == volume.node) {
        None => {
            moves = false;
            "has left the swarm"
        }
        Some(node) if node.status.state == NodeState::Down => {
            moves = false;
            "is down"
        }
        Some(node) if node.spec.availability == Availability::Drain => "is drained",
        Some(node) if !meets_constraints(spec, node) => {
            if is_newcomer && volume.active_user().is_some() {
                moves = false;
                waits = policy.requires_home();
            }
            "does not meet the constraints"
        }
        Some(node) if node.spec.availability == Availability::Pause && !moves && !waits => {
            "is paused"
        }
        Some(_) => return None,
    };

    let consequence = if moves {
        "the data moves to another node"
    } else if waits {
        "a new task stays pending"
    } else {
        "a new task starts without that data"
    };
    Some(format!(
        "volume {} is on {}, which {reason}: {consequence}",
        volume.name, volume.hostname
    ))
}

/// The protection of a volume once a service under `auto` is deployed with it.
fn protection_with(volume: &Volume, service: &str) -> Protection {
    let mut volume = volume.clone();
    volume.users.push(VolumeUser {
        service: service.into(),
        policy: VolumePolicy::Auto,
        access: VolumeAccess::ReadOnly,
        is_deployed: true,
        ..VolumeUser::default()
    });
    volume.protection()
}
