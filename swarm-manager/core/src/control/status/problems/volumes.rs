//! The problems of a volume with a home.

use alloc::{format, vec::Vec};

use swarm_model::{
    labels::volume::standby,
    requests::{Advice, Problem, ProblemKind, node_argument},
    store::Store,
    time::Timestamp,
    types::{
        Availability, ConditionKind, Node, NodeState, Service, TaskState, Volume, VolumeData,
        VolumePolicy,
    },
    volumes::{copies_warning, image_volume, mounted},
};

use super::{super::volumes::promotion, GRACE};
use crate::volumes::{backups::settings, meets_constraints};

pub(super) fn problems(store: &Store, volume: &Volume, now: Timestamp) -> Vec<Problem> {
    let found = of_home(store, volume).into_iter();
    let Some(promotion) = promotion(store, volume, now) else {
        return found.chain(of_standby(store, volume, now)).collect();
    };
    let template = if promotion.needs_force {
        "swarm-manager volume adopt --force {} {}   # if the newer data on {} is gone"
    } else {
        "swarm-manager volume adopt {} {}   # if the newer data on {} is gone"
    };
    let remedy = Advice::new(template, [&volume.name, promotion.host, &volume.hostname]);
    let advise = |problem: Problem| problem.because(&promotion.copy).then(remedy.clone());
    found.map(advise).collect()
}

/// A copy that is missing, that has missed two cycles, or whose last cycle has failed.
fn of_standby(store: &Store, volume: &Volume, now: Timestamp) -> Option<Problem> {
    let record = volume
        .standby
        .as_ref()
        .filter(|_| volume.data != VolumeData::Expected)?;
    let service = store.service_by_name(&record.service)?;
    let schedule = standby(&service.spec.annotations.labels).ok()??;
    let new = |summary: &str| {
        Problem::new(
            ProblemKind::Standby,
            ["volume", &volume.name, &volume.name],
            summary,
        )
    };
    let holder = store.node(&record.copy_node);
    let Some((copy, holder)) = record.copy.as_ref().zip(holder) else {
        return match record.message() {
            "" if now < record.started + GRACE => None,
            "" => Some(new("it has no standby copy").because("the first one is being made")),
            cause => Some(new("it has no standby copy").because(cause)),
        };
    };
    let (host, age) = (super::name(holder), copy.age(now));
    let old = new(&format!("its standby copy on {host} is {age} old"));
    let second = schedule
        .after(copy.frozen_at)
        .and_then(|it| schedule.after(it));
    if record.looks_wiped && record.obstacle.is_empty() {
        let remedy = Advice::new(
            "swarm-manager volume sync --force {}   # if that is intended",
            [&volume.name],
        );
        Some(old.because(&record.error).then(remedy))
    } else if !record.message().is_empty() {
        Some(old.because(record.message()))
    } else if holder.status.state == NodeState::Down {
        Some(old.because(format!("{host} is down")))
    } else if holder.spec.availability == Availability::Drain && record.node == holder.id {
        let node = node_argument(store, holder);
        let remedy = Advice::new("swarm-manager node update --availability active {}", [node]);
        Some(old.because(format!("{host} is drained")).then(remedy))
    } else if second.is_some_and(|it| it + GRACE < now) {
        Some(old.because(
            "two cycles were missed: the copies of its nodes take longer than the schedule allows",
        ))
    } else {
        let data = store
            .tasks_of_service(&service.id)
            .filter(|it| it.is_wanted())
            .find_map(image_volume)?;
        let remedy = Advice::new(
            "swarm-manager service update --mount-add src=NAME,dst=PATH {}",
            [&record.service],
        );
        Some(
            new("its standby copy lacks data")
                .because(format!("{data} is not copied"))
                .then(remedy),
        )
    }
}

/// A volume's record outlives its services, and is no problem then.
fn of_home(store: &Store, volume: &Volume) -> Option<Problem> {
    let mut users = volume.users.iter();
    let is_used = users.any(|user| store.service_by_name(&user.service).is_some());
    if !is_used || volume.policy() == VolumePolicy::Cache || volume.data == VolumeData::Shared {
        return None;
    }
    let (name, home) = (volume.name.as_str(), &volume.hostname);
    let subject = ["volume", name, name];
    let state = store.node(&volume.node).map(|node| node.status.state);
    let summary = if volume.is_lost() {
        format!("its home {home} has left the swarm")
    } else if volume.is_outdated {
        format!("{home} has an older state of its data")
    } else if volume.data == VolumeData::Missing {
        format!("its data is missing on {home}")
    } else if store.node(&volume.node).is_some_and(Node::runs_unattended) {
        format!("its home {home} has no agent, and its task may still run there")
    } else if state == Some(NodeState::Down) {
        format!("its home {home} is down")
    } else if let Some(problem) = of_deletion(store, volume) {
        return Some(problem);
    } else {
        let (cause, summary) = (copies_warning(store, volume)?, "its copy may lack data");
        let problem = Problem::new(ProblemKind::VolumeCopies, subject, summary).because(cause);
        let has_no_choice = volume.other_copies.is_empty();
        return match store.node(&volume.node).filter(|_| has_no_choice) {
            Some(home) => {
                let home = node_argument(store, home);
                Some(problem.then(Advice::new(
                    "swarm-manager volume adopt {} {}",
                    [name, home],
                )))
            }
            None => Some(problem),
        };
    };
    let problem = Problem {
        is_error: volume.waits_for_home(),
        ..Problem::new(ProblemKind::Volume, subject, summary).because(&volume.message)
    };

    match end_of_wait(store, volume) {
        Some(remedy) => Some(problem.then(remedy)),
        None => Some(problem),
    }
}

/// A task that runs on with a directory that was deleted. Its next one would have made the volume anew.
fn of_deletion(store: &Store, volume: &Volume) -> Option<Problem> {
    let name = volume.name.as_str();
    if volume.data != VolumeData::Expected || volume.lost_on.is_empty() {
        return None;
    }
    let task = store.tasks_of_node(&volume.node).find(|task| {
        task.is_wanted()
            && task.status.state == TaskState::Running
            && mounted(task).iter().any(|mount| mount.name == name)
    })?;

    let summary = format!("its data is missing on {}", volume.hostname);
    let cause = format!("{} runs with the deleted directory", task.name());
    let remedy = Advice::new(
        "swarm-manager service update --force {}   # begins without the data",
        [&task.service_annotations.name],
    );
    let problem = Problem::new(ProblemKind::Volume, ["volume", name, name], summary);
    Some(problem.because(cause).then(remedy).severe())
}

/// The command that lets the tasks of a volume run without its home and without a standby copy. It
/// takes the data of the last backup, or else what a move has left, or else begins without data.
fn end_of_wait(store: &Store, volume: &Volume) -> Option<Advice> {
    let needs_choice = volume.waits_for_home() || volume.is_outdated;
    if !needs_choice || volume.awaits_restore || volume.data == VolumeData::Expected {
        return None;
    }
    let (name, lost) = (&volume.name, &volume.hostname);
    // An old disk image may still be newer than the last snapshot.
    if volume.snapshot().is_some() && settings(store).is_some() && !volume.is_outdated {
        return Some(Advice::new(
            "swarm-manager volume restore --force {}   # if the data on {} is gone",
            [name, lost],
        ));
    }

    let home = store.node(&volume.node);
    if let Some(home) =
        home.filter(|home| volume.is_outdated && home.status.state != NodeState::Down)
    {
        let home = node_argument(store, home);
        let template = if volume.snapshot().is_some() {
            "swarm-manager volume adopt {} {}   # to go on with the older data, unless a backup is newer"
        } else {
            "swarm-manager volume adopt {} {}   # to go on with the older data"
        };
        return Some(Advice::new(template, [name, home]));
    }

    let users = volume.users.iter().filter(|user| user.is_deployed);
    let services: Vec<&Service> = users
        .filter_map(|user| store.service_by_name(&user.service))
        .collect();
    let fits = |node: &&Node| {
        let mut specs = services.iter().map(|service| &service.serving_spec().task);
        node.accepts_tasks() && specs.all(|spec| meets_constraints(spec, node))
    };

    let sealed = volume.old_copies.iter().filter(|copy| !copy.is_replaced);
    let mut holders = sealed.filter_map(|copy| store.node(&copy.node));
    if let Some(holder) = holders.find(fits) {
        let holder = node_argument(store, holder);
        return Some(Advice::new(
            "swarm-manager volume adopt {} {}   # if the data on {} is gone",
            [name, holder, lost],
        ));
    }

    let mut nodes = store.node(&volume.node).into_iter().chain(store.nodes());
    let node = node_argument(store, nodes.find(fits)?);
    Some(Advice::new(
        "swarm-manager volume adopt --empty {} {}   # if the data on {} is gone",
        [name, node, lost],
    ))
}

/// Gives the problem of a task that waits for an earlier writer the command that ends the wait.
pub(super) fn with_end_of_writer(store: &Store, problem: Problem) -> Problem {
    let task = store.task(&problem.task);
    let wait = task.and_then(|task| task.status.condition(ConditionKind::WriterMayRun));
    let Some(node) = wait.and_then(|wait| store.node(&wait.subject.parse().ok()?)) else {
        return problem;
    };

    let node = node_argument(store, node);
    problem.then(Advice::new(
        "swarm-manager node update --availability drain {}   # if that task has ended",
        [node],
    ))
}
