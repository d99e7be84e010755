//! The maps of a capture: its filter, and the frames that the programs copy.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use aya::maps::{HashMap, Map, MapData};
use swarm_abi::maps::{CaptureKey, CaptureValue, Frame, Traced, names};

use super::trace::{Watch, current, report};
use crate::error::{DataPathError, failed};
use crate::maps::kernel::KernelMaps;
use crate::maps::ring::split;

/// The content of the map `captured`.
pub type Entries = BTreeMap<CaptureKey, CaptureValue>;

/// Takes the node's lock on tracing. Nothing is copied before [`Filter::set`].
pub fn open(bpffs: &Path, wanted: Traced) -> Result<(Filter, Frames), DataPathError> {
    let frames = Frames(Watch::open(bpffs, Traced::default())?);
    let map = HashMap::try_from(KernelMaps::open_one(bpffs, names::CAPTURED)?);
    let map = map.map_err(failed(names::CAPTURED, "open"))?;
    let entries: Result<Entries, _> = map.iter().collect(); // those of the last capture
    let filter = Filter {
        entries: entries.map_err(failed(names::CAPTURED, "read"))?,
        map,
        traced: KernelMaps::open_one(bpffs, names::TRACED)?,
        pending: Some(wanted),
    };
    Ok((filter, frames))
}

/// Selects the packets. It must not outlive its [`Frames`].
#[derive(Debug)]
pub struct Filter {
    map: HashMap<MapData, CaptureKey, CaptureValue>,
    entries: Entries,
    traced: Map,
    /// The settings, until the capture is switched on.
    pending: Option<Traced>,
}

impl Filter {
    /// Replaces the addresses and ports. The capture is switched on once each side has some, so a
    /// node that has nothing to copy keeps its flow cache.
    pub fn set(&mut self, entries: Entries) -> Result<(), DataPathError> {
        for key in self.entries.keys().filter(|key| !entries.contains_key(key)) {
            let removed = self.map.remove(key);
            removed.map_err(failed(names::CAPTURED, "delete"))?;
        }
        for (key, value) in &entries {
            if self.entries.get(key) != Some(value) {
                let written = self.map.insert(key, value, 0);
                written.map_err(failed(names::CAPTURED, "write"))?;
            }
        }
        let flags = entries.values().fold(0, |all, value| all | value.flags);
        self.entries = entries;
        if let Some(wanted) = self.pending.take_if(|it| flags & it.sides == it.sides) {
            report(&mut self.traced, wanted)?;
        }
        Ok(())
    }
}

/// The copied packets. Dropping it switches the capture off. Its file descriptor is readable when
/// there is something new.
#[derive(Debug)]
pub struct Frames(Watch);

impl Frames {
    /// The number of frames for which the ring buffer has had no room.
    pub fn lost(&self) -> Result<u64, DataPathError> {
        Ok(current(&self.0.traced)?.lost)
    }

    /// Switches the capture off. The buffered frames and the count of lost ones stay readable.
    pub fn stop(&mut self) -> Result<(), DataPathError> {
        let off = Traced {
            wanted: 0,
            ..current(&self.0.traced)?
        };
        Ok(report(&mut self.0.traced, off)?)
    }
}

impl Iterator for Frames {
    type Item = (Frame, Vec<u8>);

    /// The next frame, if there is one already.
    fn next(&mut self) -> Option<Self::Item> {
        let record = self.0.records.next()?;
        let (frame, bytes) = split::<Frame>(&record)?;
        Some((frame, bytes.get(..frame.copied as usize)?.to_vec()))
    }
}

impl AsFd for Frames {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
