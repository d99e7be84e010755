//! `swarm join` on a member that reaches none of its managers, because they have moved or were
//! replaced by a restore. It only learns another address, and keeps identity, tasks and volumes.
//!
//! On a manager of a swarm that is split, the same command gives up this side for the named one.

use std::sync::Arc;

use swarm_agent_engine_api::{HostError, HostJoin};
use swarm_api::HttpError;
use swarm_model::{
    ca::JoinToken,
    error::Reason,
    types::{Availability, Role},
};
use swarm_proto::{
    client::CaClient,
    tls::{self, Identity, new_csr},
};
use tokio::time::timeout;
use tracing::info;

use crate::{
    cluster::membership::{
        Member, READY_DEADLINE, failed, failed_text, join::remote_manager, phase::Phase,
        until_ready,
    },
    cluster::node::Node,
    state::{KnownManager, NodeState},
};

const WHAT: &str = "rejoining the swarm";

impl Member {
    /// Adds a manager of this node's own swarm to the known ones, and waits for a session.
    pub(crate) async fn rejoin(&self, request: &HostJoin) -> Result<(), HostError> {
        let mut phase = self.phase.lock().await;
        let Phase::Active(node) = &mut *phase else {
            return Err(HostError::AlreadyMember);
        };
        let seen = node.sessions.borrow().clone();
        let certificates = node.certificates.borrow().clone();
        let certificates = certificates
            .filter(|own| names_root(&request.token, &own.identity().ca_pem()))
            .ok_or(HostError::AlreadyMember)?;
        let other_side = self.other_side(node, &request.remotes).await;
        if seen.open && other_side.is_none() {
            return Err(HostError::AlreadyMember);
        }
        if let Some(flag) = changed_flag(request, &node.state) {
            let text = format!(
                "{flag} cannot be changed: this node is a member of the swarm already, and only \
                 rejoins it"
            );
            return Err(HttpError::invalid(text).into());
        }
        let remotes = other_side.map_or(&request.remotes[..], std::slice::from_ref);
        let mut known = find_manager(remotes, certificates.identity()).await?;
        let addr = known[0].addr;
        info!(manager = %addr, "rejoining the swarm");
        if other_side.is_some() {
            let ended = node.give_up_cluster(self.parts()).await;
            ended.map_err(|error| failed("setting the manager's state aside", &error))?;
        } else {
            let earlier = node.managers.borrow().clone();
            known.extend(earlier.into_iter().filter(|manager| manager.addr != addr));
        }
        let saved = self.parts().state.save_managers(&known);
        saved.map_err(|error| failed("saving the manager's address", &error))?;
        node.redirect(known);
        let sessions = node.sessions.clone();
        drop(phase);
        let opened = timeout(READY_DEADLINE, until_ready(sessions.clone(), seen.opened)).await;
        opened.unwrap_or_else(|_| {
            let trouble = sessions.borrow().last_error.clone();
            let reason = format!("no session yet ({trouble}); the node keeps trying");
            Err(failed_text(WHAT, &reason))
        })
    }

    /// The first of `remotes` that has another leader than this node's manager.
    async fn other_side<'r>(&self, node: &Node, remotes: &'r [String]) -> Option<&'r String> {
        for remote in remotes.iter().filter(|_| node.role == Role::Manager) {
            if self.local().check_split(remote).await.is_ok() {
                return Some(remote);
            }
        }
        None
    }
}

/// The first of `remotes` that is a manager and has this node as a member. That is asked before a
/// session is opened, because a manager whose session is refused as a non-member deletes its state.
async fn find_manager(
    remotes: &[String],
    identity: &Arc<Identity>,
) -> Result<Vec<KnownManager>, HostError> {
    let csr = new_csr().map_err(|error| failed("generating a key", &error))?;
    let mut reasons = Vec::new();
    for remote in remotes {
        // Only members get a certificate renewed, and asking changes nothing.
        match CaClient::renew_at(remote, identity, &csr).await {
            Ok(_unused) => return remote_manager(remote).await,
            Err(error) if error.reason == Some(Reason::NotMember) => reasons.push(format!(
                "{remote} does not know this node: it was removed, or joined after the backup was \
                 made. Run `swarm-manager swarm leave`, which keeps volumes, and join again"
            )),
            Err(error) => reasons.push(format!("{remote}: {error}")),
        }
    }
    Err(failed_text(WHAT, &reasons.join("; ")))
}

/// Whether a join token is for one of the roots in `bundle`, which has two during a rotation.
fn names_root(token: &str, bundle: &str) -> bool {
    token.parse::<JoinToken>().is_ok_and(|token| {
        let mut roots = bundle.split_inclusive("-----END CERTIFICATE-----\n");
        let is_named = |pem: &str| tls::digest(pem) == token.digest;
        is_named(bundle) || roots.any(is_named)
    })
}

/// A flag of the request that asks for something else than the node has.
fn changed_flag(request: &HostJoin, state: &NodeState) -> Option<&'static str> {
    // Clients send the default if the operator names no address.
    let default_listen = swarm_api::swarm::address::listen_address("", &[]);
    let listen = Some(request.listen).filter(|addr| default_listen != Ok(*addr));
    if listen.is_some_and(|addr| addr != state.listen_addr) {
        Some("--listen-addr")
    } else if (request.advertise).is_some_and(|addr| addr.ip() != state.advertise_addr.ip()) {
        Some("--advertise-addr")
    } else if (request.data_path).is_some_and(|addr| addr != state.data_path_addr) {
        Some("--data-path-addr")
    } else {
        (request.availability != Availability::Active).then_some("--availability")
    }
}
