//! Removes what an earlier `buildkitd` of ours has left when it, the agent or the host was killed:
//! the process itself, the containers of its steps, and their mounts.

use std::{
    error::Error,
    fs,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use containerd_client::{
    Client,
    services::v1::{
        Container, DeleteContainerRequest, DeleteTaskRequest, KillRequest, ListContainersRequest,
        WaitRequest,
    },
};
use nix::{
    mount::{MntFlags, umount2},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status, metadata::AsciiMetadataValue};

use super::config::DaemonConfig;

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What cannot be removed now stays until the next time.
pub(super) async fn remove(config: &DaemonConfig) {
    if !config.root().exists() {
        return;
    }
    let removal = async {
        kill_daemons(&config.file()).await;
        remove_steps(config).await
    };
    let removed = timeout(TIMEOUT, removal).await;
    if let Err(error) = removed.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        tracing::warn!(%error, "cannot remove the steps of an interrupted build");
    }
    let shared = format!("containerd-{}/cachemounts", config.snapshotter);
    let own = ["net/cni", &shared].map(|name| config.root().join(name));
    for directory in own.into_iter().chain([config.temporary_dir()]) {
        for path in entries(&directory) {
            // Nothing is removed recursively: below a mount are the files of a snapshot.
            while umount2(&path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW).is_ok() {}
            drop(fs::remove_dir(&path).or_else(|_| fs::remove_file(&path)));
        }
    }
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Kills the processes that were started with our configuration file, and waits for their end.
async fn kill_daemons(file: &Path) {
    let arguments = [b"\0--config\0", file.as_os_str().as_bytes(), b"\0"].concat();
    let is_ours = |process: &Path| {
        let line = fs::read(process.join("cmdline")).unwrap_or_default();
        line.windows(arguments.len()).any(|part| part == arguments)
    };
    for process in entries(Path::new("/proc")) {
        let pid = process.file_name().and_then(|it| it.to_str()?.parse().ok());
        let Some(pid) = pid.filter(|_| is_ours(&process)) else {
            continue;
        };
        let killed = kill(Pid::from_raw(pid), Signal::SIGKILL);
        tracing::info!(pid, ?killed, "killing the buildkitd of an earlier agent");
        // Its lock on the state is released with its last thread.
        while is_ours(&process) || entries(&process.join("task")).len() > 1 {
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn remove_steps(config: &DaemonConfig) -> Result<(), Box<dyn Error + Send + Sync>> {
    let containerd = Containerd {
        client: Client::from_path(&config.containerd).await?,
        namespace: config.namespace.parse()?,
    };
    let all = containerd.request(ListContainersRequest::default());
    let listed = containerd.client.containers().list_stream(all).await?;
    let (mut listed, mut steps) = (listed.into_inner(), Vec::new());
    while let Some(message) = listed.message().await? {
        steps.extend(message.container.filter(|it| is_step(it, &config.root())));
    }
    for step in steps {
        tracing::info!(step = step.id, "removing a step of an interrupted build");
        containerd.remove(step.id).await?;
    }
    Ok(())
}

/// The agent's containers have labels. A step has none, and mounts its `/etc/hosts` from BuildKit's
/// root.
fn is_step(container: &Container, root: &Path) -> bool {
    let root = format!("\"{}/", root.display());
    let mut specs = container.spec.iter();
    container.labels.is_empty()
        && specs.any(|it| String::from_utf8_lossy(&it.value).contains(&root))
}

struct Containerd {
    client: Client,
    namespace: AsciiMetadataValue,
}

impl Containerd {
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert("containerd-namespace", self.namespace.clone());
        request
    }

    async fn remove(&self, id: String) -> Result<(), Status> {
        let mut tasks = self.client.tasks();
        let kill = KillRequest {
            container_id: id.clone(),
            signal: Signal::SIGKILL as u32,
            all: true,
            ..KillRequest::default()
        };
        unless_missing(tasks.kill(self.request(kill)).await)?;
        let wait = WaitRequest {
            container_id: id.clone(),
            ..WaitRequest::default()
        };
        unless_missing(tasks.wait(self.request(wait)).await)?;
        let container_id = id.clone();
        let task = self.request(DeleteTaskRequest { container_id });
        unless_missing(tasks.delete(task).await)?;
        let container = self.request(DeleteContainerRequest { id });
        unless_missing(self.client.containers().delete(container).await)
    }
}

fn unless_missing<T>(result: Result<T, Status>) -> Result<(), Status> {
    match result {
        Err(status) if status.code() != Code::NotFound => Err(status),
        Ok(_) | Err(_) => Ok(()),
    }
}
