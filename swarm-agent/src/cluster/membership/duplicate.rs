//! A machine with the identity of a node that runs elsewhere stays out of the swarm, and keeps its
//! data. A file marks it: otherwise its older volumes would take over when the other one reboots.

use std::{fs, time::Duration};

use swarm_model::types::Role;
use swarm_proto::{
    client::{CaClient, DispatcherClient},
    tls,
};
use tokio::time::timeout;
use tracing::{debug, error};

use crate::{
    cluster::{
        context::Parts,
        manager_process::ManagerCommand,
        membership::{Member, phase::Phase},
        node::NodeError,
    },
    host::interfaces,
    state::NodeState,
    worker,
};

/// How long a manager may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if this machine is marked, or is a copy of a manager that runs. Such a copy must not start
/// Raft: it would vote under the original's number, or lead a second swarm.
pub(super) async fn check(parts: &Parts, state: &NodeState) -> Result<(), NodeError> {
    if let Some(reason) = parts.state.duplicate() {
        let file = parts.state.duplicate_file();
        return Err(NodeError::Duplicate { reason, file });
    }
    let addr = state.advertise_addr.ip();
    let is_manager = parts.key.peer().is_ok_and(|it| it.role == Role::Manager);
    // Behind a NAT, this host's own manager would reply.
    if is_manager
        && interfaces::is_foreign(&parts.netlink, addr).await?
        && ManagerCommand::new(&parts.options, &parts.state).is_ok_and(|it| !it.is_running())
        && ask_original(parts, state).await.is_some()
    {
        return Err(mark(
            parts,
            format!("this node's manager runs on the machine at {addr}"),
        ));
    }
    Ok(())
}

/// Calls this very node at its stored address. That needs no private key, which may be locked.
async fn ask_original(parts: &Parts, state: &NodeState) -> Option<String> {
    let roots = fs::read_to_string(parts.options.certificates_dir().join(tls::CA_FILE)).ok()?;
    let channel = tls::anonymous_to(
        state.advertise_addr.to_string(),
        state.node_id.as_str(),
        &roots,
    );
    let client = CaClient::new(channel.ok()?);
    timeout(REPLY_TIMEOUT, client.root_certificate())
        .await
        .ok()?
        .ok()
}

fn mark(parts: &Parts, reason: String) -> NodeError {
    if let Err(error) = parts.state.mark_duplicate(&reason) {
        error!(%error, "cannot mark this machine as a duplicate; it will ask the managers again");
    }
    let file = parts.state.duplicate_file();
    NodeError::Duplicate { reason, file }
}

/// Reports a marked machine to the leader, for its list of problems.
pub(super) async fn report(parts: &Parts, state: &NodeState) {
    let (Some(_), Ok((identity, _))) = (parts.state.duplicate(), parts.key.identity()) else {
        return;
    };
    let managers: Vec<_> = state.managers.iter().map(|it| it.addr).collect();
    let call = async {
        let (_, client) = DispatcherClient::connect(&managers, &identity).await?;
        client.report_duplicate().await
    };
    let outcome = timeout(REPLY_TIMEOUT, call).await;
    debug!(?outcome, "reporting this machine as a duplicate");
}

impl Member {
    /// Stops the tasks, the manager and the overlay of a node that the leader has refused.
    pub(super) async fn stand_down(&self, phase: &mut Phase, reason: String) {
        let parts = self.parts();
        if let Phase::Active(node) = std::mem::replace(phase, Phase::Inactive)
            && let Some(manager) = node.shut_down().await
        {
            manager.stop().await;
        }
        let mut problems = worker::stop_containers(parts.executor.as_ref()).await;
        problems.extend(parts.network.leave().await);
        for problem in problems {
            error!(problem, "cannot stop all of the node on this machine");
        }
        // The mark comes last, so that an agent that is killed meanwhile is refused again.
        *phase = Phase::failed(&mark(parts, reason));
    }
}
