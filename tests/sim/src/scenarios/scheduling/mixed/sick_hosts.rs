//! Makes hosts sick, beside the other faults.

use std::sync::Arc;

use crate::{
    cluster::{Cluster, sickness::Fault},
    env::{lock, sleep},
    runtime::SimJoinError,
};

const FAULTS: [Fault; 4] = [
    Fault::DeadContainerd,
    Fault::BrokenRuntime,
    Fault::FailingStarts,
    Fault::FullDisk,
];
const PAUSE_MS: (u64, u64) = (1000, 12_000);
/// The time until an agent's checks find a fault, and for which it lasts after that.
const UNNOTICED_MS: (u64, u64) = (100, 2000);
const NOTICED_MS: (u64, u64) = (2000, 8000);

pub(super) async fn run(cluster: Arc<Cluster>) -> Result<(), SimJoinError> {
    let env = &cluster.env;
    loop {
        sleep(env.millis(PAUSE_MS.0, PAUSE_MS.1)).await;
        if !cluster.is_chaos() {
            return Ok(());
        }
        let (fault, one) = (
            Some(FAULTS[env.index(FAULTS.len())]),
            env.index(cluster.hosts.len()),
        );
        let hosts = if env.chance(100) {
            0..cluster.hosts.len()
        } else {
            one..one + 1
        };
        let set = |fault, found| {
            env.trace(format_args!(
                "FAULT hosts {hosts:?} have {fault:?}, and report {found:?}"
            ));
            for host in &cluster.hosts[hosts.clone()] {
                let sickness = &mut lock(&host.worker).sickness;
                (sickness.fault, sickness.found) = (fault, found);
            }
        };
        set(fault, None);
        sleep(env.millis(UNNOTICED_MS.0, UNNOTICED_MS.1)).await;
        set(fault, fault);
        sleep(env.millis(NOTICED_MS.0, NOTICED_MS.1)).await;
        set(None, None);
    }
}
