//! Authorization of a call: whether the caller's role allows it, and whether the caller's node
//! still belongs to the cluster.

use swarm_manager_core::ca::{Rejection, check_node_role};
use swarm_manager_replica::SharedStore;
use swarm_model::{
    ca::{Method, may_call},
    error::{ControlError, Reason},
    id::NodeId,
    store::Store,
    types::Role,
};

use super::routes::{Route, admit, denied};
use crate::daemon::api::caller::{Caller, Origin, Principal};

/// Refuses calls of nodes that this manager knows to be removed, and calls that such a node
/// forwards, without consulting the leader. A removed manager deletes its state after this refusal,
/// so it must not depend on what another manager claims. Calls that need no certificate are left to
/// the leader.
pub(super) fn check_removed(
    store: &SharedStore,
    caller: &Caller,
    route: Route,
) -> Result<(), ControlError> {
    if route.method.is_some_and(|method| may_call(None, method)) {
        return Ok(());
    }
    let own = match &caller.principal {
        Principal::Node { id, .. } => Some(id),
        Principal::Local | Principal::Anonymous => None,
    };
    if let Some(id) = own.filter(|id| store.knows_removed(id)) {
        return Err(disowned(id, Rejection::NoMember));
    }
    // The caller itself was not removed, so the refusal names the manager that forwarded the call.
    match caller.via.as_ref().filter(|via| store.knows_removed(via)) {
        Some(via) => Err(disowned(via, Rejection::Demoted)),
        None => Ok(()),
    }
}

fn disowned(id: &NodeId, why: Rejection) -> ControlError {
    let denied = denied(&format!("node {id} {why}"));
    match why {
        Rejection::NoMember => denied.because(Reason::NotMember),
        Rejection::Demoted => denied,
    }
}

/// Refuses nodes that were removed or demoted, although their certificates are still valid. A
/// demoted manager can still make the calls of a worker, but cannot forward calls of others.
pub(super) fn check_membership(
    store: &Store,
    caller: &Caller,
    route: Route,
) -> Result<(), ControlError> {
    let principal = match &caller.principal {
        Principal::Node { id, role } => Some((id, *role)),
        Principal::Local | Principal::Anonymous => None,
    };
    if let Some(via) = &caller.via
        && principal.is_none_or(|(id, _)| id != via)
        && check_node_role(store, via, Role::Manager).is_err()
    {
        return Err(disowned(via, Rejection::Demoted));
    }
    let Some((id, role)) = principal else {
        return Ok(());
    };
    let leaving = route.method == Some(Method::Raft); // a demoted manager must be able to leave Raft
    let as_worker = route
        .method
        .is_some_and(|m| may_call(Some(Role::Worker), m));
    match check_node_role(store, id, role) {
        Ok(()) => Ok(()),
        Err(Rejection::Demoted) if leaving || as_worker => Ok(()),
        Err(why) => Err(disowned(id, why)),
    }
}

/// The caller, if its role allows the call. Identities in headers count only for calls to the
/// leader, because managers forward no others.
pub(super) fn caller(
    route: Route,
    extensions: &http::Extensions,
    headers: &http::HeaderMap,
) -> Result<Caller, ControlError> {
    let Some(origin) = extensions.get::<Origin>() else {
        return Err(denied("the connection has no origin"));
    };
    let caller = if route.leader {
        Caller::of(origin, headers)
    } else {
        Caller::direct(origin)
    };
    admit(&caller, route)?;
    Ok(caller)
}
