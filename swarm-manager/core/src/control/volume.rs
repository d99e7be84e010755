//! `volume move`, `adopt` and `sync`, and the right of a node to read another one's volume.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    agent_call::VolumePass,
    error::{Code, ControlError},
    feature_level, floor,
    id::{NodeId, Random},
    labels::{
        self,
        volume::{AUTO_LEVEL, POLICY, STANDBY},
    },
    requests::{VolumeChange, find_node},
    store::{Draft, Store, Transaction},
    time::Timestamp,
    types::{
        ContainerSpec, Generation, Labels, MovePhase, Node, NodeState, Volume, VolumeData,
        VolumePolicy,
    },
    volumes::mounted,
};

use crate::{
    scheduler::Placements,
    volumes::{
        adopt, begin_recheck,
        moves::{Abort, Group, abort, moving_from, slots},
        promote, standby,
    },
};

pub(super) fn refused(text: String) -> ControlError {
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
pub(super) fn check_not_of_plugin(store: &Store, name: &str) -> Result<(), ControlError> {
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
            let node = find_node(store, node)?;
            let others = if *is_empty {
                Vec::new()
            } else {
                adopted_with(&draft, name, &node.id)
            };
            for other in others {
                adopt(&mut draft, &other, node, false, rng)?;
            }
            adopt(&mut draft, name, node, *is_empty, rng)?;
            if let Some(volume) = draft.volume(name).filter(|_| *is_pinned).cloned() {
                draft.put_volume(Volume {
                    is_pinned: true,
                    ..volume
                });
            }
        }
        VolumeChange::Sync { is_forced } => {
            request_cycle(&mut draft, find(store, name)?, *is_forced)?;
        }
        VolumeChange::Promote { node, copy } => {
            let (node, group) = (find_node(store, node)?, promoted_group(&draft, name, copy)?);
            promote(&mut draft, node, &group, copy.cycle, rng)?;
        }
        VolumeChange::Unpin => draft.put_volume(Volume {
            is_pinned: false,
            ..find(store, name)?.clone()
        }),
    }
    Ok(draft.into_transaction())
}

fn request_cycle(
    draft: &mut Draft<'_>,
    volume: &Volume,
    is_forced: bool,
) -> Result<(), ControlError> {
    let name = &volume.name;
    let is_scheduled = standby::schedule(draft, volume).is_some();
    match &volume.standby {
        None if !is_scheduled => {
            return Err(refused(format!(
                "volume {name} has no standby: give its service the label {STANDBY}"
            )));
        }
        Some(standby) if standby.is_automatic && !is_scheduled => {
            return Err(refused(format!(
                "volume {name} is copied after each change while it is small and quiet: for copies on request, give its service the label {STANDBY}"
            )));
        }
        Some(_) | None => {}
    }

    let group = volume.standby.iter().flat_map(|it| &it.group);
    for name in group.chain([name]) {
        standby::edit(draft, name, |it| {
            it.is_forced |= is_forced;
            it.is_requested = true;
        });
    }
    Ok(())
}

/// The volumes of a copy's group that belong with `name`. The copy's node reports the group, and
/// must not get the volumes of other services by it. A restored swarm may lack a member's record.
fn promoted_group(
    draft: &Draft<'_>,
    name: &str,
    copy: &Generation,
) -> Result<Vec<String>, ControlError> {
    if !copy.group.iter().any(|it| it == name) {
        return Err(refused(format!(
            "the node's standby copy is not one of volume {name}"
        )));
    }
    let has_cycle_with = |first: &str, second: &str| {
        let standby = draft.volume(first).and_then(|it| it.standby.as_ref());
        standby.is_some_and(|it| it.group.iter().any(|member| member == second))
    };
    let mounted_beside = connected(draft, name, |_| true);
    let belongs = |other: &&String| {
        *other == name
            || draft.volume(other).is_none()
            || mounted_beside.contains(other)
            || has_cycle_with(name, other)
            || has_cycle_with(other, name)
    };
    Ok(copy.group.iter().filter(belongs).cloned().collect())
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
    if let Some(refused) = draft
        .node(&volume.node)
        .filter(|node| floor::is_refused(node))
    {
        return Err(refused.status.message.clone());
    }

    let mut placements = Placements::default();
    for task in store.tasks_of_node(&target.id) {
        placements.account(task);
    }
    group.check_target(draft, &placements, target)?;
    group.begin(draft, &target.id, false);
    Ok(())
}

/// The volumes that services connect with this one, and for which the operator has to choose
/// between the node's copy and another.
fn adopted_with(draft: &Draft<'_>, name: &str, node: &NodeId) -> Vec<String> {
    let is_open = |volume: &Volume| {
        let is_home =
            volume.node == *node && (!volume.other_copies.is_empty() || !volume.lost_on.is_empty());
        volume.moving.is_none()
            && (is_home || volume.other_copy(node).is_some_and(|it| it.has_data))
    };
    connected(draft, name, is_open)
}

/// The other volumes that tasks mount beside this one, or beside another member.
fn connected(draft: &Draft<'_>, name: &str, is_member: impl Fn(&Volume) -> bool) -> Vec<String> {
    let mut group = Vec::from([String::from(name)]);
    let mut next = 0;
    while let Some(member) = group.get(next).and_then(|name| draft.volume(name)) {
        next += 1;
        let services = member
            .users
            .iter()
            .filter_map(|it| draft.service_by_name(&it.service));
        for task in services.flat_map(|service| slots(draft, service)) {
            let mounts = mounted(&task);
            let is_user = mounts.iter().any(|mount| mount.name == member.name);
            for mount in mounts.into_iter().filter(|_| is_user) {
                if !group.contains(&mount.name) && draft.volume(&mount.name).is_some_and(&is_member)
                {
                    group.push(mount.name);
                }
            }
        }
    }
    group.split_off(1)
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

/// The same for the target of a standby's cycle.
pub fn standby_source(
    store: &Store,
    caller: &NodeId,
    pass: &VolumePass,
) -> Result<NodeId, ControlError> {
    let is_of_pass = |it: &&Volume| it.id == pass.id && it.cycle_to(caller) == Some(pass.cycle);
    let volume = store.volume(&pass.name).filter(is_of_pass);
    volume.map(|volume| volume.node.clone()).ok_or_else(|| {
        let text = format!("volume {} is not being copied to node {caller}", pass.name);
        ControlError::new(Code::PermissionDenied, text)
    })
}

/// The hostname of the node that has the data of a volume which the swarm keeps or uses, unless that is
/// `caller`.
pub fn other_home<'s>(store: &'s Store, caller: &NodeId, name: &str) -> Option<&'s str> {
    let volume = store
        .volume(name)
        .filter(|it| it.node != *caller && !it.node.is_empty())?;
    let matters = volume.policy().outlives_services() || volume.active_user().is_some();
    (matters && volume.data == VolumeData::Present).then_some(&volume.hostname)
}

/// Refuses `auto` while a manager of 0.6.0 could lead. Refuses a standby copy under `none` and
/// `cache`, if the label or the policy is new.
pub(super) fn check_volume_policy(
    store: &Store,
    labels: &Labels,
    before: Option<&Labels>,
) -> Result<(), ControlError> {
    let names_auto = labels
        .get(POLICY)
        .is_some_and(|value| value == VolumePolicy::Auto.name());
    if names_auto && feature_level::of(store) < AUTO_LEVEL {
        return Err(feature_level::not_yet(
            &format!("{POLICY}=auto"),
            AUTO_LEVEL,
        ));
    }

    let has_standby = |labels: &Labels| matches!(labels::volume::standby(labels), Ok(Some(_)));
    let is_unchanged = before
        .is_some_and(|before| has_standby(before) && before.get(POLICY) == labels.get(POLICY));
    let keeps_data = labels::volume::policy(labels, store.cluster()) >= VolumePolicy::Auto;
    if !has_standby(labels) || is_unchanged || keeps_data {
        return Ok(());
    }

    let text = format!(
        "label {STANDBY} needs the label {POLICY}=auto, keep or move: without it, a task starts empty when its node is lost"
    );
    Err(ControlError::new(Code::InvalidArgument, text))
}

/// Refuses to remove a node that has the only copy of a volume under `keep` or `move`.
pub(super) fn check_no_homes(store: &Store, node: &NodeId) -> Result<(), ControlError> {
    let homes = store.volumes_of_node(node).filter(|volume| {
        let has_data = !matches!(volume.data, VolumeData::Shared | VolumeData::Missing);
        volume.node == *node && volume.policy().outlives_services() && has_data
    });
    let names: Vec<&str> = homes.map(|volume| volume.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let names = names.join(", ");
    let advice = if store
        .node(node)
        .is_some_and(|it| it.status.state == NodeState::Down)
    {
        "Bring it back, or use --force: if the machine has joined again, its data is found"
    } else {
        "Move them first, or use --force"
    };
    Err(refused(format!(
        "node {node} has the data of these volumes: {names}. {advice}"
    )))
}

/// Has the nodes confirm the homes of a swarm that is rebuilt from an older state.
pub(super) fn recheck_homes(store: &Store, now: Timestamp) -> Transaction {
    let mut draft = Draft::new(store, now);
    for volume in store.volumes() {
        let mut volume = volume.clone();
        begin_recheck(&draft, &mut volume);
        draft.put_volume(volume);
    }
    draft.into_transaction()
}
