//! The operator's replies to `status`: its commands, run literally, and the choice of a copy.

use std::{sync::Arc, time::Duration};

use swarm_agent_core::volumes::adoption::Adoption;
use swarm_model::{
    agent_call::{ReplyItem, VolumeCopy},
    requests::{BackupChange, VolumeChange, find_node},
    types::{Availability, RestoreOrder, VolumeData},
    volumes::mounted,
};

use super::super::operator::{count, insist, poll, send};
use crate::{
    cluster::{Cluster, Host, requests::Request, volumes},
    env::{lock, sleep},
    invariants::promises::named,
    storage::volumes::VolumeDisk,
};

const CHOICE_PAUSE: Duration = Duration::from_secs(1);

/// The command that `status` gives for a volume or a service that is out of service.
pub(super) fn advised(cluster: &Cluster, object: &str, name: &str) -> Option<String> {
    let problems = named::problems(&lock(&cluster.history.inner).store, cluster.host(0).now());
    let mut errors = problems.into_iter().filter(|problem| problem.is_error);
    let found = errors.find(|problem| problem.object == object && problem.name == name);
    found.map(|problem| problem.remedy)
}

/// Runs the command that `status` gives for a volume, if it has an error. That must end the error.
pub(super) async fn end_wait(cluster: &Arc<Cluster>, volume: &str) -> Result<(), String> {
    let Some(remedy) = advised(cluster, "volume", volume) else {
        return Ok(());
    };
    run(cluster, &remedy).await?;

    poll(
        cluster,
        &format!("`{remedy}` does not end the wait"),
        || {
            let next = advised(cluster, "volume", volume);
            next.map_or(Ok(()), |next| Err(format!("`status` advises `{next}`")))
        },
    )
    .await?;
    count(cluster, "waits ended by a command");
    Ok(())
}

/// Runs the remedy of a problem as a shell would.
pub(super) async fn run(cluster: &Arc<Cluster>, remedy: &str) -> Result<(), String> {
    cluster.env.trace(format_args!("operator runs {remedy}"));
    let words = remedy.split_whitespace().take_while(|word| *word != "#");
    let (flags, arguments): (Vec<&str>, Vec<&str>) = words.partition(|word| word.starts_with("--"));

    let request = match arguments[..] {
        ["swarm-manager", "volume", "adopt", name, node] => adoption(cluster, name, node, &flags),
        ["swarm-manager", "volume", "restore", name] => Ok(Request::ChangeBackups(
            BackupChange::Restore(RestoreOrder {
                volume: name.to_owned(),
                is_forced: flags.contains(&"--force"),
                ..RestoreOrder::default()
            }),
        )),
        ["swarm-manager", "node", "update", "drain", node] if flags == ["--availability"] => {
            drain(cluster, node)
        }
        _ => Err("it changes nothing".to_owned()),
    };
    let outcome = async { insist(cluster, request?).await }.await;
    outcome.map_err(|reason| format!("`{remedy}` does not end the wait: {reason}"))
}

fn drain(cluster: &Cluster, node: &str) -> Result<Request, String> {
    let store = &lock(&cluster.history.inner).store;
    let node = find_node(store, node).map_err(|error| error.to_string())?;
    Ok(Request::SetAvailability {
        node: node.id.clone(),
        availability: Availability::Drain,
    })
}

/// Decides as the Engine API does, which first asks the node for its copies.
fn adoption(cluster: &Cluster, name: &str, node: &str, flags: &[&str]) -> Result<Request, String> {
    let store = lock(&cluster.history.inner).store.clone();
    let node = find_node(&store, node).map_err(|error| error.to_string())?;
    let host = cluster.host_of(&node.id).filter(|host| host.has_agent());
    let host = host.ok_or("the node does not reply")?;

    let adoption = Adoption {
        name,
        node,
        is_empty: flags.contains(&"--empty"),
        is_forced: flags.contains(&"--force"),
        is_pinned: false,
        volumes: &store.volumes().cloned().collect::<Vec<_>>(),
        nodes: &store.nodes().cloned().collect::<Vec<_>>(),
        now: host.now(),
    };
    let (change, _warning) = adoption.decide(&copies_on(host, name))?;
    let name = name.to_owned();
    Ok(Request::ChangeVolume { name, change })
}

fn copies_on(host: &Host, name: &str) -> Vec<ReplyItem> {
    let volumes = &lock(&host.worker).volumes;
    let own = volumes.disk.copies.get(name).map(|copy| VolumeCopy {
        name: name.to_owned(),
        is_sealed: copy.is_sealed(),
        ..VolumeCopy::default()
    });
    let standby = volumes.good_copy(name).map(ReplyItem::Standby);
    let own = own.map(ReplyItem::Volume);
    own.into_iter().chain(standby).collect()
}

/// Adopts the largest copy of each volume whose tasks ask for a choice, as after a restore of the swarm.
/// Also unites the volumes of a task that a choice has parted.
pub(super) async fn choose_copies(cluster: &Arc<Cluster>) -> Result<(), String> {
    loop {
        sleep(CHOICE_PAUSE).await;
        if let Some(request) = uniting_move(cluster) {
            send(cluster, request).await;
        }

        let Some(name) = undecided_volume(cluster) else {
            continue;
        };
        let excluded = (lock(&cluster.history.inner)
            .scheduling
            .promises
            .exclusion
            .node)
            .clone();
        let (node, is_empty) = volumes::with_disks(cluster, |disks| {
            let size = |disk: &VolumeDisk| Some(disk.copies.get(&name)?.content.visible.len());
            let largest = disks
                .iter()
                .max_by_key(|(node, disk)| (size(disk), Some(**node) != excluded.as_ref()));
            let (node, disk) = largest.ok_or("no host")?;
            Ok::<_, String>((node.to_string(), size(disk).is_none()))
        })?;

        let change = VolumeChange::Adopt {
            node,
            is_empty,
            is_pinned: false,
        };
        send(cluster, Request::ChangeVolume { name, change }).await;
    }
}

/// The move that a waiting task advises: of one of its volumes, to the node of another.
fn uniting_move(cluster: &Cluster) -> Option<Request> {
    let store = &lock(&cluster.history.inner).store;
    let mut waiting = store.tasks().filter(|task| task.is_wanted());
    let task = waiting.find(|task| {
        task.status
            .err
            .contains("`volume move` brings them together")
    })?;

    let mut volumes = mounted(task)
        .into_iter()
        .filter_map(|mount| store.volume(&mount.name));
    let first = volumes.next()?;
    let other = volumes.find(|volume| volume.node != first.node)?;
    Some(Request::ChangeVolume {
        name: other.name.clone(),
        change: VolumeChange::Move(first.node.to_string()),
    })
}

fn undecided_volume(cluster: &Cluster) -> Option<String> {
    let store = &lock(&cluster.history.inner).store;
    let asks = |name: &str| {
        let hint = format!("`volume adopt {name} ");
        let mut wanted = store.tasks().filter(|task| task.is_wanted());
        wanted.any(|task| task.node.is_empty() && task.status.err.contains(&hint))
    };

    let found = store.volumes().find(|volume| {
        volume.data == VolumeData::Missing
            || ((volume.node.is_empty() || volume.is_unconfirmed()) && asks(&volume.name))
    });
    found.map(|volume| volume.name.clone())
}
