//! Waits until the nodes send traffic to a service's tasks. A manager reports a task as running a
//! moment before the other nodes have programmed it.

use std::fs;

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::{lab::Host, wait};

use crate::{CONVERGE_TIMEOUT, Swarm, api};

impl Swarm {
    /// Waits until every ready node has the service's running tasks in its maps, on those of their
    /// networks that it knows.
    pub fn until_programmed(&self, service: &str) -> anyhow::Result<()> {
        let service = api::get(self.manager(), &format!("/services/{service}"))?;
        for host in self
            .lab
            .hosts()
            .iter()
            .filter(|host| host.agent_pid().is_some())
        {
            wait::until(
                &format!("{} to program", host.name()),
                CONVERGE_TIMEOUT,
                || {
                    let ready = format!("{} ready", host.name());
                    if !api::node_states(self.manager())?.contains(&ready) {
                        return Ok(());
                    }
                    let mut tasks = api::list(self.manager(), "/tasks")?;
                    tasks.retain(|it| {
                        it["ServiceID"] == service["ID"]
                            && it["DesiredState"] == "running"
                            && it["Status"]["State"] == "running"
                    });
                    check(host, &tasks)
                },
            )?;
        }
        Ok(())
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
