//! Access to a running data path from a process that did not load it.

use std::collections::BTreeMap;
use std::path::Path;

use swarm_abi::layout::PIN_DIRECTORY;
use swarm_abi::maps::{EjectionKey, Mark, VerdictKey};
use swarm_agent_core::datapath::{Answers, DesiredMaps};

use crate::error::DataPathError;
use crate::inspect::connections::{self, Connection};
use crate::inspect::map_usage::{self, MapUsage, UsageTable};
use crate::maps::counters::Counters;
use crate::maps::kernel::KernelMaps;
use crate::maps::store::{MapStore as _, read_all};
use crate::maps::tables::Table;

/// The maps of a running data path, for a process that did not load it.
#[derive(Debug)]
pub struct Observer {
    pub(super) maps: KernelMaps,
}

impl Observer {
    pub(crate) fn open(bpffs: &Path) -> Result<Self, DataPathError> {
        let path = bpffs.join(PIN_DIRECTORY);
        if !path.exists() {
            return Err(DataPathError::NotPinned { path });
        }
        Ok(Self {
            maps: KernelMaps::open(bpffs)?,
        })
    }

    /// What the programs have counted.
    pub fn counters(&self) -> Result<Counters, DataPathError> {
        Ok(self.maps.counters()?)
    }

    /// Everything the maps hold.
    pub fn contents(&self) -> Result<DesiredMaps, DataPathError> {
        Ok(read_all(&self.maps)?)
    }

    /// One of the tables that the agent writes.
    pub fn entries<T: Table>(&self) -> Result<BTreeMap<T::Key, T::Value>, DataPathError> {
        Ok(self.maps.entries::<T>()?)
    }

    /// The connections that pass this node with a translation.
    pub fn connections(&self) -> Result<Vec<Connection>, DataPathError> {
        Ok(connections::connections(&self.maps)?)
    }

    /// The packets that policies have judged.
    pub fn policy_verdicts(&self) -> Result<Vec<(VerdictKey, u64)>, DataPathError> {
        Ok(self.maps.policy_verdicts()?)
    }

    /// The addresses that services with rules by DNS name have got for names.
    pub fn answers(&self) -> Result<Answers, DataPathError> {
        Ok(self.maps.answers()?)
    }

    /// The backends that this node has ejected.
    pub fn ejections(&self) -> Result<Vec<(EjectionKey, Mark)>, DataPathError> {
        Ok(self.maps.ejections()?)
    }

    /// How full the maps are.
    pub fn map_usage(&self) -> Result<UsageTable, DataPathError> {
        Ok(map_usage::read(&self.maps)?)
    }

    /// How full one part of the flow table is.
    pub fn flow_usage(&self, map: &'static str) -> Result<MapUsage, DataPathError> {
        Ok(map_usage::of_flows(&self.maps, map)?)
    }

    /// How many plans have been applied.
    pub fn generation(&self) -> Result<u64, DataPathError> {
        Ok(self.maps.meta()?.generation)
    }
}
