//! `volume move` and `volume adopt`, and the right of a node to read another one's volume.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    error::{Code, ControlError},
    feature_level,
    id::{NodeId, Random},
    labels::{self, volume::POLICY},
    requests::{VolumeChange, find_node},
    store::{Draft, Store, Transaction},
    time::Timestamp,
    types::{ContainerSpec, Labels, MovePhase, Node, OldCopy, Volume, VolumeData},
    volumes::is_name,
};

use crate::{
    scheduler::Placements,
    volume_moves::{Abort, Group, abort, moving_from},
    volumes::{hostname, knows_homes, raise_epoch, with_new_home},
};

fn refused(text: String) -> ControlError {
    ControlError::new(Code::FailedPrecondition, text)
}

fn find<'s>(store: &'s Store, name: &str) -> Result<&'s Volume, ControlError> {
    store.volume(name).ok_or_else(|| {
        let text = format!(
            "volume {name} has no home: no service follows it. `volume adopt {name} NODE` gives it one"
        );
        ControlError::new(Code::NotFound, text)
    })
}

/// Refuses a name without a home that a service gives to a plugin's volume.
fn check_not_of_plugin(store: &Store, name: &str) -> Result<(), ControlError> {
    let containers = store.services().map(|it| &it.spec.task.container);
    let mut mounts = containers.flat_map(ContainerSpec::plugin_mounts);
    match mounts.find(|(_, mount)| mount.source == name) {
        Some((plugin, _)) if store.volume(name).is_none() => Err(refused(format!(
            "volume {name} belongs to the plugin {plugin}: only local volumes have homes and move"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Changes the home of a volume.
pub fn change_volume(
    store: &Store,
    name: &str,
    change: &VolumeChange,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<Transaction, ControlError> {
    if feature_level::of(store) < feature_level::VOLUMES {
        return Err(feature_level::not_yet(
            "a volume's home",
            feature_level::VOLUMES,
        ));
    }
    check_not_of_plugin(store, name)?;
    let mut draft = Draft::new(store, now);
    match change {
        VolumeChange::Move(node) => {
            let (volume, target) = (find(store, name)?, find_node(store, node)?);
            let begun = begin_move(&mut draft, store, volume, target);
            begun.map_err(|reason| refused(format!("cannot move volume {name}: {reason}")))?;
        }
        VolumeChange::Cancel => {
            let volume = Some(find(store, name)?).filter(|volume| volume.moving.is_some());
            let volume = volume.ok_or_else(|| refused(format!("volume {name} is not moving")))?;
            let group = moving_from(&draft, &volume.node);
            abort(&mut draft, group, &Abort::Cancelled);
        }
        VolumeChange::Adopt {
            node,
            is_empty,
            is_pinned,
        } => {
            let mut volume = adopted(&draft, name, find_node(store, node)?, *is_empty, rng)?;
            volume.is_pinned |= is_pinned;
            draft.put_volume(volume);
        }
        VolumeChange::Unpin => draft.put_volume(Volume {
            is_pinned: false,
            ..find(store, name)?.clone()
        }),
    }
    Ok(draft.into_transaction())
}

fn begin_move(
    draft: &mut Draft<'_>,
    store: &Store,
    volume: &Volume,
    target: &Node,
) -> Result<(), String> {
    let home = &volume.hostname;
    let goal = volume.moving.as_ref().map_or(&volume.node, |it| &it.target);
    if *goal == target.id {
        return Ok(());
    }
    if let Some(other) = moving_from(draft, &volume.node).first() {
        let other = &other.name;
        return Err(format!(
            "volume {other} is moving from {home}: wait for it, or use `volume move --cancel {other}`"
        ));
    }
    let group = Group::of(draft, volume)?;
    if !group.is_reachable(draft) {
        return Err(format!("{home} is down"));
    }
    let mut placements = Placements::default();
    for task in store.tasks_of_node(&target.id) {
        placements.account(task);
    }
    group.check_target(draft, &placements, target)?;
    group.begin(draft, &target.id, false);
    Ok(())
}

fn adopted(
    draft: &Draft<'_>,
    name: &str,
    node: &Node,
    is_empty: bool,
    rng: &mut dyn Random,
) -> Result<Volume, ControlError> {
    let before = draft.volume(name).cloned().unwrap_or_else(|| Volume {
        name: name.into(),
        ..Volume::default()
    });
    if !is_name(name) {
        let text = format!("{name:?} is not the name of a volume");
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    if before.moving.is_some() {
        return Err(refused(format!(
            "volume {name} is moving: use `volume move --cancel {name}` first"
        )));
    }
    let host = hostname(draft, &node.id);
    if is_empty && !knows_homes(node) {
        return Err(refused(format!(
            "the agent of {host} is too old: upgrade it"
        )));
    }
    let has_data = before.node == node.id && before.data != VolumeData::Missing;
    if has_data && is_empty && before.data != VolumeData::Empty {
        return Err(refused(format!(
            "{host} has the data of volume {name}: remove the volume there to begin without it"
        )));
    }
    if has_data {
        return Ok(before);
    }
    let found = before.search.iter().filter(|reply| reply.has_copy);
    let others = found.map(|reply| &reply.node).chain([&before.node]);
    let others = others.filter(|id| **id != node.id && draft.node(id).is_some_and(knows_homes));
    let replaced: Vec<OldCopy> = others.cloned().map(OldCopy::replaced).collect();
    let mut volume = with_new_home(draft, before, &node.id, rng);
    volume.old_copies.extend(replaced);
    volume.adopted_at = draft.index().saturating_add(1);
    volume.data = if is_empty {
        VolumeData::Empty
    } else {
        VolumeData::Chosen
    };
    Ok(volume)
}

/// The node from which `caller` may read a volume: the source of the move of this epoch, if the
/// caller is its target. The last pass needs the seal.
pub fn volume_source(
    store: &Store,
    caller: &NodeId,
    name: &str,
    epoch: u64,
    is_last: bool,
) -> Result<NodeId, ControlError> {
    let least = if is_last {
        MovePhase::Final
    } else {
        MovePhase::Copying
    };
    let volume = store.volume(name).filter(|volume| {
        let moving = volume.moving.as_ref();
        volume.epoch == epoch && moving.is_some_and(|it| it.target == *caller && it.phase >= least)
    });
    volume.map(|volume| volume.node.clone()).ok_or_else(|| {
        let text = format!("volume {name} is not moving to node {caller}");
        ControlError::new(Code::PermissionDenied, text)
    })
}

/// Refuses a new policy that a manager or an agent of an earlier release would ignore.
pub(super) fn check_volume_policy(
    store: &Store,
    labels: &Labels,
    before: Option<&Labels>,
) -> Result<(), ControlError> {
    let is_new = before.is_none_or(|before| before.get(POLICY) != labels.get(POLICY));
    if !is_new || !labels::volume::policy(labels, None).is_strict() {
        return Ok(());
    }
    let what = format!("label {POLICY}");
    if feature_level::of(store) < feature_level::VOLUMES {
        return Err(feature_level::not_yet(&what, feature_level::VOLUMES));
    }
    feature_level::check_nodes(store, &what, feature_level::VOLUMES)
}

/// Refuses to remove a node that has the only copy of a volume under a strict policy.
pub(super) fn check_no_homes(store: &Store, node: &NodeId) -> Result<(), ControlError> {
    let homes = store.volumes_of_node(node).filter(|volume| {
        let has_data = !matches!(volume.data, VolumeData::Shared | VolumeData::Missing);
        volume.node == *node && volume.policy().is_strict() && has_data
    });
    let names: Vec<&str> = homes.map(|volume| volume.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let names = names.join(", ");
    Err(refused(format!(
        "node {node} has the data of these volumes: {names}. Move them first, or use --force"
    )))
}

/// Ends all moves of a swarm that is rebuilt from an older state. Their commits may be lost, so
/// their seals stay until `volume adopt`.
pub(super) fn forget_moves(store: &Store, now: Timestamp) -> Transaction {
    let mut draft = Draft::new(store, now);
    for volume in store.volumes().filter(|volume| volume.moving.is_some()) {
        let mut volume = volume.clone();
        volume.moving = None;
        raise_epoch(&mut volume, now);
        draft.put_volume(volume);
    }
    draft.into_transaction()
}
