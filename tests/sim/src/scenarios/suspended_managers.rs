//! One manager after the other stops responding for a while, and nothing else happens: no node is
//! down because of it.

use std::{sync::Arc, time::Duration};

use openraft::AsyncRuntime as _;

use crate::{
    cluster::{Cluster, reachability},
    env::{Env, Sabotage, sleep, spawn},
    runtime::SimRuntime,
    scenarios::chaos::set_up,
};

const HOSTS: usize = 6;
/// A node is marked down after less than half of this.
const SUSPENDED: Duration = Duration::from_secs(8);

/// Suspends the managers, the leader first. Their connections stay open, and the agents that use
/// them have to turn to another manager.
pub fn suspended_managers(seed: u64, sabotage: Option<Sabotage>) -> Result<(), String> {
    let env = Env::new(seed, sabotage, false);
    let cluster = Cluster::new(env, HOSTS);
    let outcome = SimRuntime::with_seed(seed).block_on(script(&cluster));
    let violation = cluster.history.violation();
    cluster.break_cycles();
    outcome?;
    violation.map_or(Ok(()), Err)
}

async fn script(cluster: &Arc<Cluster>) -> Result<(), String> {
    set_up(cluster).await?;
    spawn(reachability::watch(Arc::clone(cluster)));
    for manager in cluster.managers() {
        cluster.host(manager).freeze(SUSPENDED);
        sleep(2 * SUSPENDED).await;
    }
    Ok(())
}
