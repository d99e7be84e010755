//! Streams what the programs do with selected packets, for `datapath trace`.

use std::fmt;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use aya::maps::{Array, Map, MapData, RingBuf};
use swarm_abi::maps::{Step, Traced, names};

use crate::bpf::bpffs;
use crate::error::{DataPathError, StoreError, failed};
use crate::maps::kernel::KernelMaps;
use crate::maps::ring::split;

/// A trace of the programs of this host, which runs until it is dropped. Its file descriptor is
/// readable when there is something new.
pub struct Watch {
    pub(super) traced: Map,
    pub(super) records: RingBuf<MapData>,
    /// Two readers would take each other's records.
    _lock: File,
}

impl Watch {
    /// Makes the programs report the selected packets.
    pub fn open(bpffs: &Path, wanted: Traced) -> Result<Self, DataPathError> {
        let lock = lock(bpffs)?.ok_or(DataPathError::Watched)?;
        let records = KernelMaps::open_one(bpffs, names::STEPS)?;
        let records = RingBuf::try_from(records).map_err(failed(names::STEPS, "open"))?;
        let traced = KernelMaps::open_one(bpffs, names::TRACED)?;
        let mut watch = Self {
            traced,
            records,
            _lock: lock,
        };
        // An earlier reader may have been killed.
        report(&mut watch.traced, Traced::default())?;
        while watch.records.next().is_some() {}
        report(&mut watch.traced, wanted)?;
        Ok(watch)
    }
}

/// The lock on tracing; `None` while another process holds it.
fn lock(bpffs: &Path) -> Result<Option<File>, DataPathError> {
    let lock = File::open(bpffs).map_err(|source| bpffs::failed("open", bpffs, source))?;
    Ok(lock.try_lock().is_ok().then_some(lock))
}

/// Switches tracing off if its reader is gone. It costs time for every packet, and keeps the XDP
/// program from forwarding.
pub(crate) fn end_abandoned(bpffs: &Path) -> Result<(), DataPathError> {
    let mut traced = KernelMaps::open_one(bpffs, names::TRACED)?;
    // The lock is taken only then, or a reader that begins at this moment would be refused.
    if current(&traced)?.wanted != 0
        && let Some(_lock) = lock(bpffs)?
    {
        report(&mut traced, Traced::default())?;
    }
    Ok(())
}

pub(super) fn current(traced: &Map) -> Result<Traced, StoreError> {
    let map: Result<Array<_, Traced>, _> = traced.try_into();
    let now = map.and_then(|map| map.get(&0, 0));
    now.map_err(failed(names::TRACED, "read"))
}

pub(super) fn report(traced: &mut Map, wanted: Traced) -> Result<(), StoreError> {
    let map: Result<Array<_, Traced>, _> = traced.try_into();
    let mut map = map.map_err(failed(names::TRACED, "open"))?;
    map.set(0, &wanted, 0)
        .map_err(failed(names::TRACED, "write"))
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

impl Iterator for Watch {
    type Item = Step;

    /// The next step, if there is one already.
    fn next(&mut self) -> Option<Step> {
        split(&self.records.next()?).map(|(step, _)| step)
    }
}

impl AsFd for Watch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.records.as_fd()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Err(error) = report(&mut self.traced, Traced::default()) {
            tracing::warn!(%error, "cannot switch off tracing; the programs keep reporting packets");
        }
    }
}
