//! A change of the set of managers beside another change, without any fault. Both are carried out.

use std::sync::Arc;

use futures::channel::oneshot;
use openraft::AsyncRuntime as _;
use swarm_model::{
    error::{Code, ControlError},
    feature_level::CURRENT,
    id::NodeId,
    store::{Object, Transaction},
    types::Role,
};

use crate::{
    cluster::{
        Cluster,
        manager::Process,
        requests::{Request, send_request},
    },
    env::{Env, spawn},
    runtime::SimRuntime,
    scenarios::chaos::{set_up, until},
};

const HOSTS: usize = 6;

/// Demotes a manager while another one requests an unreachable address. The refusal writes no
/// entry, so only the end of the refused change can trigger the postponed demotion.
pub fn a_demotion_during_a_join(seed: u64) -> Result<(), String> {
    let env = Env::new(seed, None, false);
    let cluster = Cluster::new(env, HOSTS);
    let outcome = SimRuntime::with_seed(seed).block_on(script(&cluster));
    cluster.break_cycles();
    outcome
}

async fn script(cluster: &Arc<Cluster>) -> Result<(), String> {
    set_up(cluster).await?;
    let leader = cluster.leader().ok_or("no leader")?;
    let mut others = cluster.managers().into_iter();
    let mut other = || {
        others
            .find(|host| *host != leader.host)
            .ok_or("too few managers")
    };
    let (moves, demoted) = (other()?, other()?);
    let refuse = move_in_vain(cluster, &leader, moves)?;
    let node = cluster.host(demoted).node_id.clone();
    let demotion = Request::SetRole {
        node: node.clone(),
        role: Role::Worker,
    };
    send_request(cluster, leader.host, demotion)
        .await
        .ok_or("not demoted")?;
    let is_member = || {
        let members = leader.raft.members().into_values();
        members
            .map(|member| member.node_id)
            .any(|id| id == node.as_str())
    };
    let waits = until(cluster, "the demotion's turn", || !is_member()).await;
    if waits.is_ok() {
        return Err("members were changed in the middle of another change".to_owned());
    }
    refuse.send(()).map_err(|()| "the move is over already")?;
    until(cluster, "the demoted manager's end", || !is_member()).await
}

/// A manager asks for another address; whether that can be reached is not known before what is
/// given back is used.
fn move_in_vain(
    cluster: &Cluster,
    leader: &Arc<Process>,
    host: usize,
) -> Result<oneshot::Sender<()>, String> {
    let node = cluster.host(host).node_id.clone();
    let voters = leader.raft.voters();
    let own = voters
        .into_iter()
        .find(|(_, member)| member.node_id == node.as_str());
    let (raft_id, _) = own.ok_or("no voter")?;
    let (refuse, refused) = oneshot::channel();
    let reachable = async move {
        let (Ok(()) | Err(oneshot::Canceled)) = refused.await;
        Err(ControlError::new(
            Code::Unavailable,
            "no response from that address",
        ))
    };
    let leader = Arc::clone(leader);
    spawn(async move {
        let nowhere = ([192, 0, 2, 1], 2377).into();
        let join = leader
            .raft
            .join(&node, nowhere, raft_id, CURRENT, reachable);
        let joined = join.await;
        leader
            .cluster
            .env
            .trace(format_args!("a move ends: {joined:?}"));
    });
    Ok(refuse)
}

/// A manager leaves while its node is written to, as when the leader changes the node's state.
pub fn a_leave_during_writes_to_its_node(seed: u64) -> Result<(), String> {
    let env = Env::new(seed, None, false);
    let cluster = Cluster::new(env, HOSTS);
    let outcome = SimRuntime::with_seed(seed).block_on(leave_during_writes(&cluster));
    cluster.break_cycles();
    outcome
}

async fn leave_during_writes(cluster: &Arc<Cluster>) -> Result<(), String> {
    set_up(cluster).await?;
    let leader = cluster.leader().ok_or("no leader")?;
    let mut managers = cluster.managers().into_iter();
    let leaving = managers.find(|host| *host != leader.host);
    let node = &cluster.host(leaving.ok_or("too few managers")?).node_id;

    let is_member = || {
        let mut members = leader.raft.members().into_values();
        members.any(|member| member.node_id == node.as_str())
    };
    let writes = async {
        while is_member() && rewrite_node(&leader, node).await.is_ok() {}
        // This write follows the removal in the log, and is uncommitted when the leave goes on.
        drop(rewrite_node(&leader, node).await);
    };

    let (left, ()) = futures::join!(leader.raft.leave(node), writes);
    left.map_err(|error| error.message)
}

/// Gives a node a new version.
async fn rewrite_node(leader: &Process, id: &NodeId) -> Result<(), String> {
    let node = leader.store().read().node(id).cloned();
    let node = node.ok_or("the node is gone")?;

    let version = node.meta.version;
    let transaction = Transaction::new(leader.raft.now()).put(Object::Node(node), version);
    let written = leader.raft.propose(transaction).await;
    written.map_err(|error| error.message)
}
