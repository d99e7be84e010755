//! What the fake executor remembers: images, containers and volumes, and what happens to one of
//! them. Announces nothing; the events are the executor's.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use bytes::Bytes;
use futures::channel::mpsc::UnboundedSender;
use swarm_agent_executor::{
    Container, ContainerId, Error, Exit, LogLine, LogSource, PullFailure, Status, Timestamp,
    Volume,
    rules::{check_mount, check_name, check_options},
};
use swarm_model::{
    health_check::Health,
    types::{Mount, MountKind},
};
use tokio::sync::watch;

use super::Behaviour;

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) clock: u64,
    pub(super) next_pid: u32,
    /// What the registry has, by complete name.
    pub(super) remote: BTreeMap<String, Behaviour>,
    pub(super) failures: BTreeMap<String, PullFailure>,
    pub(super) local: BTreeMap<String, Behaviour>,
    pub(super) containers: BTreeMap<ContainerId, Running>,
    pub(super) volumes: BTreeMap<String, Volume>,
}

#[derive(Debug)]
pub(super) struct Running {
    pub(super) container: Container,
    pub(super) behaviour: Behaviour,
    pub(super) stop_signal: u32,
    pub(super) exit: watch::Sender<Option<Exit>>,
    pub(super) lines: watch::Sender<Vec<LogLine>>,
    /// `None` if the container's health is not checked.
    pub(super) health: Option<watch::Sender<Health>>,
    /// It is a standalone container.
    pub(super) starts_again: bool,
    /// Attached to the current run, or waiting for the next.
    pub(super) clients: Vec<UnboundedSender<(LogSource, Bytes)>>,
}

impl State {
    pub(super) fn tick(&mut self) -> Timestamp {
        self.clock += 1;
        Timestamp(self.clock)
    }

    pub(super) fn running(&mut self, id: &ContainerId) -> Result<&mut Running, Error> {
        let missing = || Error::NoSuchContainer { id: id.clone() };
        self.containers.get_mut(id).ok_or_else(missing)
    }

    /// A container whose process runs.
    pub(super) fn started(&mut self, id: &ContainerId) -> Result<&mut Running, Error> {
        let running = self.running(id)?;
        if matches!(running.container.status, Status::Running { .. }) {
            Ok(running)
        } else {
            Err(Error::NotRunning { id: id.clone() })
        }
    }

    pub(super) fn ensure_volume(
        &mut self,
        name: &str,
        labels: &BTreeMap<String, String>,
        options: &BTreeMap<String, String>,
    ) -> Volume {
        let created_at = self.tick();
        let volume = self
            .volumes
            .entry(name.to_owned())
            .or_insert_with(|| Volume {
                name: name.to_owned(),
                mountpoint: PathBuf::from(format!("/fake/volumes/{name}/_data")),
                labels: labels.clone(),
                options: options.clone(),
                created_at,
                ..Volume::default()
            });
        volume.clone()
    }

    /// The named volumes of a container's mounts.
    pub(super) fn ensure_volumes(&mut self, mounts: &[Mount]) -> Result<(), Error> {
        for mount in mounts {
            if let MountKind::Volume(volume) = &mount.kind
                && !volume.source.is_empty()
            {
                check_name(&volume.source)?;
                check_options(&volume.source, &volume.options)?;
                self.ensure_volume(&volume.source, &volume.labels, &volume.options);
            }
        }
        Ok(())
    }
}

/// Each mount makes sense, and no two are at one place.
pub(super) fn check_mounts(mounts: &[Mount]) -> Result<(), Error> {
    let mut targets = BTreeSet::new();
    for mount in mounts {
        check_mount(mount)?;
        if !targets.insert(&mount.target) {
            return Err(Error::DuplicateMount {
                target: mount.target.clone(),
            });
        }
    }
    Ok(())
}
