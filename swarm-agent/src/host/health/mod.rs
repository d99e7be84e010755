//! The checks of this host's runtime and file systems, whose findings make a node sick.

mod consumers;
mod disks;

use std::{path::PathBuf, sync::Arc, time::Duration};

use swarm_agent_core::findings::ProbeRecord;
use swarm_agent_executor::Executor;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::findings::Findings;

/// The time between two probes, and the deadline of each.
const PERIOD: Duration = Duration::from_secs(10);

/// The directories whose file systems are checked.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directories {
    pub(crate) state: PathBuf,
    /// The manager's Raft data, which may have a disk of its own. Workers lack it.
    pub(crate) manager: PathBuf,
    /// The executor's directory, with the volumes and the containers' logs.
    pub(crate) containers: PathBuf,
    pub(crate) run: PathBuf,
    /// Filled in once containerd has named them.
    pub(crate) of_containerd: Vec<PathBuf>,
}

/// Keeps the findings up to date, and never returns.
pub(crate) async fn run(findings: Findings, executor: Arc<dyn Executor>, directories: Directories) {
    tokio::join!(
        probe_containerd(&findings, &*executor, PERIOD),
        repeat_failed_trial(&findings, &*executor),
        disks::watch(&findings, &executor, directories),
    );
}

async fn probe_containerd(findings: &Findings, executor: &dyn Executor, period: Duration) {
    let mut record = ProbeRecord::default();
    loop {
        let next = sleep(period);
        let error = match timeout(period, executor.runtime()).await {
            Ok(reply) => reply.err().map(|it| it.to_string()),
            Err(_) => Some(format!("containerd does not reply within {period:?}")),
        };
        let error = record.confirm(error);
        findings.update(|found| replace("containerd", &mut found.containerd_error, error));
        next.await;
    }
}

/// A sick node gets no task that could show its recovery.
async fn repeat_failed_trial(findings: &Findings, executor: &dyn Executor) {
    let mut found = findings.subscribe();
    while found
        .wait_for(|it| !it.start_error.is_empty())
        .await
        .is_ok()
    {
        sleep(PERIOD).await;
        is_runtime_broken(findings, executor).await;
    }
}

/// Makes a trial start, and records its outcome.
pub(crate) async fn is_runtime_broken(findings: &Findings, executor: &dyn Executor) -> bool {
    let Ok(refusal) = executor.trial_start().await else {
        return false;
    };
    let is_broken = refusal.is_some();
    note_start(findings, refusal);
    is_broken
}

/// Records that a container has started, or the refusal of a trial start.
pub(crate) fn note_start(findings: &Findings, refusal: Option<String>) {
    findings.update(|found| replace("the OCI runtime", &mut found.start_error, refusal));
}

/// Keeps the first error of an outage. Later ones may differ in an identifier, and each change is a
/// write to the Raft log.
fn replace(part: &str, known: &mut String, error: Option<String>) {
    match error {
        Some(error) if known.is_empty() => {
            warn!(error, "{part} fails its check; new tasks avoid this node");
            *known = error;
        }
        None if !known.is_empty() => {
            info!("{part} works again");
            known.clear();
        }
        Some(_) | None => {}
    }
}

#[cfg(test)]
mod tests {
    use swarm_fake_executor::{Availability, FailingExecutor, FakeExecutor};

    use super::*;

    #[tokio::test]
    async fn a_dead_or_hung_containerd_is_a_finding_until_it_replies() {
        let executor = FailingExecutor::in_front_of(Arc::new(FakeExecutor::default()));
        let findings = Findings::default();
        let faults = async {
            let mut found = findings.subscribe();
            for (fault, text) in [
                (Availability::Down, "cannot connect"),
                (Availability::Frozen, "does not reply"),
            ] {
                executor.set_availability(fault);
                found
                    .wait_for(|it| it.containerd_error.contains(text))
                    .await
                    .unwrap();
                executor.set_availability(Availability::Up);
                found.wait_for(|it| !it.show_sickness()).await.unwrap();
            }
        };
        tokio::select! {
            () = probe_containerd(&findings, &executor, Duration::from_millis(5)) => unreachable!(),
            ended = timeout(PERIOD, faults) => ended.unwrap(),
        }
    }
}
