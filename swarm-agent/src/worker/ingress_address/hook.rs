//! Runs the operator's program that routes an ingress address to this node, until it succeeds.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use swarm_model::backoff::Backoff;
use tokio::{
    process::Command,
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

/// The limit of one run.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The runs for one epoch. Dropping it kills the program.
pub(super) struct Hook {
    pub(super) epoch: u64,
    error: watch::Receiver<String>,
    task: AbortOnDropHandle<()>,
}

impl Hook {
    pub(super) fn start(path: PathBuf, address: IpAddr, epoch: u64) -> Self {
        let (errors, error) = watch::channel(String::new());
        let task = AbortOnDropHandle::new(swarm_loops::spawn("ingress-hook", async move {
            let mut pauses = RETRY;
            while let Err(error) = run(&path, address, epoch).await {
                let error = format!("{error:#}");
                warn!(%address, error, "the hook of the ingress address has failed; retrying");
                errors.send_replace(error);
                sleep(pauses.pause()).await;
            }
            info!(%address, epoch, "the hook has moved the ingress address here");
            errors.send_replace(String::new());
        }));
        Self { epoch, error, task }
    }

    pub(super) fn is_done(&self) -> bool {
        self.task.is_finished()
    }

    /// The error of the last run, or empty.
    pub(super) fn error(&self) -> String {
        self.error.borrow().clone()
    }
}

/// Kills a script with its children, whose late request would take the address from a successor.
struct ProcessGroup(Option<u32>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            let _has_ended = killpg(Pid::from_raw(leader.cast_signed()), Signal::SIGKILL);
        }
    }
}

async fn run(path: &Path, address: IpAddr, epoch: u64) -> anyhow::Result<()> {
    let child = Command::new(path)
        .args([address.to_string(), epoch.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn();
    let child = child.with_context(|| format!("cannot run {}", path.display()))?;
    let mut group = ProcessGroup(child.id());
    let ended = timeout(TIMEOUT, child.wait_with_output()).await.ok();
    let output = ended.with_context(|| format!("timeout after {TIMEOUT:?}"))??;
    group.0.take();
    let said = String::from_utf8_lossy(&output.stderr);
    let last = said.trim().lines().last().unwrap_or("no message");
    ensure!(output.status.success(), "{last} ({})", output.status);
    Ok(())
}
