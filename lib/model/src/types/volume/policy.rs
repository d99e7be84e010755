//! The policy of a volume, and the questions that it answers. `keep` and `move` answer them by
//! their label alone, and `auto` by the services that write to the volume.

use serde::{Deserialize, Serialize};

use super::{ProgramKind, Volume, VolumeUser};

/// The value of the label `swarm.volume.policy`, from the least strict to the strictest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VolumePolicy {
    /// Tasks are placed without regard to the volume.
    Cache,
    /// `none`: tasks go to the home if it can take them, and wait a while if it is away.
    #[default]
    Prefer,
    /// No label: see [`Protection`].
    Auto,
    /// Tasks run only at the home, and a drain moves the data.
    Move,
    /// Tasks run only at the home.
    Keep,
}

impl VolumePolicy {
    /// Whether every task of every service runs at the home or nowhere.
    pub const fn requires_home(self) -> bool {
        matches!(self, Self::Move | Self::Keep)
    }

    /// Whether further instances of a writing service stay pending.
    pub const fn admits_one_writer(self) -> bool {
        matches!(self, Self::Move | Self::Keep)
    }

    /// Whether all nodes are asked for the volume before its first task.
    pub const fn searches_first(self) -> bool {
        matches!(self, Self::Move | Self::Keep)
    }

    /// Whether the data is protected from prunes and from `node rm` after its services are removed.
    pub const fn outlives_services(self) -> bool {
        matches!(self, Self::Move | Self::Keep)
    }

    /// The value of the label, or nothing for `none`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cache => "cache",
            Self::Prefer => "",
            Self::Auto => "auto",
            Self::Move => "move",
            Self::Keep => "keep",
        }
    }
}

/// The protection that the policy `auto` gives a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// The volume has another policy, or its tasks fail over as in Docker: it has logs or a cache, or
    /// each replica has its own.
    Absent,
    /// Only proxies write to it, or it is an anonymous one of Redis. It moves with them, but they wait for no lost node.
    Movable,
    /// It exists once. It moves with its tasks, which wait for a lost node.
    Awaited,
}

impl Volume {
    /// The strictest policy of its users.
    pub fn policy(&self) -> VolumePolicy {
        let strictest = self.users.iter().map(|user| user.policy).max();
        let policy = strictest.unwrap_or_default();
        let is_default = matches!(policy, VolumePolicy::Prefer | VolumePolicy::Auto);
        if is_default && self.is_pinned {
            VolumePolicy::Keep
        } else {
            policy
        }
    }

    /// See [`Protection`]. A reader or a job also gets the data of a writer that was removed.
    pub fn protection(&self) -> Protection {
        let is_in_force = |user: &VolumeUser| user.is_deployed && user.policy == VolumePolicy::Auto;
        if self.policy() != VolumePolicy::Auto || !self.users.iter().any(is_in_force) {
            return Protection::Absent;
        }

        let protected = || self.writers().filter(|user| user.is_protected());
        // Whoever wants the data of Redis to outlast a host mounts a volume for it.
        let is_cache = |user: &VolumeUser| {
            !self.owner.is_empty() && user.program_kind == ProgramKind::MemoryStore
        };
        if protected().next().is_some() && protected().all(is_cache) {
            Protection::Movable
        } else if protected().any(VolumeUser::is_database) {
            Protection::Awaited
        } else if self.writers().any(|user| user.has_replicas) || protected().next().is_none() {
            Protection::Absent
        } else if protected().all(|user| user.program_kind == ProgramKind::Proxy) {
            Protection::Movable
        } else {
            Protection::Awaited
        }
    }

    /// Whether its tasks wait for a home that is lost, or has lost the data.
    pub fn waits_for_home(&self) -> bool {
        self.policy().requires_home() || self.protection() == Protection::Awaited
    }

    /// Whether the leader moves it when its tasks have to leave their node.
    pub fn moves_with_tasks(&self) -> bool {
        self.policy() == VolumePolicy::Move || self.protection() != Protection::Absent
    }

    /// Whether the policy `auto` has begun its move.
    pub fn moves_unprompted(&self) -> bool {
        let moving = self.moving.as_ref();
        self.policy() <= VolumePolicy::Auto && moving.is_some_and(|moving| moving.is_automatic)
    }

    /// Whether it gets a standby copy without a label, as long as it is small and quiet. A database
    /// gets none: a home that is only cut off would go on as the same member of its cluster.
    pub fn is_watched(&self) -> bool {
        let standby = self.standby.as_ref();
        self.protection() != Protection::Absent
            && standby.is_none_or(|standby| standby.is_automatic)
            && !self.writers().any(VolumeUser::is_database)
    }

    /// Whether an older state of it must be noticed: tasks wait for it, or it has copies to spoil.
    pub fn has_checkpoints(&self) -> bool {
        self.waits_for_home() || self.standby.is_some() || self.is_backed_up()
    }

    /// Whether a service that exists names it, and does not call it a cache.
    pub fn is_named(&self) -> bool {
        let mut users = self.users.iter();
        users.any(|user| user.is_active || (user.is_deployed && user.policy != VolumePolicy::Cache))
    }

    /// The writers that exist, and the removed ones unless a service has succeeded them.
    fn writers(&self) -> impl Iterator<Item = &VolumeUser> {
        let writers = || self.users.iter().filter(|user| user.writes());
        let has_successor = writers().any(|user| user.is_deployed && user.program.is_some());
        writers().filter(move |user| user.is_deployed || !has_successor)
    }
}
