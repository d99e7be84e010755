//! Promotion and demotion of this node. The operator asks any manager for it; the session notifies
//! this agent, which starts or ends the manager on this host. Each step first checks whether it is
//! done already, so a change that failed, or that an earlier agent did not finish, is simply tried
//! again.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use swarm_agent_engine_api::HostError;
use swarm_agent_session::DesiredRole;
use swarm_model::{
    autolock,
    backoff::Backoff,
    error::{Code, ControlError},
    types::Role,
};
use swarm_proto::client::{ManagerState, Phase as ManagerPhase};
use tokio::{sync::mpsc, time::timeout};
use tracing::{debug, error, info, warn};

use crate::cluster::{
    manager_process::Supervisor,
    membership::{Member, failed, failed_text, phase::Phase},
    node::Node,
};

/// Pauses before a change of role is tried again.
const ROLE_RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// How long the cluster may take to say whether it knows this manager. `swarm leave` has to wait
/// for that response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

impl Member {
    /// Starts or ends this host's manager when the node's role changes. Tries until it is done or
    /// the role changes again.
    pub(crate) async fn follow_roles(
        self: Arc<Self>,
        mut desired: mpsc::UnboundedReceiver<DesiredRole>,
    ) {
        let mut next = desired.recv().await;
        let mut pauses = ROLE_RETRY;
        while let Some(wanted) = next {
            next = match self.follow_role(wanted).await {
                Ok(()) => {
                    pauses.reset();
                    desired.recv().await
                }
                Err(error) => {
                    warn!(finding = "retry", %error, ?wanted, "cannot change the node's role; retrying");
                    let newer = timeout(pauses.pause(), desired.recv()).await;
                    newer.unwrap_or(Some(wanted))
                }
            };
        }
    }

    /// Brings the node into the wanted role.
    async fn follow_role(self: &Arc<Self>, wanted: DesiredRole) -> Result<(), HostError> {
        let mut phase = self.phase.lock().await;
        let Phase::Active(node) = &mut *phase else {
            return Ok(());
        };
        match (wanted, node.role) {
            (DesiredRole::Duplicate, _) => {
                let reason = node.sessions.borrow().duplicate.clone();
                if let Some(reason) = reason {
                    self.stand_down(&mut phase, reason).await;
                    swarm_loops::spawn("node-start", Arc::clone(self).keep_starting());
                }
                Ok(())
            }
            (DesiredRole::Role(Role::Manager), Role::Worker) => self.promote(node).await,
            (DesiredRole::Role(Role::Manager), Role::Manager) => self.stay_manager(node).await,
            (DesiredRole::Role(Role::Worker), Role::Manager) => {
                self.get_role(node, Role::Worker).await?;
                self.demote(node).await
            }
            (DesiredRole::Removed, Role::Manager) => {
                // Tasks and files stay until the operator says `swarm leave`.
                error!(
                    "this node was removed from the swarm: its manager is stopped; `swarm leave` ends the rest"
                );
                self.demote(node).await
            }
            (DesiredRole::Role(Role::Worker), Role::Worker) => self.stay_worker(node).await,
            (DesiredRole::Removed, Role::Worker) => {
                if let Some(supervisor) = self.take_joining() {
                    supervisor.stop().await;
                    self.demote(node).await?;
                }
                Ok(())
            }
        }
    }

    async fn promote(&self, node: &mut Node) -> Result<(), HostError> {
        self.get_role(node, Role::Manager).await?;
        let (listen, own) = (node.state.listen_addr, node.state.advertise_addr);
        let supervisor = self.join_managers(&remote(node)?, listen, own).await?;
        node.manage(self.parts(), Some(supervisor));
        node.role = Role::Manager;
        Ok(())
    }

    async fn demote(&self, node: &mut Node) -> Result<(), HostError> {
        let demoted = node.demote(self.parts()).await;
        demoted.map_err(|error| failed("removing the manager's state", &error))
    }

    /// Makes sure that the manager here is a member of Raft. It may not be: if the operator demoted
    /// the node and promoted it again before this host followed, Raft may have removed the manager;
    /// and an earlier agent may have ended after the node got its certificate and before the
    /// manager joined.
    async fn stay_manager(&self, node: &Node) -> Result<(), HostError> {
        let state = self.local().status().await?;
        if state.phase == ManagerPhase::Locked {
            return Err(ControlError::new(Code::Unavailable, autolock::LOCKED).into());
        }
        if self.is_recorded(&state).await {
            return Ok(());
        }
        let remotes = [remote(node)?];
        info!("not known as a member of Raft: this manager joins again");
        let (listen, own) = (node.state.listen_addr, node.state.advertise_addr);
        Ok(self.local().join(&remotes, listen, own).await?)
    }

    /// Ends what a promotion has left that was taken back before its end.
    async fn stay_worker(&self, node: &mut Node) -> Result<(), HostError> {
        if let Some(supervisor) = self.take_joining() {
            // It may have become a voter a moment ago, and its removal then needs its vote.
            if let Err(error) = self.local().leave(false).await {
                debug!(%error, "the manager that was joining has not left Raft by itself");
            }
            supervisor.stop().await;
            self.demote(node).await?;
        }
        self.get_role(node, Role::Worker).await
    }

    /// Gets a certificate that names the role, if the node has none yet.
    async fn get_role(&self, node: &Node, role: Role) -> Result<(), HostError> {
        let certificates = node.certificates.borrow().clone();
        let certificates =
            certificates.ok_or_else(|| failed_text("changing the role", autolock::LOCKED))?;
        if certificates.identity().this_node().role == role {
            return Ok(());
        }
        let renewed = certificates.renew(&remote(node)?).await;
        let issued =
            renewed.map_err(|error| failed("getting a certificate of the new role", &error))?;
        if issued == role {
            return Ok(());
        }
        Err(failed_text(
            "changing the role",
            "the certificate names the old one",
        ))
    }

    /// Starts a manager and has it join the others. While the outcome is open, the manager goes on
    /// running: it catches up meanwhile, and may be a voter already. The next call continues.
    pub(crate) async fn join_managers(
        &self,
        remote: &str,
        listen: SocketAddr,
        advertise: SocketAddr,
    ) -> Result<Supervisor, HostError> {
        let supervisor = match self.take_joining() {
            Some(supervisor) => supervisor,
            None => self.start_manager().await?,
        };
        let joined = async {
            self.await_manager().await?;
            Ok(self
                .local()
                .join(&[remote.to_owned()], listen, advertise)
                .await?)
        };
        let Err(error) = joined.await else {
            return Ok(supervisor);
        };
        let state = self.local().status().await;
        if state.is_ok_and(|state| state.phase == ManagerPhase::Idle) {
            supervisor.stop().await;
        } else {
            *self.joining.lock() = Some(supervisor);
        }
        Err(error)
    }

    /// The supervisor of a manager whose join has not ended.
    pub(super) fn take_joining(&self) -> Option<Supervisor> {
        self.joining.lock().take()
    }

    /// Whether the cluster is known to list this host's manager under the Raft number that it has.
    async fn is_recorded(&self, state: &ManagerState) -> bool {
        let (ManagerPhase::Running, Some(node)) = (state.phase, &state.node_id) else {
            return false;
        };
        let control = self.control();
        let asked = timeout(RESPONSE_TIMEOUT, control.node(node.as_str())).await;
        let recorded = asked.ok().and_then(|node| node.ok()?.manager);
        recorded.is_some_and(|manager| manager.raft_id == state.raft_id)
    }
}

/// The address of a manager on another host.
fn remote(node: &Node) -> Result<String, HostError> {
    let own = node.state.advertise_addr;
    let managers = node.managers.borrow();
    let other = managers.iter().find(|manager| manager.addr != own);
    let other = other.map(|manager| manager.addr.to_string());
    other.ok_or_else(|| failed_text("changing the role", "no other manager is known"))
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;
    use crate::{cluster::certificates::Certificates, testing};

    /// A node that is a manager, with a certificate that names the role `certified`.
    async fn manager(dir: &Path, certified: Role) -> Arc<Member> {
        let parts = testing::parts(dir);
        fs::create_dir_all(parts.options.certificates_dir()).unwrap();
        let credentials = testing::credentials(certified, testing::FUTURE);
        parts.key.save(&credentials, certified).unwrap();
        let (identity, _) = parts.key.identity().unwrap();
        let certificates = Certificates::of(&parts.options, &parts.key, identity).unwrap();
        let node = Node::bare(testing::node_state(), Role::Manager, Some(certificates));
        let member = Member::resume(parts).await;
        *member.phase.lock().await = Phase::Active(Box::new(node));
        member
    }

    async fn role(member: &Member) -> Role {
        let phase = member.phase.lock().await;
        let Phase::Active(node) = &*phase else {
            panic!("the node is not active");
        };
        node.role
    }

    #[tokio::test]
    async fn a_demotion_is_repeated_until_the_managers_state_is_removed() {
        for wanted in [DesiredRole::Role(Role::Worker), DesiredRole::Removed] {
            let dir = tempfile::tempdir().unwrap();
            let member = manager(dir.path(), Role::Worker).await;
            let state = member.parts().options.manager_state_dir();
            fs::write(&state, "not a directory, so it is not removed").unwrap();
            for _ in 0..2 {
                let refused = member.follow_role(wanted).await;
                assert!(refused.is_err(), "{wanted:?}");
                assert_eq!(role(&member).await, Role::Manager, "{wanted:?}");
            }
            fs::remove_file(&state).unwrap();
            fs::create_dir(&state).unwrap();
            member.follow_role(wanted).await.unwrap();
            assert_eq!(role(&member).await, Role::Worker, "{wanted:?}");
            assert!(!state.exists(), "{wanted:?}");
        }
    }

    #[tokio::test]
    async fn a_locked_manager_is_asked_again_whether_it_is_a_member() {
        let dir = tempfile::tempdir().unwrap();
        let member = manager(dir.path(), Role::Manager).await;
        let fake = testing::FakeManager::default().serve(&member.parts().options);
        fake.phase.send_replace(ManagerPhase::Locked);
        let wanted = DesiredRole::Role(Role::Manager);
        let said = member.follow_role(wanted).await.unwrap_err().to_string();
        assert!(said.contains("locked"), "{said}");
        // It is unlocked, but no member of Raft: it has to join again through another manager.
        fake.phase.send_replace(ManagerPhase::Idle);
        let said = member.follow_role(wanted).await.unwrap_err().to_string();
        assert!(said.contains("no other manager is known"), "{said}");
    }
}
