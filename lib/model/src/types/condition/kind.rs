//! The kinds of conditions. They are stored and sent by name, so a release can add one at any time.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Makes [`ConditionKind`] from the variants whose text every role may read, and the others.
macro_rules! kinds {
    (public { $($(#[$a:meta])* $public:ident,)+ } private { $($(#[$b:meta])* $private:ident,)+ }) => {
        /// The kind of a [`Condition`](super::Condition). The variants' names never change.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub enum ConditionKind {
            $($(#[$a])* $public,)+
            $($(#[$b])* $private,)+
        }

        impl ConditionKind {
            const ALL: &[Self] = &[$(Self::$public,)+ $(Self::$private,)+];

            /// The name in the store, in messages and in the API.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$public => stringify!($public),)+
                    $(Self::$private => stringify!($private),)+
                }
            }

            /// Whether the text cannot quote a specification, and so a password.
            pub const fn is_public(self) -> bool {
                matches!(self, $(Self::$public)|+)
            }
        }
    };
}

kinds! {
    public {
        /// The task lacks an address or a published port.
        Unallocated,
        /// No node meets the task's requirements.
        NoSuitableNode,
        /// Nodes that might suit the task are full or unavailable for now.
        NoFreeNode,
        /// The rollout waits for other services.
        StartOrder,
        /// The swarm was restored from an off-site backup, and the operator has yet to go on.
        Recovery,
        /// A volume's data is missing, or on no node that may run the task.
        VolumeUnavailable,
        /// The task waits for the end of another one, which has its volume or the room beside it.
        VolumeInUse,
        /// A volume admits one writer, and another task is meant to stay that.
        VolumeHasWriter,
        /// The task has started away from the data of the volume in `subject`.
        WithoutData,
        /// A volume of the task or node is being moved.
        VolumeMoving,
        /// Any other warning about a volume.
        VolumeWarning,
        /// The task waits for the end of another one with its exclusive device.
        DeviceInUse,
        /// The node does not allow the task's devices or privileges.
        NotAllowed,
        /// A step of the task's start has lasted for [`SLOW_STEP`](super::SLOW_STEP). The next
        /// condition, if any, is its last error.
        SlowStep,
        /// Neither the service nor the image has a command.
        NoCommand,
        /// The task's ports are closed, or open on the loopback address only.
        NoListener,
        /// Connections wait in the queue of the task's listener, and its process accepts none.
        NotAccepting,
        /// A process of a host has bound a published port.
        PortConflict,
        /// Some nodes send the task no new connections.
        Ejected,
        /// The log driver is dropping lines. `subject` is their number so far.
        LogLinesDropping,
        /// The log driver has dropped lines. `subject` is their number.
        LogLinesDropped,
        /// The log driver had not delivered all lines when the container exited.
        LogLinesPending,
        /// The process has exited with a code other than 0.
        Exited,
        /// The kernel has killed the process at the task's memory limit.
        OomAtLimit,
        /// The kernel has killed the process because the host's memory ran out.
        OomOnHost,
        /// The container was stopped because its health check failed.
        Unhealthy,
        /// The task's process no longer exists, and the runtime is not there to report its exit.
        ProcessGone,
        /// A restarted agent has not found the container.
        Vanished,
        /// The task's node no longer meets its constraints.
        ConstraintsViolated,
        /// The task was stopped before every node had programmed its draining.
        DrainUnacknowledged,
        /// The node is a worker of a restored swarm, and has had no session since.
        AwaitedAfterRestore,
        /// The node was a manager of the backup that the swarm was restored from.
        ReplacedByRestore,
        /// The node is alive, and its agent gets no session because its release is below the floor.
        ReleaseTooOld,
        /// The node's agent is stopped or stalled, and its host replies. Its containers may run on.
        HostReplies,
        /// The node has missed its heartbeats several times, last at `since`.
        Flapping,
        /// The task waits for an earlier one on the node in `subject`, which may still write to
        /// their shared storage.
        WriterMayRun,
        /// Another machine claims the node's address.
        AddressConflict,
        /// An eBPF map of the node is nearly full.
        MapFull,
        /// The node's flow table is nearly full.
        FlowTableCrowded,
        /// The node's flow table has refused connections in the last minutes.
        FlowsRefused,
    }
    private {
        /// No decision depends on the condition, or a later release has named its kind.
        #[default]
        Other,
        /// The task waits for a network or IPAM plugin.
        NetworkPlugin,
        /// No source has provided the image in `subject`.
        NoImage,
        /// The container was made, and its process has never existed.
        StartFailed,
        /// The node could not connect the task to its networks.
        NetworkFailed,
        /// The health check cannot be started, so it says nothing about the task.
        HealthUnknown,
        /// The output of the failed health check. Only readers of the task's log may see it.
        ProbeOutput,
    }
}

impl ConditionKind {
    /// The kind with this name, or else [`Self::Other`].
    pub fn named(name: &str) -> Self {
        let mut all = Self::ALL.iter().copied();
        all.find(|it| it.name() == name).unwrap_or_default()
    }
}

impl fmt::Display for ConditionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Serialize for ConditionKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for ConditionKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|name| Self::named(&name))
    }
}
