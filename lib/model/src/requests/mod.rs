//! The control API as its clients see it: requests, replies, and the lookups, checks and warnings
//! that an agent applies, too. The leader's `control` turns requests into transactions.

mod advice;
mod backup;
pub mod calls;
mod changes;
mod clock_skew;
mod deployment;
mod etc_files;
mod lookup;
pub mod port_conflicts;
mod problem;
mod public_error;
mod releases;
mod replies;
mod selection;
mod store_errors;

pub use advice::{Advice, Word};
pub use backup::{
    BackupActivity, BackupChange, BackupChanged, BackupReport, BackupRow, UncoveredMount,
};
pub use changes::{ClusterChange, Leftover, REJOIN_GRACE, TaskScope, TokenRotation, VolumeChange};
pub use clock_skew::{ClockMonitor, ClockSkew, check_clock};
pub use deployment::{
    DeployedFile, DeployedService, Deployment, DeploymentPlan, NewNetwork, Omission, PlanAction,
    PlanKind, PlanRefusal, PlanStep, RefusedField, foreign_file,
};
pub use etc_files::{check as check_etc_files, check_service as check_service_etc_files};
pub use lookup::{
    find_file, find_network, find_network_among, find_node, find_node_to_remove, find_service,
    find_task, node_argument,
};
pub use port_conflicts::{PortConflicts, port_warnings, with_port_conflicts};
pub use problem::{Findings, ManagerFinding, Problem, ProblemKind, SwarmCounts};
pub use public_error::public_error;
pub use releases::{OpenedRelease, ReleaseChange, ReleaseRow, StackRollback};
pub use replies::{
    ApiCertificate, Grant, PlacedTasks, PlannedMove, Preview, RebalancePlan, RefusedNodes,
    RotatedService, Rotation, SecretReply, ServiceCounts, StayingService,
};
pub use selection::{ServiceSelection, has_label};
pub use store_errors::{LOSS_OF_QUORUM, last_manager};
