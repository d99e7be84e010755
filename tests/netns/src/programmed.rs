//! Waits until the nodes send traffic to a service's tasks. A manager reports a task as running a
//! moment before the other nodes have programmed it.

use std::fs;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_testkit::{lab::Host, wait};

use crate::{CONVERGE_TIMEOUT, Swarm, api};

impl Swarm {
    /// Waits until the service has this many tasks in the state Running, and every ready node has
    /// them in its maps, on those of their networks that it knows.
    pub fn until_serving(&self, service: &str, count: usize) -> anyhow::Result<()> {
        let id = &api::get(self.manager(), &format!("/services/{service}"))?["ID"];
        wait::until(&format!("{service} to serve"), CONVERGE_TIMEOUT, || {
            let mut tasks = api::list(self.manager(), "/tasks")?;
            tasks.retain(|it| it["ServiceID"] == *id && it["Status"]["State"] == "running");
            ensure!(tasks.len() == count, "{} tasks are Running", tasks.len());
            let nodes = api::node_states(self.manager())?;
            let is_ready = |host: &&Host| {
                host.agent_pid().is_some() && nodes.contains(&format!("{} ready", host.name()))
            };
            let mut ready = self.lab.hosts().iter().filter(is_ready);
            ready.try_for_each(|host| check(host, &tasks).context(host.name().to_owned()))
        })
    }
}

fn check(host: &Host, tasks: &[Value]) -> anyhow::Result<()> {
    let assignments = fs::read(host.state_dir().join("assignments.json"))?;
    let assignments: Vec<(Value, Value)> = serde_json::from_slice(&assignments)?;
    let all = |kind: &'static str| assignments.iter().map(move |(_, item)| &item[kind]);
    let mut rows = Vec::new();
    for task in tasks {
        for attachment in task["NetworksAttachments"].as_array().into_iter().flatten() {
            let id = &attachment["Network"]["ID"];
            let network = all("Network").find(|it| it["id"] == *id);
            let Some(vni) = network.and_then(|it| it["allocation"]["vni"].as_u64()) else {
                continue;
            };
            let endpoint =
                all("Endpoint").find(|it| it["network"] == *id && it["task"] == task["ID"]);
            let endpoint = endpoint.unwrap_or(&Value::Null);
            ensure!(
                endpoint["serving"] == true,
                "task {} is {endpoint}",
                task["ID"]
            );
            rows.push(format!(
                " {vni} {} ",
                endpoint["address"].as_str().unwrap_or_default()
            ));
        }
    }
    if rows.is_empty() {
        return Ok(());
    }
    // The file may be written before the maps, where a task counts as draining until it serves.
    let maps = host.datapath(&["show"])?;
    for row in rows {
        let line = maps.lines().find(|line| line.contains(&row));
        ensure!(
            line.is_some_and(|line| !line.contains("draining")),
            "{row} in {maps}"
        );
    }
    // The agent replies when it has written the other maps too.
    host.datapath(&["verify"]).map(drop)
}
