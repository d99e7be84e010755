//! The `VOLUME` of a database's image. A container without a mount there gets an anonymous volume,
//! which its status reports.

use std::borrow::Cow;

use swarm_model::{
    types::{ContainerStatus, ProgramKind, Task},
    volumes::{anonymous_mount, put_mount},
};

use crate::{
    env::{Env, Sabotage},
    invariants::promises::data::UNMOUNTED,
};

const PATH: &str = "/var/lib/postgresql";

/// The name of the volume that the task's container gets for itself.
fn anonymous_volume(task: &Task) -> Option<String> {
    let is_uncovered =
        task.service_annotations.name == UNMOUNTED && task.spec.container.mounts.is_empty();
    is_uncovered.then(|| format!("{:0>64}", hex::encode(task.id.as_str())))
}

/// The task with the mounts that its container has.
pub(super) fn with_anonymous_volume(task: &Task) -> Cow<'_, Task> {
    let mut task = Cow::Borrowed(task);
    let name = anonymous_volume(&task);
    if let Some(mount) = name.and_then(|name| anonymous_mount(&task.spec.container, PATH, &name)) {
        put_mount(&mut task.to_mut().spec.container, mount);
    }
    task
}

/// The status of a prepared container. `None` for all other images.
pub(super) fn describe(task: &Task, env: &Env) -> Option<ContainerStatus> {
    let own = anonymous_volume(task);
    let is_reported = env.sabotage != Some(Sabotage::ImageVolumeUnreported);

    (task.service_annotations.name == UNMOUNTED).then(|| ContainerStatus {
        program_kind: ProgramKind::Database,
        image_volume: own.is_some(),
        image_volume_path: own.as_ref().map_or_default(|_| PATH.to_owned()),
        anonymous_volumes: (own.filter(|_| is_reported).into_iter())
            .map(|name| (PATH.to_owned(), name))
            .collect(),
        ..ContainerStatus::default()
    })
}
