//! The list of what is wrong in the swarm. `status`, the web page, the metric `swarm_problems` and
//! the alerts all show this one list.

use alloc::{
    borrow::ToOwned as _,
    string::{String, ToString as _},
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use super::Advice;
use crate::{id::TaskId, time::Timestamp, types::AddressHolder};

/// Makes [`ProblemKind`] from rows of a variant, its name and its usual remedy. In a remedy, `{}`
/// stands for the name of the problem's object. A remedy is one command, and its comment has no
/// other: zsh runs what is pasted after a `#`.
macro_rules! kinds {
    ($($variant:ident $name:literal $remedy:literal)+) => {
        /// The kinds of problems. Their names are label values of a metric, and never change.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind {
            $($variant),+
        }

        impl ProblemKind {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// The name for programs.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name),+
                }
            }

            const fn remedy(self) -> &'static str {
                match self {
                    $(Self::$variant => $remedy),+
                }
            }
        }
    };
}

kinds! {
    Quorum "quorum" "systemctl status swarm-agent   # on {}"
    Split "split" "swarm-manager swarm join-token manager   # on the side to keep"
    NodeDown "node-down" "systemctl status swarm-agent   # on {}; remove the node if it is gone for good"
    DuplicateNode "duplicate-node" "swarm-manager node ps {}   # these run on the first machine; switch the second one off"
    NodeSick "node-sick" "journalctl -u containerd -n 50   # on {}"
    NodeWarning "node-warning" "swarm-manager node inspect --pretty {}"
    DiskFull "disk-full" "swarm-manager system df --verbose   # on {}"
    SlowDisk "slow-disk" "cat /proc/pressure/io   # on {}; then take load off its disk, or demote it"
    MapFull "map-full" "swarm-agent datapath show   # on {}"
    CertificateExpires "certificate-expires" "journalctl -u swarm-agent -g certificate   # on {}"
    ClockSkew "clock-skew" "timedatectl status   # on {}; then synchronise its clock"
    UserExpires "user-expires" "swarm-manager user renew {}   # or remove the user"
    Path "path" "swarm-manager network test"
    CutOff "cut-off" "swarm-manager network test"
    NameServer "name-server" "cat /etc/resolv.conf   # on {}; then repair or replace that server"
    IngressAddress "ingress-address" "swarm-manager node ls"
    SubnetOverlap "subnet-overlap" "swarm-manager network ls"
    MissingReplicas "missing-replicas" "swarm-manager service ps --no-trunc {}"
    WakeFailed "wake-failed" "swarm-manager service ps --no-trunc {}"
    CrashLoop "crash-loop" "swarm-manager service logs --tail 20 {}"
    Unhealthy "unhealthy" "swarm-manager service logs --tail 20 {}"
    HealthUnknown "health-unknown" "swarm-manager service ps --no-trunc {}"
    Ejected "ejected" "swarm-manager service ps --no-trunc {}"
    PortClosed "port-closed" "swarm-manager service inspect --pretty {}   # then compare the target port"
    PolicyDenied "policy-denied" "swarm-manager policy ls"
    LogLinesDropped "log-lines-dropped" "swarm-manager service inspect --pretty {}   # then check its log collector"
    UpdatePaused "update-paused" "swarm-manager service rollback {}   # or update it again"
    RolledBack "rolled-back" "swarm-manager service update {}   # with a fix, or as it is to accept the rollback"
    RetiredVersion "retired-version" "swarm-manager secret update NAME FILE   # or update the config"
    IgnoredLabel "ignored-label" "swarm-manager service inspect --pretty {}   # then correct the label"
    RolloutBlocked "rollout-blocked" "swarm-manager service ps --no-trunc {}"
    MembersTogether "members-together" "swarm-manager service ps {}"
    RebalanceFailed "rebalance-failed" "swarm-manager service ps --no-trunc {}"
    NoDevices "no-devices" "swarm-manager service ps --no-trunc {}"
    JobFailed "job-failed" "swarm-manager service logs --tail 20 {}"
    RunMissed "run-missed" "swarm-manager service update --force {}   # runs it now"
    RunOverdue "run-overdue" "swarm-manager service ps --no-trunc {}"
    WithoutData "without-data" "swarm-manager service ps --no-trunc {}"
    Volume "volume" "swarm-manager volume ls --all-nodes"
    VolumeCopies "volume-copies" "swarm-manager volume adopt {} NODE"
    Standby "standby" "swarm-manager volume sync {}"
    Backup "backup" "swarm-manager backup run"
    Restore "restore" "swarm-manager restore --resume"
}

/// The state of the swarm in a few numbers, and its problems.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// Without a quorum, only the managers are known, and the one problem is about them.
    pub has_quorum: bool,
    pub managers: Vec<ManagerFinding>,
    /// `None` without a quorum.
    pub counts: Option<SwarmCounts>,
    /// Errors first.
    pub problems: Vec<Problem>,
    /// The ingress addresses. Empty without a quorum.
    pub holders: Vec<AddressHolder>,
    /// The start of the last complete off-site backup, or zero before the first. `None` while
    /// backups are off.
    pub last_backup: Option<Timestamp>,
}

/// A manager, as the leader sees it or, without one, the node that asks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerFinding {
    /// Its hostname, or else its node's identifier.
    pub name: String,
    /// Its advertised address and port.
    pub addr: String,
    pub is_leader: bool,
    pub is_reachable: bool,
}

/// The size of the swarm, and how much of it works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwarmCounts {
    pub nodes: u64,
    pub ready_nodes: u64,
    /// The ready nodes that probe their paths to others.
    pub probing_nodes: u64,
    /// The pairs of ready nodes between which probes are lost.
    pub faulty_paths: u64,
    /// The services that are no jobs, and their tasks.
    pub services: u64,
    pub running_tasks: u64,
    pub desired_tasks: u64,
    pub jobs: u64,
}

/// Something that needs an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The name of a [`ProblemKind`]. It is text, so that those of later releases can be read.
    pub kind: String,
    /// Whether something is out of service. Otherwise it is a warning.
    pub is_error: bool,
    /// `service`, `node`, `volume`, `user` or `swarm`.
    pub object: String,
    /// The object's identifier.
    pub id: String,
    /// The object's name.
    pub name: String,
    /// What is wrong.
    pub summary: String,
    /// Why, if that is known.
    pub cause: String,
    /// The cause for the roles below `admin`, and for workers.
    pub public_cause: String,
    /// The next command to type. Every viewer may read it.
    pub remedy: String,
    /// The task that the cause is from, if any.
    pub task: TaskId,
    /// When it began or last happened. Zero if that is not known.
    pub since: Timestamp,
}

impl Problem {
    /// The subject of a problem of the whole swarm.
    pub const SWARM: [&str; 3] = ["swarm", "", ""];

    /// A warning with the usual remedy of its kind.
    pub fn new(
        kind: ProblemKind,
        [object, id, name]: [&str; 3],
        summary: impl Into<String>,
    ) -> Self {
        let problem = Self {
            kind: kind.name().to_owned(),
            object: object.to_owned(),
            id: id.to_owned(),
            name: name.to_owned(),
            summary: summary.into(),
            ..Self::default()
        };
        let remedy = Advice::new(kind.remedy(), [problem.argument()]);
        problem.then(remedy)
    }

    /// How a command names the object. A name that begins with a dash would be read as a flag.
    pub fn argument(&self) -> &str {
        if self.name.starts_with('-') {
            &self.id
        } else {
            &self.name
        }
    }

    /// With a cause that every viewer may read.
    pub fn because(self, cause: impl Into<String>) -> Self {
        let cause = cause.into();
        Self {
            public_cause: cause.clone(),
            cause,
            ..self
        }
    }

    /// With another remedy than that of its kind.
    pub fn then(self, remedy: impl Into<Advice>) -> Self {
        let remedy = remedy.into().to_string();
        Self { remedy, ..self }
    }

    /// As an error.
    pub fn severe(self) -> Self {
        Self {
            is_error: true,
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_quotes_its_name_or_takes_the_identifier() {
        let remedy = |name| Problem::new(ProblemKind::NodeWarning, ["node", "n1", name], "").remedy;
        assert_eq!(remedy("a; b"), "swarm-manager node inspect --pretty 'a; b'");
        assert_eq!(remedy("--help"), "swarm-manager node inspect --pretty n1");
    }

    #[test]
    fn each_usual_remedy_is_one_command() {
        for kind in ProblemKind::ALL {
            assert!(!kind.remedy().contains(['\n', '`']), "{kind:?}");
        }
    }
}
