//! `swarm join`: asks the given managers until one accepts or refuses this host. After
//! [`READY_DEADLINE`] the command returns and the attempts go on in the background, until they
//! succeed, a manager refuses, or `swarm leave` ends them.

use std::{future::ready, net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use swarm_agent_engine_api::{HostError, HostJoin};
use swarm_agent_session::SessionStatus;
use swarm_api::HttpError;
use swarm_model::{
    ca::JoinToken,
    error::{Code, ControlError, Reason},
    id::NodeId,
    types::Role,
};
use swarm_proto::{client::CaClient, tls::new_csr};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::{
    cluster::{
        membership::{Member, READY_DEADLINE, failed, failed_text, phase::Phase, until_ready},
        node::Node,
    },
    host::{interfaces, route::source_towards},
    state::{KnownManager, NodeState},
};

/// Pause between attempts to reach the managers.
const JOIN_RETRY: Duration = Duration::from_millis(500);
/// How often all managers are asked for a certificate. If they refuse the connection at once, this
/// takes 10 s, as with Docker. If nothing responds, it takes longer than the command waits, and the
/// node goes on in the background.
const MAX_ATTEMPTS: usize = 20;

/// Docker's text for a join that goes on in the background.
const JOIN_TIMEOUT: &str = "Timeout was reached before node joined. The attempt to join the swarm will continue in the background. Use the \"docker info\" command to see the current swarm status of your node.";

/// The certificate that a manager issued for the join token, as far as the join needs it.
#[derive(Clone, Debug)]
struct Issued {
    node_id: NodeId,
    role: Role,
    data_path_port: u16,
}

/// A join that is in progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attempt {
    /// Asks the attempt to end. It checks this between its steps; a step that has begun is finished
    /// or undone first.
    cancel: CancellationToken,
    /// Cancelled when the attempt has ended and the phase no longer refers to it.
    ended: CancellationToken,
    last_error: Arc<Mutex<String>>,
}

impl Attempt {
    /// The last error, empty if there was none.
    pub(crate) fn last_error(&self) -> String {
        let last_error = self.last_error.lock();
        last_error.clone()
    }

    fn record(&self, error: &HostError) {
        let mut last_error = self.last_error.lock();
        *last_error = error.to_string();
    }

    /// Ends the attempt and waits until it has removed what it made. The caller must not hold the
    /// phase, which the attempt needs for that.
    pub(crate) async fn end(self) {
        self.cancel.cancel();
        self.ended.cancelled().await;
    }

    /// Does work that may be dropped half-way, unless the attempt is to end.
    async fn unless_cancelled<T>(&self, work: impl Future<Output = T>) -> Result<T, HostError> {
        let done = self.cancel.run_until_cancelled(work).await;
        done.ok_or(HostError::NotMember)
    }
}

impl Member {
    /// Joins a swarm. Returns when the swarm lists this node as ready, or after [`READY_DEADLINE`].
    pub(crate) async fn join(self: &Arc<Self>, request: HostJoin) -> Result<(), HostError> {
        let mut phase = self.phase.lock().await;
        if !matches!(*phase, Phase::Inactive) {
            return Err(HostError::AlreadyMember);
        }
        self.keep_manager_state().await?;
        self.clear().await; // an agent that was killed during an init or a join may have left something
        let attempt = Attempt::default();
        let (member, in_progress) = (Arc::clone(self), attempt.clone());
        let joining = tokio::spawn(async move {
            let _ended = in_progress.ended.clone().drop_guard();
            member.keep_joining(request, &in_progress).await
        });
        *phase = Phase::Pending(attempt);
        drop(phase);
        let ready = async {
            let joined = joining.await;
            let joined = joined.map_err(|error| failed("joining the swarm", &error))?;
            until_ready(joined?, 0).await
        };
        match timeout(READY_DEADLINE, ready).await {
            Ok(joined) => joined,
            Err(_) => Err(self.late_join().await),
        }
    }

    /// Ends the join of a worker whose address another node has. By now the earlier node of a
    /// reinstalled host would be down. A manager stays, because Raft counts it already.
    async fn late_join(&self) -> HostError {
        let refusal = match &*self.phase.lock().await {
            Phase::Active(node) => node
                .sessions
                .borrow()
                .taken_address
                .clone()
                .zip(Some(node.role)),
            Phase::Inactive | Phase::Pending(_) | Phase::Error { .. } => None,
        };
        let Some((refusal, role)) = refusal else {
            return HttpError::new(503, JOIN_TIMEOUT).into();
        };

        if role == Role::Worker
            && let Err(error) = self.leave().await
        {
            warn!(%error, "cannot undo a refused join");
        }
        refusal.into()
    }

    /// Joins and changes the phase accordingly. Returns the new node's sessions, the first of which
    /// may not have opened yet.
    async fn keep_joining(
        &self,
        request: HostJoin,
        attempt: &Attempt,
    ) -> Result<watch::Receiver<SessionStatus>, HostError> {
        let joined = self.try_managers(&request, attempt).await;
        let mut phase = self.phase.lock().await;
        match joined {
            Ok(node) => {
                let sessions = node.sessions.clone();
                *phase = Phase::Active(Box::new(node));
                Ok(sessions)
            }
            Err(error) => {
                self.clear().await;
                *phase = Phase::Inactive;
                Err(error)
            }
        }
    }

    /// Asks the managers in turn until one accepts or refuses. Gives up after [`MAX_ATTEMPTS`],
    /// unless the swarm knows the node already.
    async fn try_managers(&self, request: &HostJoin, attempt: &Attempt) -> Result<Node, HostError> {
        let mut issued = None;
        let mut attempts = MAX_ATTEMPTS * request.remotes.len();
        loop {
            for remote in &request.remotes {
                let joined = self.try_joining(remote, request, &mut issued, attempt);
                let error = match joined.await {
                    Err(error) if unreachable(&error) => error,
                    result => return result,
                };
                if own_address(remote, request) {
                    let reason = format!(
                        "{remote} is this host itself, where no manager runs; name another manager's address"
                    );
                    return Err(failed_text("joining the swarm", &reason));
                }
                attempt.record(&error);
                attempts = attempts.saturating_sub(1);
                if attempts == 0 && issued.is_none() {
                    return Err(error);
                }
                warn!(%remote, %error, "cannot reach the manager; retrying");
            }
            attempt.unless_cancelled(sleep(JOIN_RETRY)).await?;
        }
    }

    async fn try_joining(
        &self,
        remote: &str,
        request: &HostJoin,
        issued: &mut Option<Issued>,
        attempt: &Attempt,
    ) -> Result<Node, HostError> {
        let certificate = if let Some(certificate) = issued.take() {
            certificate
        } else {
            self.is_behind_nat(remote, request).await?;
            let asked = self.get_certificate(remote, request);
            attempt.unless_cancelled(asked).await??
        };
        let certificate = issued.insert(certificate);
        attempt.unless_cancelled(ready(())).await?;
        self.join_at(remote, request, certificate).await
    }

    /// Whether others will reach this host through a NAT. Fails if it cannot be a node with the
    /// requested addresses, which is found out before a manager lists it as one.
    async fn is_behind_nat(&self, remote: &str, request: &HostJoin) -> Result<bool, HostError> {
        let Some(advertise) = advertised(remote, request) else {
            return Ok(false); // there is no route to the manager yet
        };
        let address = request.data_path.unwrap_or_else(|| advertise.ip());
        let checked = interfaces::check(&self.parts().netlink, address, request.listen).await;
        checked.map_err(|error| failed("joining the swarm", &error))
    }

    /// Gets a certificate for the join token. Each certificate adds a node to the cluster's list,
    /// so later attempts use this one.
    async fn get_certificate(&self, remote: &str, request: &HostJoin) -> Result<Issued, HostError> {
        let csr = new_csr().map_err(|error| failed("generating a key", &error))?;
        let issued = CaClient::join(remote, &request.token, &csr, request.availability)
            .await
            .map_err(|error| refused_token(error, &request.token))?;
        let (node_id, role) = (issued.node_id.clone(), issued.role);
        let data_path_port = issued.data_path_port;
        self.save_credentials(&issued.into_credentials(csr.key_pem), role)?;
        Ok(Issued {
            node_id,
            role,
            data_path_port,
        })
    }

    /// Joins through one manager with the certificate that was issued.
    async fn join_at(
        &self,
        remote: &str,
        request: &HostJoin,
        issued: &Issued,
    ) -> Result<Node, HostError> {
        interfaces::check_port(issued.data_path_port)
            .map_err(|error| failed("joining the swarm", &error))?;
        let advertise = advertised(remote, request)
            .ok_or_else(|| failed_text("choosing an address to advertise", remote))?;
        let mut state = NodeState {
            node_id: issued.node_id.clone(),
            listen_addr: request.listen,
            advertise_addr: advertise,
            data_path_addr: request.data_path.unwrap_or_else(|| advertise.ip()),
            behind_nat: self.is_behind_nat(remote, request).await?,
            data_path_port: issued.data_path_port,
            managers: remote_manager(remote).await?,
        };
        let manager = match issued.role {
            Role::Worker => None,
            Role::Manager => {
                // If the agent is killed now, the next one finishes the join as it finishes a
                // promotion. Without this file it would take this host for one outside the swarm,
                // and end a manager whose vote the others may need.
                let saved = self.parts().state.save_node(&state);
                saved.map_err(|error| failed("saving the node's state", &error))?;
                let joined = self.join_managers(remote, request.listen, advertise);
                let supervisor = joined.await?;
                state.managers = vec![KnownManager {
                    node_id: issued.node_id.clone(),
                    addr: advertise,
                }];
                Some(supervisor)
            }
        };
        self.activate(state, manager).await
    }
}

/// The address at which others will reach a manager on this host: the requested one, or the one
/// from which this host reaches the remote one.
fn advertised(remote: &str, request: &HostJoin) -> Option<SocketAddr> {
    let towards = || {
        let ip = source_towards(remote)?;
        Some(SocketAddr::new(ip, request.listen.port()))
    };
    request.advertise.or_else(towards)
}

/// Whether `remote` is the address at which a manager on this host would listen.
fn own_address(remote: &str, request: &HostJoin) -> bool {
    let Ok(remote_addr) = remote.parse::<SocketAddr>() else {
        return false;
    };
    // For a packet to one of the host's own addresses the kernel chooses that address as the
    // source.
    remote_addr.port() == request.listen.port() && source_towards(remote) == Some(remote_addr.ip())
}

/// The manager that was asked, known by its address alone: the first session brings its node's
/// identifier.
pub(crate) async fn remote_manager(remote: &str) -> Result<Vec<KnownManager>, HostError> {
    let unknown = |reason: String| {
        let text = format!("looking up {remote}: {reason}");
        HostError::Cluster(ControlError::new(Code::Unavailable, text))
    };
    let found = tokio::net::lookup_host(remote).await;
    let mut found = found.map_err(|error| unknown(error.to_string()))?;
    let addr = found
        .next()
        .ok_or_else(|| unknown("it has no address".to_owned()))?;
    Ok(vec![KnownManager {
        node_id: NodeId::default(),
        addr,
    }])
}

/// Whether another attempt may succeed.
fn unreachable(error: &HostError) -> bool {
    matches!(
        error,
        HostError::Cluster(ControlError {
            code: Code::Unavailable | Code::DeadlineExceeded,
            ..
        })
    )
}

/// Docker reports a malformed token and one of another cluster without the prefix of the cluster's
/// errors.
fn refused_token(error: ControlError, token: &str) -> HostError {
    if error.reason == Some(Reason::OtherAuthority) || token.parse::<JoinToken>().is_err() {
        HttpError::new(500, error.message).into()
    } else {
        error.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unusable_token_is_reported_in_dockers_words() {
        let token = format!("SWMTKN-1-{}-{}", "0".repeat(50), "0".repeat(25));
        let error = ControlError::new(Code::Unauthenticated, "why");
        let foreign = error.clone().because(Reason::OtherAuthority);
        let plain = HostError::from(HttpError::new(500, "why"));
        assert_eq!(refused_token(foreign, &token), plain);
        assert_eq!(refused_token(error.clone(), "SWMTKN-1-"), plain);
        assert_eq!(
            refused_token(error.clone(), &token),
            HostError::Cluster(error)
        );
    }

    #[tokio::test]
    async fn a_name_that_is_not_found_now_is_looked_up_again() {
        let found = remote_manager("10.0.0.1:2377").await.unwrap();
        assert_eq!(found[0].addr.to_string(), "10.0.0.1:2377");
        let error = remote_manager("manager.invalid:2377").await.unwrap_err();
        assert!(unreachable(&error), "{error:?}");
    }
}
