//! Docker's names for the variants of core enums.

use swarm_model::types::{
    Availability, EndpointMode, FailureAction, NodeNetwork, NodeState, Outcome, Protocol,
    PublishMode, Reachability, ReleaseOutcome, RestartCondition, Role, RunState, SeccompMode,
    SleepPhase, TaskState, TrialState, UpdateOrder, UpdateState,
};

use crate::HttpError;

/// An enum whose variants have names in Docker's API.
pub trait EnumName: Copy {
    /// The name.
    fn api_name(self) -> &'static str;

    /// The variant with this name. Upper and lower case do not matter.
    fn from_api_name(name: &str) -> Result<Self, HttpError>;
}

/// Implements [`EnumName`] for an enum. `{}` in the error message is the unknown name.
macro_rules! enum_names {
    ($core:ident, $message:literal; $($variant:ident = $name:literal),+ $(,)?) => {
        impl EnumName for $core {
            fn api_name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            fn from_api_name(name: &str) -> Result<Self, HttpError> {
                match name.to_ascii_lowercase().as_str() {
                    $($name => Ok(Self::$variant),)+
                    _ => Err(HttpError::invalid(format!($message, name))),
                }
            }
        }
    };
}

enum_names!(Role, "invalid Role: \"{}\""; Worker = "worker", Manager = "manager");
enum_names!(Availability, "invalid Availability: \"{}\""; Active = "active", Pause = "pause", Drain = "drain");
enum_names!(NodeState, "invalid NodeState: \"{}\"";
    Unknown = "unknown", Down = "down", Ready = "ready", Disconnected = "disconnected");
enum_names!(Reachability, "invalid Reachability: \"{}\"";
    Unknown = "unknown", Unreachable = "unreachable", Reachable = "reachable");
enum_names!(RestartCondition, "invalid RestartCondition: \"{}\""; Any = "any", OnFailure = "on-failure", None = "none");
enum_names!(FailureAction, "unrecognized update failure action {}";
    Pause = "pause", Continue = "continue", Rollback = "rollback");
enum_names!(UpdateOrder, "unrecognized update order {}";
    StopFirst = "stop-first", StartFirst = "start-first");
enum_names!(UpdateState, "invalid UpdateState: \"{}\"";
    Updating = "updating", Paused = "paused", Completed = "completed", RollbackStarted = "rollback_started",
    RollbackPaused = "rollback_paused", RollbackCompleted = "rollback_completed");
enum_names!(Outcome, "invalid Outcome: \"{}\""; Done = "done", Waiting = "waiting", Failed = "failed");
enum_names!(SleepPhase, "invalid State: \"{}\"";
    Awake = "awake", Draining = "draining", Checking = "checking", Asleep = "asleep",
    Waking = "waking", Failed = "failed");
enum_names!(TrialState, "invalid State: \"{}\"";
    Waiting = "waiting", Starting = "starting", Running = "running", Failed = "failed",
    Promoted = "promoted", Over = "over");
enum_names!(ReleaseOutcome, "invalid Outcome: \"{}\"";
    Completed = "completed", Superseded = "superseded", Starting = "starting", Updating = "updating",
    Trial = "trial", RolledBack = "rolled-back", Paused = "paused", Failed = "failed",
    Incomplete = "incomplete");
enum_names!(RunState, "invalid State: \"{}\"";
    Running = "running", Succeeded = "succeeded", Failed = "failed", TimedOut = "timed-out");
enum_names!(EndpointMode, "invalid resolution mode: \"{}\""; Vip = "vip", DnsRoundRobin = "dnsrr");
enum_names!(Protocol, "invalid protocol: \"{}\""; Tcp = "tcp", Udp = "udp", Sctp = "sctp");
enum_names!(NodeNetwork, "network {} not found"; Bridge = "bridge", Host = "host", None = "none");
enum_names!(SeccompMode, "invalid SeccompMode: \"{}\"";
    Default = "default", Unconfined = "unconfined", Custom = "custom");
enum_names!(PublishMode, "invalid publish mode: \"{}\""; Ingress = "ingress", Host = "host");

impl EnumName for TaskState {
    fn api_name(self) -> &'static str {
        self.name()
    }

    fn from_api_name(name: &str) -> Result<Self, HttpError> {
        let mut states = Self::ALL.into_iter();
        let found = states.find(|state| state.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| HttpError::unknown_variant("TaskState", name))
    }
}
