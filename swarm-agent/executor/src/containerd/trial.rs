//! The trial start, which tells a broken runtime from a container that cannot start. It runs the init
//! binary without a command in an empty root, so it needs no image. It runs as a plugin does, where no
//! list, event or sweep sees it.

use std::fs;
use std::path::Path;

use swarm_executor_base::sys::{blocking::blocking, dir_tree};
use tokio::time::Instant;

use super::ContainerdExecutor;
use super::plugins::{PluginMount, PluginProcess};
use crate::{ContainerId, Error, oci::init};

const NAME: &str = "trial";

/// The outcome of a trial start.
#[derive(Debug)]
pub(super) struct Trial {
    began: Instant,
    refusal: Result<Option<String>, Error>,
}

impl ContainerdExecutor {
    /// Callers that wait together share the next trial, because many tasks may fail at once.
    pub(super) async fn shared_trial(&self) -> Result<Option<String>, Error> {
        let asked = Instant::now();
        let mut last = self.last_trial.lock().await;
        if let Some(trial) = last.as_ref().filter(|it| it.began > asked) {
            return trial.refusal.clone();
        }
        let (began, refusal) = (Instant::now(), self.run_trial().await);
        last.insert(Trial { began, refusal }).refusal.clone()
    }

    async fn run_trial(&self) -> Result<Option<String>, Error> {
        let (runner, id) = (self.plugin_runner()?, ContainerId::new(NAME)?);
        let directory = self.engine.config.run_dir.join(NAME);
        let process = process(&directory, &self.engine.init_binary);
        blocking(|| {
            self.engine.install_init()?;
            fs::create_dir_all(&process.rootfs).map_err(Error::file("create", &directory))
        })?;
        let started = runner.start(&id, &process).await;
        let remove = || dir_tree::remove(&directory).map_err(Error::file("remove", &directory));
        let stopped = runner.stop(&id, &directory).await;
        if let Err(error) = stopped.and_then(|()| blocking(remove)) {
            tracing::warn!(%error, "cannot remove the trial container; the next trial retries");
        }
        match started {
            Err(Error::Containerd { message, .. }) => Ok(Some(message)),
            other => other.map(|()| None),
        }
    }
}

fn process(directory: &Path, init_binary: &Path) -> PluginProcess {
    PluginProcess {
        rootfs: directory.join("rootfs"),
        log: directory.join("output"),
        propagated: None,
        args: vec![init::TARGET.to_owned()],
        env: Vec::new(),
        workdir: String::new(),
        mounts: vec![PluginMount {
            source: init_binary.to_owned(),
            target: init::TARGET.to_owned(),
            kind: "bind".to_owned(),
            options: vec!["bind".to_owned(), "ro".to_owned()],
        }],
        host_network: false,
        host_pid: false,
        host_ipc: false,
        capabilities: Vec::new(),
        devices: Vec::new(),
        all_devices: false,
    }
}
