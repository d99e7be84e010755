//! Asks iptables and nft for the firewalls that published ports bypass.

use std::{process::Stdio, time::Duration};

use swarm_agent_core::host_firewall::{CHAINS, DOCKER, Rules};
use swarm_model::types::Condition;
use tokio::{
    process::Command,
    sync::watch,
    time::{MissedTickBehavior, interval, timeout},
};

/// Time between two readings for the node's status.
const PERIOD: Duration = Duration::from_mins(5);
/// How long a tool may take. iptables waits for a lock.
const TOOL_TIMEOUT: Duration = Duration::from_secs(5);

/// The rules of the agent's network namespace.
pub(crate) async fn read() -> Rules {
    let mut iptables = output("ip6tables", &["-w", "-S", DOCKER]).await;
    for chain in CHAINS {
        iptables += &output("iptables", &["-w", "-S", chain]).await;
    }
    Rules {
        iptables,
        nft_tables: output("nft", &["list", "tables"]).await,
    }
}

/// Empty if the tool or the chain does not exist.
async fn output(tool: &str, words: &[&str]) -> String {
    let mut command = Command::new(tool);
    command.args(words).stdin(Stdio::null()).kill_on_drop(true);
    match timeout(TOOL_TIMEOUT, command.output()).await {
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stdout).into_owned(),
        Ok(Err(_)) | Err(_) => String::new(),
    }
}

/// These warnings, and the one about firewalls. It ends when all receivers are dropped.
pub(crate) fn add_warning(
    mut others: watch::Receiver<Vec<Condition>>,
) -> watch::Receiver<Vec<Condition>> {
    let (sender, all) = watch::channel(others.borrow_and_update().clone());
    swarm_loops::spawn("firewall", async move {
        let (mut readings, mut warning) = (interval(PERIOD), None);
        readings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = readings.tick() => warning = read().await.warning(),
                Ok(()) = others.changed() => {}
                () = sender.closed() => return,
            }
            let mut new = others.borrow_and_update().clone();
            new.extend(warning.clone().map(Condition::other));
            sender.send_if_modified(|known| std::mem::replace(known, new.clone()) != new);
        }
    });
    all
}
