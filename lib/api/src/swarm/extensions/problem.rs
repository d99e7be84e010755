//! Our own routes for what is wrong in the swarm.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swarm_model::requests;

use crate::json::rfc3339;

/// `GET`: [`Problems`].
pub const PATH: &str = "/swarm.v1/problems";
/// `GET`: [`Status`].
pub const STATUS_PATH: &str = "/swarm.v1/status";

/// The list with the state of the swarm, as `swarm-manager status` prints it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Status {
    /// Without a quorum, only the managers are known.
    pub has_quorum: bool,
    pub managers: Vec<ManagerSummary>,
    /// Missing without a quorum.
    pub counts: Option<StatusCounts>,
    /// The hostname of the holder of each ingress address. Empty while it has none.
    pub ingress_addresses: BTreeMap<String, String>,
    /// The start of the last complete off-site backup, as in RFC 3339. Empty before the first, and
    /// missing while backups are off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<String>,
    /// Errors first.
    pub problems: Vec<Problem>,
    /// Always `null`. The field is part of the documented API.
    pub warning: Option<String>,
}

/// A manager, as the leader sees it or, without one, the node that was asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ManagerSummary {
    pub name: String,
    pub addr: String,
    pub leader: bool,
    pub reachable: bool,
}

/// The members of [`requests::SwarmCounts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StatusCounts {
    pub nodes: u64,
    pub ready_nodes: u64,
    pub probing_nodes: u64,
    pub faulty_paths: u64,
    pub services: u64,
    pub running_tasks: u64,
    pub desired_tasks: u64,
    pub jobs: u64,
}

impl Status {
    /// `may_read_all` says whether the caller gets the whole cause of a problem with this object.
    pub fn from_core(found: requests::Findings, may_read_all: impl Fn(&str) -> bool) -> Self {
        let manager = |it: requests::ManagerFinding| ManagerSummary {
            name: it.name,
            addr: it.addr,
            leader: it.is_leader,
            reachable: it.is_reachable,
        };
        let problem = |it: requests::Problem| {
            let is_redacted = !may_read_all(&it.id);
            Problem::from_core(it, is_redacted)
        };
        Self {
            has_quorum: found.has_quorum,
            managers: found.managers.into_iter().map(manager).collect(),
            counts: found.counts.map(|it| StatusCounts {
                nodes: it.nodes,
                ready_nodes: it.ready_nodes,
                probing_nodes: it.probing_nodes,
                faulty_paths: it.faulty_paths,
                services: it.services,
                running_tasks: it.running_tasks,
                desired_tasks: it.desired_tasks,
                jobs: it.jobs,
            }),
            ingress_addresses: (found.holders.into_iter())
                .map(|it| (it.address.to_string(), it.hostname))
                .collect(),
            last_backup: (found.last_backup).map(|it| {
                if it.is_zero() {
                    String::new()
                } else {
                    rfc3339(it)
                }
            }),
            problems: found.problems.into_iter().map(problem).collect(),
            warning: None,
        }
    }
}

/// The list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Problems {
    /// Without a quorum, that is the only problem in the list.
    pub has_quorum: bool,
    /// See [`Status::last_backup`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<String>,
    /// Errors first.
    pub problems: Vec<Problem>,
    /// Always `null`. The field is part of the documented API.
    pub warning: Option<String>,
}

/// Something that needs an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Problem {
    /// A name for programs, such as `missing-replicas`.
    pub kind: String,
    /// `error` or `warning`.
    pub severity: String,
    /// `service`, `node`, `volume`, `user` or `swarm`.
    pub object: String,
    /// The object's identifier.
    #[serde(rename = "ID")]
    pub id: String,
    /// The object's name.
    pub name: String,
    /// What is wrong.
    pub summary: String,
    /// Why, if that is known.
    pub cause: String,
    /// The next command to type.
    pub remedy: String,
    /// The task that the cause is from, if any.
    #[serde(rename = "TaskID")]
    pub task_id: String,
    /// When it began or last happened, as in RFC 3339.
    pub since: Option<String>,
}

impl Problem {
    /// `is_redacted` leaves out a cause that could quote a password.
    fn from_core(problem: requests::Problem, is_redacted: bool) -> Self {
        let severity = if problem.is_error { "error" } else { "warning" };
        Self {
            kind: problem.kind,
            severity: severity.to_owned(),
            object: problem.object,
            id: problem.id,
            name: problem.name,
            summary: problem.summary,
            cause: if is_redacted {
                problem.public_cause
            } else {
                problem.cause
            },
            remedy: problem.remedy,
            task_id: problem.task.to_string(),
            since: (!problem.since.is_zero()).then(|| rfc3339(problem.since)),
        }
    }
}
