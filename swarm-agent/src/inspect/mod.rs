//! Collects the typed reports of this node's data path, for `swarm-agent datapath` and for calls
//! of managers. `flows`, `traffic` and `drops` read the pinned maps, and need no running agent.
//! `names` has the services and tasks behind the maps' numbers and addresses, and `containers`
//! the standalone containers. `sides` finds the addresses of a name, and `capture` their packets.

pub(crate) mod capture;
pub(crate) mod containers;
mod drops;
mod flows;
pub(crate) mod names;
mod policy;
pub(crate) mod sides;
mod traffic;
mod verify;

use anyhow::Context as _;
use swarm_agent_datapath::{DataPath, Observer};

use self::names::Names;
pub(crate) use self::{flows::protocol, verify::verify};
use crate::{config::Options, state::StateDir};

/// The hint for an error when the pinned maps cannot be opened.
pub(crate) const NO_MAPS: &str =
    "are you root, and is this host a member of a swarm, or has it a standalone container?";

/// The pinned maps of this host, and names for what is in them.
pub(crate) struct Inspector {
    pub(crate) observer: Observer,
    pub(crate) names: Names,
}

impl Inspector {
    pub(crate) fn open(options: &Options) -> anyhow::Result<Self> {
        let observer = DataPath::attach_existing(&options.bpffs).context(NO_MAPS)?;
        // Without names, the reports still have addresses.
        let state = StateDir::at(&options.state_dir);
        let assigned = state.assignments();
        let mut names = Names::of(&assigned.ok().flatten().unwrap_or_default());
        names.local_tasks = state.local_tasks().unwrap_or_default();
        for container in containers::read(options) {
            names.add_container(container);
        }
        Ok(Self { observer, names })
    }
}
