//! Docker's names for the variants of core enums.

use swarm_core::model::{
    Availability, EndpointMode, FailureAction, NodeNetwork, NodeState, Protocol, PublishMode,
    Reachability, RestartCondition, Role, SeccompMode, TaskState, UpdateOrder, UpdateState,
};

use crate::Refusal;

/// An enum whose variants have names in Docker's API.
pub trait Word: Copy {
    /// The name.
    fn word(self) -> &'static str;

    /// The variant with this name. Upper and lower case do not matter.
    fn from_word(word: &str) -> Result<Self, Refusal>;
}

/// Implements [`Word`] for an enum. `{}` in the error message is the unknown name.
macro_rules! words {
    ($core:ident, $refusal:literal; $($variant:ident = $word:literal),+ $(,)?) => {
        impl Word for $core {
            fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }

            fn from_word(word: &str) -> Result<Self, Refusal> {
                match word.to_ascii_lowercase().as_str() {
                    $($word => Ok(Self::$variant),)+
                    _ => Err(Refusal::invalid(format!($refusal, word))),
                }
            }
        }
    };
}

words!(Role, "invalid Role: \"{}\""; Worker = "worker", Manager = "manager");
words!(Availability, "invalid Availability: \"{}\""; Active = "active", Pause = "pause", Drain = "drain");
words!(NodeState, "invalid NodeState: \"{}\"";
    Unknown = "unknown", Down = "down", Ready = "ready", Disconnected = "disconnected");
words!(Reachability, "invalid Reachability: \"{}\"";
    Unknown = "unknown", Unreachable = "unreachable", Reachable = "reachable");
words!(RestartCondition, "invalid RestartCondition: \"{}\""; Any = "any", OnFailure = "on-failure", None = "none");
words!(FailureAction, "unrecognized update failure action {}";
    Pause = "pause", Continue = "continue", Rollback = "rollback");
words!(UpdateOrder, "unrecognized update order {}";
    StopFirst = "stop-first", StartFirst = "start-first");
words!(UpdateState, "invalid UpdateState: \"{}\"";
    Updating = "updating", Paused = "paused", Completed = "completed", RollbackStarted = "rollback_started",
    RollbackPaused = "rollback_paused", RollbackCompleted = "rollback_completed");
words!(EndpointMode, "invalid resolution mode: \"{}\""; Vip = "vip", DnsRoundRobin = "dnsrr");
words!(Protocol, "invalid protocol: \"{}\""; Tcp = "tcp", Udp = "udp", Sctp = "sctp");
words!(NodeNetwork, "network {} not found"; Bridge = "bridge", Host = "host", None = "none");
words!(SeccompMode, "invalid SeccompMode: \"{}\"";
    Default = "default", Unconfined = "unconfined", Custom = "custom");
words!(PublishMode, "invalid publish mode: \"{}\""; Ingress = "ingress", Host = "host");

impl Word for TaskState {
    fn word(self) -> &'static str {
        self.name()
    }

    fn from_word(word: &str) -> Result<Self, Refusal> {
        let mut states = Self::ALL.into_iter();
        let found = states.find(|state| state.name().eq_ignore_ascii_case(word));
        found.ok_or_else(|| Refusal::unknown_word("TaskState", word))
    }
}
