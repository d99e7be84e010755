//! The problems of a volume with a home.

use alloc::format;

use swarm_model::{
    requests::{Problem, ProblemKind},
    store::Store,
    types::{NodeState, Volume, VolumeData, VolumePolicy},
    volumes::copies_warning,
};

/// A volume's record outlives its services, and is no problem then.
pub(super) fn problem(store: &Store, volume: &Volume) -> Option<Problem> {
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
    } else if volume.data == VolumeData::Missing {
        format!("its data is missing on {home}")
    } else if state == Some(NodeState::Down) {
        format!("its home {home} is down")
    } else {
        let (cause, summary) = (copies_warning(store, volume)?, "its copy may lack data");
        return Some(Problem::new(ProblemKind::VolumeCopies, subject, summary).because(cause));
    };
    Some(Problem {
        is_error: volume.policy().is_strict(),
        ..Problem::new(ProblemKind::Volume, subject, summary).because(&volume.message)
    })
}
