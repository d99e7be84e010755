//! The planted bugs that stand for a wrong decision of the leader. Each changes a committed
//! transaction before it is applied, on every member alike, so the product has no hook for them.

use std::time::Duration;

use swarm_model::{
    constraint::Constraint,
    labels::volume::POLICY,
    store::{Change, Object, ObjectId, Store, Transaction},
    types::{
        Node, NodeState, RemovedNodes, Service, StartHold, Task, TaskState, TimeRange, Volume,
        VolumeData, VolumePolicy, WatchState,
    },
};

use crate::env::Sabotage;

/// Changes a transaction that is about to be applied to the store.
type Bug = fn(&mut Transaction, &Store);

const BUGS: [(Sabotage, Bug); 21] = [
    (Sabotage::AddressTwice, give_address_twice),
    (Sabotage::RemovalsForgotten, forget_removals),
    (Sabotage::ContentOverwritten, overwrite_content),
    (Sabotage::VersionRemovedEarly, remove_versions_early),
    (Sabotage::EarlierRunsForgotten, forget_earlier_runs),
    (Sabotage::MissedRunDropped, drop_missed_runs),
    (Sabotage::UpdateNotHeld, release_updates),
    (Sabotage::ReplacementHeld, hold_replacements),
    (Sabotage::MoveStopsFirst, stop_first),
    (Sabotage::TwoMovesAtOnce, move_another_task),
    (Sabotage::SickNodeDrained, drain_sick_nodes),
    (Sabotage::AutoIgnored, opt_out_of_auto),
    (Sabotage::StaleCopyPromoted, keep_copies_current),
    (Sabotage::DivergenceUnreported, forget_divergence),
    (Sabotage::CheckpointForgotten, forget_checkpoints),
    (Sabotage::ConstraintIgnored, copy_to_excluded_nodes),
    (Sabotage::MoveCancelled, cancel_automatic_moves),
    (Sabotage::FailoverDelayed, delay_failovers),
    (Sabotage::MovePostponed, postpone_automatic_moves),
    (Sabotage::EmptyFlagIgnored, expect_copies),
    (Sabotage::OptOutIgnored, ignore_opt_outs),
];

/// `None` if the sabotage is planted elsewhere.
pub(super) fn bug(sabotage: Sabotage) -> Option<Bug> {
    let found = BUGS.iter().find(|(name, _bug)| *name == sabotage);
    found.map(|(_name, bug)| *bug)
}

/// The objects that a transaction stores.
fn objects(transaction: &mut Transaction) -> impl Iterator<Item = &mut Object> {
    let changes = transaction.changes.iter_mut();
    changes.filter_map(|change| match change {
        Change::Put { object, .. } => Some(object),
        Change::Advance { .. } | Change::Remove { .. } => None,
    })
}

fn services(transaction: &mut Transaction) -> impl Iterator<Item = &mut Service> {
    objects(transaction).filter_map(|object| {
        let Object::Service(service) = object else {
            return None;
        };
        Some(&mut **service)
    })
}

fn volumes(transaction: &mut Transaction) -> impl Iterator<Item = &mut Volume> {
    objects(transaction).filter_map(|object| {
        let Object::Volume(volume) = object else {
            return None;
        };
        Some(volume)
    })
}

fn put(transaction: &mut Transaction, object: Object) {
    let expect = None;
    transaction.changes.push(Change::Put { object, expect });
}

/// The planted bug of a cluster that trusts any valid certificate, also a removed node's.
fn forget_removals(transaction: &mut Transaction, _store: &Store) {
    for change in &mut transaction.changes {
        if let Change::Put {
            object: Object::Cluster(cluster),
            ..
        } = change
        {
            cluster.removed = RemovedNodes::default();
        }
    }
}

/// The planted bug of an allocator that forgets which addresses are taken.
fn give_address_twice(transaction: &mut Transaction, store: &Store) {
    for change in &mut transaction.changes {
        let Change::Put {
            object: Object::Task(task),
            ..
        } = change
        else {
            continue;
        };
        for attachment in &mut task.attachments {
            let others = store.tasks().filter(|other| other.id != task.id);
            let mut held = others
                .filter(|other| !other.status.state.is_terminal())
                .flat_map(|other| &other.attachments);
            if let Some(taken) = held.find(|held| held.network == attachment.network) {
                attachment.address = taken.address;
            }
        }
    }
}

fn overwrite_content(transaction: &mut Transaction, _store: &Store) {
    let files = objects(transaction).filter_map(|object| {
        let Object::File(file) = object else {
            return None;
        };
        Some(file)
    });
    let (retired, current): (Vec<_>, Vec<_>) = files.partition(|file| file.retired);
    for (old, new) in retired.into_iter().zip(current) {
        old.spec.data = new.spec.data.clone();
    }
}

/// Counts only the services' current specifications as users of a version.
fn remove_versions_early(transaction: &mut Transaction, store: &Store) {
    for file in store.files().filter(|file| file.retired) {
        let mut used = store
            .services()
            .flat_map(|service| service.spec.task.container.files());
        if !used.any(|(_kind, reference)| reference.file == file.id) {
            let id = ObjectId::File(file.kind, file.id.clone());
            let expect = None;
            transaction.changes.push(Change::Remove { id, expect });
        }
    }
}

fn forget_earlier_runs(transaction: &mut Transaction, _store: &Store) {
    for cron in services(transaction).filter_map(|service| service.cron.as_mut()) {
        if let Some(at) = cron.last_run.and_then(|run| run.scheduled_at) {
            let (first, last) = (at, at);
            cron.started = vec![TimeRange { first, last }];
        }
    }
}

/// Takes a run for done, without starting it, if it is more than a second late.
fn drop_missed_runs(transaction: &mut Transaction, store: &Store) {
    let (now, mut dropped) = (transaction.now, Vec::new());
    for service in services(transaction) {
        let (Some(stored), Some(cron)) = (store.service(&service.id), &mut service.cron) else {
            continue;
        };
        let instant = cron.last_run.and_then(|run| run.scheduled_at);
        let is_late = instant.is_some_and(|at| now.since(at).as_secs() > 0);
        if is_late && service.job_status != stored.job_status {
            cron.last_run = stored.cron.as_ref().and_then(|it| it.last_run);
            service.job_status = stored.job_status;
            dropped.push(service.id.clone());
        }
    }
    transaction.changes.retain(|change| {
        !matches!(change, Change::Put { object: Object::Task(task), .. }
            if dropped.contains(&task.service))
    });
}

fn release_updates(transaction: &mut Transaction, store: &Store) {
    for service in services(transaction) {
        let stored = store.service(&service.id);
        if stored.is_some_and(|it| it.start_hold.is_none()) {
            service.start_hold = None;
        }
    }
}

fn hold_replacements(transaction: &mut Transaction, store: &Store) {
    let failed = transaction.changes.iter().filter_map(|change| {
        let Change::Advance { id, progress, .. } = change else {
            return None;
        };
        let task = store.task(id)?;
        let fails = progress.status.state == TaskState::Failed && task.started.is_some();
        store.service(&task.service).filter(|_| fails).cloned()
    });
    for mut service in failed.collect::<Vec<_>>() {
        service.start_hold = Some(StartHold::default());
        put(transaction, Object::Service(Box::new(service)));
    }
}

fn stop_first(transaction: &mut Transaction, store: &Store) {
    let moves = services(transaction).filter_map(|it| it.rebalance.as_ref()?.moving.as_ref());
    let moved: Vec<_> = moves
        .filter_map(|it| store.task(&it.old).cloned())
        .collect();
    for mut task in moved {
        task.draining = true;
        put(transaction, Object::Task(task));
    }
}

fn move_another_task(transaction: &mut Transaction, store: &Store) {
    let second = objects(transaction).find_map(|object| {
        let Object::Task(new) = object else {
            return None;
        };
        let is_move = new.rebalanced && store.task(&new.id).is_none();
        let mut others = store.tasks_of_service(&new.service);
        let other = others.find(|it| is_move && it.slot != new.slot && it.is_wanted())?;
        let id: String = new.id.as_str().chars().rev().collect();
        Some(Task {
            id: id.parse().ok()?,
            slot: other.slot,
            ..new.clone()
        })
    });
    if let Some(task) = second {
        put(transaction, Object::Task(task));
    }
}

fn drain_sick_nodes(transaction: &mut Transaction, store: &Store) {
    let mut tasks = Vec::new();
    for object in objects(transaction) {
        if let Object::Node(node) = object
            && node.is_sick()
        {
            tasks.extend(
                store
                    .tasks_of_node(&node.id)
                    .filter(|it| it.is_wanted())
                    .cloned(),
            );
        }
    }
    for mut task in tasks {
        task.draining = true;
        put(transaction, Object::Task(task));
    }
}

fn opt_out_of_auto(transaction: &mut Transaction, _store: &Store) {
    for service in services(transaction) {
        let labels = &mut service.spec.annotations.labels;
        labels
            .entry(POLICY.to_owned())
            .or_insert_with(|| "none".to_owned());
    }
}

fn keep_copies_current(transaction: &mut Transaction, _store: &Store) {
    for watch in volumes(transaction).filter_map(|volume| volume.watch.as_mut()) {
        if watch.state == WatchState::Quiet {
            watch.unchanged_since = 1;
        }
    }
}

fn forget_divergence(transaction: &mut Transaction, _store: &Store) {
    for volume in volumes(transaction) {
        volume.set_aside_on.clear();
    }
}

fn forget_checkpoints(transaction: &mut Transaction, _store: &Store) {
    for volume in volumes(transaction) {
        volume.confirmed_checkpoint = None;
    }
}

fn copy_to_excluded_nodes(transaction: &mut Transaction, store: &Store) {
    for volume in volumes(transaction) {
        let user = volume.active_user();
        let Some(service) = user.and_then(|user| store.service_by_name(&user.service)) else {
            continue;
        };
        let constraints = Constraint::parse_all(&service.spec.task.placement.constraints);
        let is_excluded = |node: &&Node| {
            !constraints
                .iter()
                .all(|constraint| constraint.matches(node))
        };

        if let Some(standby) = &mut volume.standby
            && standby.running().is_some()
            && let Some(node) = store.nodes().find(is_excluded)
        {
            standby.node = node.id.clone();
        }
    }
}

fn cancel_automatic_moves(transaction: &mut Transaction, _store: &Store) {
    for volume in volumes(transaction).filter(|volume| volume.moves_unprompted()) {
        volume.moving = None;
        volume.retry.is_cancelled = true;
    }
}

fn postpone_automatic_moves(transaction: &mut Transaction, _store: &Store) {
    let next_year = transaction.now + Duration::from_hours(24 * 365);
    for volume in volumes(transaction).filter(|volume| volume.moves_unprompted()) {
        volume.moving = None;
        volume.retry.not_before = next_year;
    }
}

fn delay_failovers(transaction: &mut Transaction, store: &Store) {
    let is_down = |node: &Node| node.status.state == NodeState::Down;
    for object in objects(transaction) {
        if let Object::Node(node) = object
            && is_down(node)
            && !store.node(&node.id).is_some_and(is_down)
        {
            node.status.since = node.status.since + Duration::from_secs(1);
        }
    }
}

fn expect_copies(transaction: &mut Transaction, _store: &Store) {
    for volume in volumes(transaction).filter(|volume| volume.data == VolumeData::Empty) {
        volume.data = VolumeData::Chosen;
    }
}

fn ignore_opt_outs(transaction: &mut Transaction, _store: &Store) {
    for service in services(transaction) {
        let labels = &mut service.spec.annotations.labels;
        let opt_out = labels
            .get_mut(POLICY)
            .filter(|policy| ["none", "cache"].contains(&policy.as_str()));
        if let Some(policy) = opt_out {
            VolumePolicy::Auto.name().clone_into(policy);
        }
    }
}
