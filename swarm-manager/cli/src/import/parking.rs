//! Keeps a service from running without deleting it. Specifications are edited as JSON, so that
//! Docker gets back every field that it has sent.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_api::swarm::endpoint::PortConfig;
use swarm_model::import::Phase;

/// Docker's service has a [`Record`] in this label. Ours has the version of Docker's service that
/// it was made of.
pub(crate) const LABEL: &str = swarm_model::labels::table::IMPORT_PARKED;
/// A global service has no number of replicas that could be zero.
pub(super) const NOWHERE: &str = "node.id==none";

/// What Docker no longer shows of a service once it is parked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Record {
    pub(crate) phase: Phase,
    pub(super) mode: Value,
    /// With the numbers that Docker has chosen.
    pub(super) ports: Vec<PortConfig>,
    /// The number of tasks that ran.
    pub(crate) running: u64,
    /// Docker's IDs of the nodes that had them.
    pub(crate) nodes: BTreeSet<String>,
    pub(super) volumes: BTreeSet<String>,
}

impl Record {
    /// Parks Docker's service.
    pub(crate) fn park(&self, spec: &mut Value) {
        take_ports_and_tasks(spec, &json!(self).to_string());
    }

    /// Makes a specification of Docker's service what it was before.
    pub(crate) fn restore(&self, spec: &mut Value) {
        remove_label(spec);
        spec["Mode"] = self.mode.clone();
        if !self.ports.is_empty() {
            spec["EndpointSpec"]["Ports"] = json!(self.ports);
        }
        let constraints = spec.pointer_mut("/TaskTemplate/Placement/Constraints");
        if let Some(constraints) = constraints.and_then(Value::as_array_mut) {
            constraints.retain(|it| it != NOWHERE);
        }
    }
}

/// Parks our service. It loses its allow-lists with its ports, which they may not name any more.
pub(crate) fn park(spec: &mut Value, label: &str) {
    take_ports_and_tasks(spec, label);
    if let Some(labels) = spec["Labels"].as_object_mut() {
        labels.retain(|name, _| !swarm_model::labels::traffic::is_allow_list(name));
    }
}

fn take_ports_and_tasks(spec: &mut Value, label: &str) {
    spec["Labels"][LABEL] = label.into();
    if let Some(endpoint) = spec.get_mut("EndpointSpec").and_then(Value::as_object_mut) {
        endpoint.remove("Ports");
    }
    stop_tasks(spec);
}

pub(super) fn stop_tasks(spec: &mut Value) {
    let mode = &mut spec["Mode"];
    if mode.get("Replicated").is_some() {
        mode["Replicated"]["Replicas"] = 0.into();
    } else if mode.get("ReplicatedJob").is_some() {
        mode["ReplicatedJob"]["TotalCompletions"] = 0.into();
    } else {
        let constraints = &mut spec["TaskTemplate"]["Placement"]["Constraints"];
        let mut all = constraints.as_array().cloned().unwrap_or_default();
        if !all.contains(&NOWHERE.into()) {
            all.push(NOWHERE.into());
        }
        *constraints = all.into();
    }
}

/// Adds constraints at the end.
pub(crate) fn pin(spec: &mut Value, pin: &[String]) {
    if !pin.is_empty() {
        let constraints = &mut spec["TaskTemplate"]["Placement"]["Constraints"];
        let mut all = constraints.as_array().cloned().unwrap_or_default();
        all.extend(pin.iter().map(|it| Value::from(it.as_str())));
        *constraints = all.into();
    }
}

/// Undoes [`pin`]. Docker restarts no task whose node meets the constraints that are left.
pub(crate) fn unpin(spec: &mut Value, pin: &[String]) {
    let constraints = spec.pointer_mut("/TaskTemplate/Placement/Constraints");
    if let Some(all) = constraints.and_then(Value::as_array_mut)
        && let Some(start) = all.len().checked_sub(pin.len())
        && all[start..] == *pin
    {
        all.truncate(start);
    }
}

/// Whether a specification asks for no task.
pub(super) fn has_no_tasks(spec: &Value) -> bool {
    let mut stopped = spec.clone();
    stop_tasks(&mut stopped);
    stopped == *spec
}

fn remove_label(spec: &mut Value) {
    if let Some(labels) = spec.get_mut("Labels").and_then(Value::as_object_mut) {
        labels.remove(LABEL);
    }
}
