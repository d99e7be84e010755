//! Which requests this node may serve, depending on its membership: Docker's errors on nodes that
//! are not managers, and its warnings before a manager leaves.

use swarm_api::{
    HttpError,
    system::facts::{Membership, MembershipState},
};
use swarm_model::types::{Node, Reachability};

use crate::{HostError, http::error::ApiError};

const NOT_STARTED: &str = "The node has not started, and leaving erases what may be the only copy of the swarm's state. `swarm-manager status` says why, and `swarm-manager recover --backup FILE` saves the state. Use `--force` to ignore this message.";

/// Why this node cannot serve requests about the cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotManager {
    /// It is in no swarm.
    #[error(
        "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again."
    )]
    NoSwarm,
    /// It is a worker.
    #[error(
        "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager."
    )]
    Worker,
    /// Its manager does not respond. The reason is empty if none is known.
    #[error(
        "This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster.{}{reason}",
        if reason.is_empty() { "" } else { " Reason: " }
    )]
    NotReady {
        /// What `info` shows as the swarm's error.
        reason: String,
    },
    /// Its manager has not been unlocked.
    #[error(
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to unlock it."
    )]
    Locked,
    /// The node is a worker whose certificate has expired.
    #[error("Swarm certificates have expired. To replace them, leave the swarm and join again.")]
    Expired,
}

impl From<NotManager> for HttpError {
    fn from(error: NotManager) -> Self {
        Self::new(503, error.to_string())
    }
}

/// Fails if this node cannot serve requests about the cluster.
pub fn check_manager(membership: &Membership) -> Result<(), NotManager> {
    match membership.state {
        // The advice to leave is for workers. A manager serves its own host without a certificate.
        _ if membership.certificate_expired && !membership.holds_swarm_state() => {
            Err(NotManager::Expired)
        }
        MembershipState::Inactive => Err(NotManager::NoSwarm),
        MembershipState::Locked => Err(NotManager::Locked),
        MembershipState::Pending | MembershipState::Active | MembershipState::Error => {
            match (membership.control_available, membership.holds_swarm_state()) {
                (true, _) => Ok(()),
                (false, true) => Err(NotManager::NotReady {
                    reason: membership.error.clone(),
                }),
                (false, false) if membership.state == MembershipState::Active => {
                    Err(NotManager::Worker)
                }
                (false, false) => Err(NotManager::NoSwarm),
            }
        }
    }
}

/// Fails unless this node may make or join a cluster.
pub fn check_not_member(membership: &Membership) -> Result<(), HostError> {
    match membership.state {
        MembershipState::Inactive => Ok(()),
        MembershipState::Pending
        | MembershipState::Active
        | MembershipState::Locked
        | MembershipState::Error => Err(HostError::AlreadyMember),
    }
}

/// Fails unless this node may make a cluster. With `--force-new-cluster` it makes one from its own
/// Raft state; it must then be a manager, or a node that could not be started.
pub(crate) fn check_init(membership: &Membership, force_new_cluster: bool) -> Result<(), ApiError> {
    match membership.state {
        MembershipState::Active if force_new_cluster && !membership.manager => {
            Err(NotManager::Worker.into())
        }
        MembershipState::Locked if force_new_cluster => Err(NotManager::Locked.into()),
        MembershipState::Active | MembershipState::Error if force_new_cluster => Ok(()),
        MembershipState::Inactive
        | MembershipState::Pending
        | MembershipState::Active
        | MembershipState::Locked
        | MembershipState::Error => Ok(check_not_member(membership)?),
    }
}

/// Fails if this node must not leave without `force`. `nodes` are the cluster's nodes, if the
/// manager responded.
pub fn check_leave(
    membership: &Membership,
    nodes: Option<&[Node]>,
    force: bool,
) -> Result<(), HttpError> {
    match membership.state {
        MembershipState::Inactive => return Err(HostError::NotMember.into()),
        MembershipState::Locked if !force => {
            return Err(HttpError::new(
                503,
                "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.",
            ));
        }
        MembershipState::Pending
        | MembershipState::Active
        | MembershipState::Locked
        | MembershipState::Error => {}
    }
    if force || !membership.holds_swarm_state() {
        return Ok(());
    }
    if !membership.manager {
        return Err(may_not_leave(NOT_STARTED));
    }
    let Some(nodes) = nodes else {
        return Err(quorum_warning(
            "Doing so may lose the consensus of your cluster. ",
        ));
    };
    let managers = nodes.iter().filter_map(|node| node.manager.as_ref());
    let (reachable, unreachable): (Vec<_>, Vec<_>) =
        managers.partition(|manager| manager.reachability == Reachability::Reachable);
    let (reachable, unreachable) = (reachable.len(), unreachable.len());
    if reachable <= 1 && unreachable == 0 {
        return Err(may_not_leave(
            "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message.",
        ));
    }
    // Docker's arithmetic: the quorum is lost if the managers that remain reachable are no
    // majority.
    let consequence = if reachable <= unreachable + 2 {
        format!(
            "Removing this node leaves {} managers out of {}. Without a Raft quorum your swarm will be inaccessible. ",
            reachable.saturating_sub(1),
            reachable + unreachable
        )
    } else {
        String::new()
    };
    Err(quorum_warning(&consequence))
}

fn quorum_warning(consequence: &str) -> HttpError {
    may_not_leave(&format!(
        "{consequence}The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message."
    ))
}

fn may_not_leave(reason: &str) -> HttpError {
    let text =
        "You are attempting to leave the swarm on a node that is participating as a manager.";
    HttpError::new(503, format!("{text} {reason}"))
}

#[cfg(test)]
mod tests {
    use swarm_model::types::{ManagerStatus, Meta, NodeSpec, NodeStatus};

    use super::*;

    fn at(state: MembershipState, manager: bool, control_available: bool) -> Membership {
        Membership {
            state,
            manager,
            control_available,
            ..Membership::default()
        }
    }

    fn manager(reachability: Reachability) -> Node {
        Node {
            id: "aaaaaaaaaaaaaaaaaaaaaaaaa".parse().unwrap(),
            meta: Meta::default(),
            spec: NodeSpec::default(),
            description: None,
            status: NodeStatus::default(),
            manager: Some(ManagerStatus {
                raft_id: 1,
                addr: "10.0.0.1:2377".parse().unwrap(),
                leader: false,
                reachability,
            }),
            attachment: None,
            containers: Vec::new(),
        }
    }

    #[test]
    fn who_may_serve_the_cluster() {
        use MembershipState::{Active, Error, Inactive, Locked, Pending};
        let not_ready = || NotManager::NotReady {
            reason: String::new(),
        };
        for (membership, expected) in [
            (at(Inactive, false, false), Err(NotManager::NoSwarm)),
            (at(Pending, false, false), Err(NotManager::NoSwarm)),
            (at(Active, false, false), Err(NotManager::Worker)),
            (at(Active, true, false), Err(not_ready())),
            (at(Active, true, true), Ok(())),
            (at(Locked, true, false), Err(NotManager::Locked)),
            (at(Error, true, false), Err(not_ready())),
        ] {
            assert_eq!(check_manager(&membership), expected, "{membership:?}");
        }
        for (manager, expected) in [(false, Err(NotManager::Expired)), (true, Ok(()))] {
            let expired = Membership {
                certificate_expired: true,
                ..at(Active, manager, manager)
            };
            assert_eq!(check_manager(&expired), expected);
        }
    }

    #[test]
    fn who_may_leave() {
        use MembershipState::{Active, Inactive, Locked};
        let one = [manager(Reachability::Reachable)];
        let two = [
            manager(Reachability::Reachable),
            manager(Reachability::Reachable),
        ];
        let leave = |membership: Membership, nodes: Option<&[Node]>, force| {
            check_leave(&membership, nodes, force).map_err(|refusal| refusal.to_string())
        };
        assert_eq!(leave(at(Active, false, false), None, false), Ok(()));
        assert_eq!(leave(at(Active, true, true), Some(&one), true), Ok(()));
        assert_eq!(leave(at(Locked, true, false), None, true), Ok(()));
        assert!(leave(at(Inactive, false, false), None, true).is_err());
        assert!(leave(at(Locked, true, false), None, false).is_err());
        let last = leave(at(Active, true, true), Some(&one), false).unwrap_err();
        assert!(last.ends_with("Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message."), "{last}");
        let of_two = leave(at(Active, true, true), Some(&two), false).unwrap_err();
        assert!(
            of_two.contains("Removing this node leaves 1 managers out of 2. Without a Raft quorum"),
            "{of_two}"
        );
        let unknown = leave(at(Active, true, false), None, false).unwrap_err();
        assert!(
            unknown.contains("Doing so may lose the consensus of your cluster."),
            "{unknown}"
        );
    }
}
