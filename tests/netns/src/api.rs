//! Reads a host's Engine API through its socket, which costs a wait less than a client's process.

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::{http, lab::Host};

pub fn get(host: &Host, path: &str) -> anyhow::Result<Value> {
    let response = http::request_unix("GET", &host.socket(), path, "")?;
    ensure!(response.status == 200, "GET {path}: {}", response.text());
    Ok(serde_json::from_slice(&response.body)?)
}

pub fn list(host: &Host, path: &str) -> anyhow::Result<Vec<Value>> {
    Ok(serde_json::from_value(get(host, path)?)?)
}

/// `HOSTNAME STATE` of each node, such as `host1 ready`.
pub fn node_states(host: &Host) -> anyhow::Result<Vec<String>> {
    let state = |node: &Value| {
        let words = [&node["Description"]["Hostname"], &node["Status"]["State"]];
        words
            .map(|word| word.as_str().unwrap_or_default())
            .join(" ")
    };
    Ok(list(host, "/nodes")?.iter().map(state).collect())
}
