//! Two changes of the set of managers at once, without any fault: the one that had to wait is
//! carried out afterwards.

use std::sync::Arc;

use futures::channel::oneshot;
use openraft::AsyncRuntime as _;
use swarm_model::{
    error::{Code, ControlError},
    feature_level::CURRENT,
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
