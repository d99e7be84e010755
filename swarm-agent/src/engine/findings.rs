//! Gets the list of problems from the leader. Without one, finds out which managers reply.

use std::{net::SocketAddr, time::Duration};

use futures::future::{MaybeDone, join_all, maybe_done};
use swarm_agent_core::findings::{duplicate, unauthenticated, unavailable, without_leader};
use swarm_api::system::facts::{Membership, MembershipState};
use swarm_model::{
    error::{Code, ControlError},
    id::NodeId,
    requests::{Findings, ManagerFinding, Problem, ProblemKind},
    types::ConditionKind,
};
use swarm_proto::client::{AgentsClient, CaClient, Phase};
use tokio::time::{sleep, timeout};

use crate::{cluster::membership::Member, worker::LeaderLink};

/// A manager waits 5 s for a leader. Prometheus waits 10 s for the metric of the problems.
const LEADER_TIMEOUT: Duration = Duration::from_secs(6);
/// How long the leader has before the managers are asked too, and how long those have.
const HEAD_START: Duration = Duration::from_secs(1);
const MANAGER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a manager has to name its time, after all those.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn of_swarm(member: &Member) -> Result<Findings, ControlError> {
    let membership = member.membership();
    let own = if membership.manager {
        member.local().status().await.ok().map(|it| it.phase)
    } else {
        None
    };
    let is_locked = own == Some(Phase::Locked);
    let is_active = membership.state == MembershipState::Active && !is_locked;
    let Some(link) = member.phase.leader().filter(|_| is_active) else {
        let hostname = &member.parts().facts.engine.hostname;
        let mut found = unavailable(hostname, is_locked, &membership.error);
        if member.parts().state.duplicate().is_some() {
            found.problems = vec![duplicate(hostname, &membership.error)];
        } else if membership.certificate_expired {
            return Ok(with_clocks(member, found).await);
        }
        return Ok(found);
    };
    let is_serving = own == Some(Phase::Running);
    let client = if is_serving {
        AgentsClient::new(member.parts().options.manager_channel())
    } else {
        link.connect()?
    };
    let mut managers = Box::pin(maybe_done(async {
        sleep(HEAD_START).await;
        ask_managers(member, &membership, &link).await
    }));
    let asking = async {
        managers.as_mut().await;
        std::future::pending().await
    };
    let error = tokio::select! {
        found = ask_leader(client, LEADER_TIMEOUT) => match found {
            Ok(found) => return Ok(found),
            Err(error) => error,
        },
        never = asking => never,
    };
    // An alert that ends the connection after the handshake has no particular code.
    if !membership.certificate_expired
        && ![Code::Unavailable, Code::DeadlineExceeded].contains(&error.code)
    {
        return Err(error);
    }
    managers.as_mut().await;
    let managers = MaybeDone::take_output(managers.as_mut()).unwrap_or_default();
    // The manager that was asked may be the only one that is down, or cut off.
    let replies = managers.iter().filter(|(_, it)| it.is_reachable);
    let has_majority = replies.clone().count() > managers.len() / 2;
    if has_majority {
        let clients = replies.filter_map(|(addr, _)| link.connect_to(*addr).ok());
        let found = join_all(clients.map(|it| ask_leader(it, MANAGER_TIMEOUT))).await;
        if let Some(found) = found.into_iter().flatten().next() {
            return Ok(found);
        }
    }
    let found = without_leader(managers.into_iter().map(|it| it.1).collect());
    let mut found = with_clocks(member, found).await;
    found.problems.extend(address_conflict(member));
    Ok(found)
}

/// A node whose address another machine has taken cannot report that to the leader.
fn address_conflict(member: &Member) -> Option<Problem> {
    let (parts, kind) = (member.parts(), ConditionKind::AddressConflict);
    let warnings = parts.network.plane().warnings().borrow().clone();
    let conflict = warnings.into_iter().find(|warning| warning.kind == kind)?;
    let subject = ["node", "", &parts.facts.engine.hostname];
    let problem = Problem::new(ProblemKind::NodeWarning, subject, "its address is taken");
    Some(
        problem
            .because(conflict.text)
            .then("ip neigh   # on another host of its subnet"),
    )
}

/// Names a clock or this node's certificate instead, if that is why managers do not reply.
async fn with_clocks(member: &Member, mut found: Findings) -> Findings {
    let parts = member.parts();
    let (Ok(Some(state)), Ok(own)) = (parts.state.node(), parts.key.peer()) else {
        return found;
    };
    let mut silent: Vec<_> = state
        .managers
        .iter()
        .map(|it| it.addr.to_string())
        .collect();
    silent.retain(|addr| {
        !found
            .managers
            .iter()
            .any(|it| it.is_reachable && it.addr == *addr)
    });
    let asked = silent.into_iter().map(|addr| async move {
        let time = timeout(CLOCK_TIMEOUT, CaClient::clock_at(&addr))
            .await
            .ok()??;
        Some((addr, time))
    });
    let clocks: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    let (hostname, certificate) = (&parts.facts.engine.hostname, (own.role, own.validity()));
    if let Some(problem) = unauthenticated(hostname, certificate, &clocks, swarm_proto::now()) {
        found.problems = vec![problem];
    }
    found
}

async fn ask_leader(client: AgentsClient, limit: Duration) -> Result<Findings, ControlError> {
    let late = |_| ControlError::new(Code::DeadlineExceeded, "the leader does not reply");
    timeout(limit, client.findings()).await.map_err(late)?
}

async fn ask_managers(
    member: &Member,
    membership: &Membership,
    link: &LeaderLink,
) -> Vec<(SocketAddr, ManagerFinding)> {
    let parts = member.parts();
    let assignments = parts.network.assignments().borrow().clone();
    let name = |node: &NodeId| match assignments.peer(node) {
        Some(peer) => peer.hostname.clone(),
        None if *node == membership.node_id => parts.facts.engine.hostname.clone(),
        None => node.to_string(),
    };
    let asked = membership.managers.iter().map(|(node, addr)| {
        let name = name(node);
        async move {
            let replies = timeout(MANAGER_TIMEOUT, link.reaches(*addr)).await;
            let manager = ManagerFinding {
                name,
                addr: addr.to_string(),
                is_leader: false,
                is_reachable: replies.unwrap_or_default(),
            };
            (*addr, manager)
        }
    });
    join_all(asked).await
}
