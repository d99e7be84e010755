//! The choice of another copy as a volume's data: by `volume adopt`, by a restore, or by the
//! promotion of a standby copy.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

use swarm_model::{
    error::{Code, ControlError},
    id::{NodeId, Random, TaskId},
    store::Draft,
    types::{Node, OldCopy, Service, Volume, VolumeData},
    volumes::{is_name, live_tasks},
};

use super::{hostname, meets_constraints, with_new_home};

fn refused(text: String) -> ControlError {
    ControlError::new(Code::FailedPrecondition, text)
}

/// Makes a node's standby copies of a group the data. The home has newer data, and sets it aside.
pub(crate) fn promote(
    draft: &mut Draft<'_>,
    node: &Node,
    group: &[String],
    cycle: u64,
    rng: &mut dyn Random,
) -> Result<(), ControlError> {
    for name in group {
        let before = draft.volume(name).cloned().unwrap_or_default();
        if before.node == node.id && before.promoted == Some(cycle) {
            continue;
        }
        if before.node == node.id && before.data != VolumeData::Missing {
            return Err(refused(format!(
                "{} is the home of volume {name} already",
                before.hostname
            )));
        }
        let own = before.standby.as_ref().filter(|it| it.copy_node == node.id);
        if own
            .and_then(|it| it.copy.as_ref())
            .is_some_and(|it| it.cycle > cycle)
        {
            return Err(refused(format!(
                "volume {name} has just got a newer copy: try again"
            )));
        }
        install_older_copy(draft, name, node, cycle, rng)?;
    }
    Ok(())
}

/// Has a node give the volume's name to the copy of a cycle or a restore. The home sets its data aside.
pub(crate) fn install_older_copy(
    draft: &mut Draft<'_>,
    name: &str,
    node: &Node,
    number: u64,
    rng: &mut dyn Random,
) -> Result<(), ControlError> {
    let before = draft.volume(name).cloned().unwrap_or_default();
    if before.node == node.id {
        draft.put_volume(Volume {
            data: VolumeData::Missing,
            ..before.clone()
        });
    }
    adopt(draft, name, node, false, rng)?;
    let mut volume = draft.volume(name).cloned().unwrap_or_default();
    (volume.data, volume.promoted) = (VolumeData::Arriving, Some(number));
    for old in &mut volume.old_copies {
        old.is_newer |= old.node == before.node;
    }
    draft.put_volume(volume);
    Ok(())
}

/// Stores the operator's choice. The tasks on that node no longer lack anything.
pub(crate) fn adopt(
    draft: &mut Draft<'_>,
    name: &str,
    node: &Node,
    is_empty: bool,
    rng: &mut dyn Random,
) -> Result<(), ControlError> {
    let volume = adopted(draft, name, node, is_empty, rng)?;
    draft.put_volume(volume);
    let tasks: Vec<TaskId> = live_tasks(draft, &node.id, name)
        .map(|it| it.id.clone())
        .collect();
    for id in tasks {
        draft.edit_task(&id, |task| {
            let mut missing = task.missing_data().into_owned();
            missing.retain(|it| it.subject != name);
            task.set_missing_data(missing);
        });
    }
    Ok(())
}

/// The nodes besides `chosen` that are known to have a copy.
fn other_holders(draft: &Draft<'_>, volume: &Volume, chosen: &NodeId) -> BTreeSet<NodeId> {
    let found = volume.search.iter().filter(|reply| reply.has_copy);
    let copies = volume.other_copies.iter().map(|copy| &copy.node);
    let all = found
        .map(|reply| &reply.node)
        .chain(copies)
        .chain([&volume.node]);
    let others = all.filter(|id| *id != chosen && draft.node(id).is_some());
    others.cloned().collect()
}

/// The services that can run on no node together with one whose own copy is on `chosen`. No move
/// could bring them that copy, so they would wait for it for ever.
pub(super) fn kept_apart(draft: &Draft<'_>, volume: &Volume, chosen: &NodeId) -> Vec<String> {
    let fits = |service: &Service, node| meets_constraints(&service.serving_spec().task, node);
    let owners = volume.other_copy(chosen).into_iter();
    let owners = owners.flat_map(|copy| &copy.services);
    // A task that is yet to start there has no recorded copy.
    let starting = live_tasks(draft, chosen, &volume.name);
    let owners: Vec<&Service> = owners
        .filter_map(|name| draft.service_by_name(name))
        .chain(starting.filter_map(|task| draft.service(&task.service)))
        .filter(|owner| draft.node(chosen).is_some_and(|node| fits(owner, node)))
        .collect();

    let is_apart = |service: &&Service| {
        let can_join =
            |owner: &&Service| (draft.nodes()).any(|node| fits(owner, node) && fits(service, node));
        !owners.iter().all(can_join)
    };
    let users = volume.users.iter();
    let services = users.filter_map(|user| draft.service_by_name(&user.service));
    let apart = services.filter(is_apart);
    apart
        .map(|service| service.spec.annotations.name.clone())
        .collect()
}

fn check_adoptable(volume: &Volume) -> Result<(), ControlError> {
    let name = &volume.name;
    if !is_name(name) {
        let text = format!("{name:?} is not the name of a volume");
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    if volume.moving.is_some() {
        return Err(refused(format!(
            "volume {name} is moving: use `volume move --cancel {name}` first"
        )));
    }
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
    check_adoptable(&before)?;
    let host = hostname(draft, &node.id);
    let has_data =
        before.node == node.id && before.data != VolumeData::Missing && !before.is_unconfirmed();
    if has_data && is_empty && before.data != VolumeData::Empty {
        return Err(refused(format!(
            "{host} has the data of volume {name}: remove the volume there to begin without it"
        )));
    }
    let is_accepted =
        before.lost_on.is_empty() && before.replaces.is_empty() && before.set_aside_on.is_empty();
    if has_data && is_accepted && before.other_copies.is_empty() && before.recheck.is_none() {
        return Ok(before);
    }
    let replaced = other_holders(draft, &before, &node.id);
    let apart = kept_apart(draft, &before, &node.id);
    let is_refilled = is_empty && before.node == node.id && before.data == VolumeData::Missing;
    let mut volume = if has_data {
        before
    } else {
        let data = if is_empty {
            VolumeData::Empty
        } else {
            VolumeData::Chosen
        };
        Volume {
            data,
            ..with_new_home(draft, before, &node.id, rng)
        }
    };
    for user in &mut volume.users {
        user.is_newcomer |= apart.contains(&user.service);
    }
    // A task that still runs there has the directory that was deleted.
    if is_refilled {
        volume.restored_at = Some(draft.index().saturating_add(1));
    }
    (volume.old_copies).retain(|copy| !replaced.contains(&copy.node));
    volume
        .old_copies
        .extend(replaced.into_iter().map(OldCopy::replaced));
    Ok(Volume {
        adopted_at: draft.index().saturating_add(1),
        other_copies: Vec::new(),
        lost_on: String::new(),
        replaces: String::new(),
        set_aside_on: String::new(),
        recheck: None,
        message: String::new(),
        ..volume
    })
}
