//! Streams what the programs do with selected packets, or copies of these, for `datapath trace` and
//! `datapath capture`.

use std::fmt;
use std::fs::File;
use std::marker::PhantomData;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use aya::maps::{Array, Map, MapData, RingBuf};
use swarm_abi::maps::{Frame, Step, Traced, names};

use crate::bpf::bpffs;
use crate::error::{DataPathError, StoreError, failed};
use crate::maps::kernel::KernelMaps;

/// A record in a ring buffer: a step of a trace, or a captured frame.
pub trait Record: Copy {
    /// The ring buffer that the programs write it to.
    const MAP: &'static str;
}

impl Record for Step {
    const MAP: &'static str = names::STEPS;
}

impl Record for Frame {
    const MAP: &'static str = names::FRAMES;
}

/// What the programs of this host do with packets, or the packets, while this exists. Its file
/// descriptor is readable when there is something new.
pub struct Watch<R> {
    traced: Map,
    records: RingBuf<MapData>,
    kind: PhantomData<R>,
    /// Two readers would take each other's records.
    _lock: File,
}

impl<R: Record> Watch<R> {
    /// Makes the programs report the selected packets.
    pub fn open(bpffs: &Path, wanted: Traced) -> Result<Self, DataPathError> {
        let lock = lock(bpffs)?.ok_or(DataPathError::Watched)?;
        let records = KernelMaps::open_one(bpffs, R::MAP)?;
        let records = RingBuf::try_from(records).map_err(failed(R::MAP, "open"))?;
        let traced = KernelMaps::open_one(bpffs, names::TRACED)?;
        let kind = PhantomData;
        let mut watch = Self {
            traced,
            records,
            kind,
            _lock: lock,
        };
        // An earlier reader may have been killed.
        report(&mut watch.traced, Traced::default())?;
        watch.by_ref().for_each(drop);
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
    let map: Result<Array<_, Traced>, _> = (&traced).try_into();
    let now = map.and_then(|map| map.get(&0, 0));
    // The lock is taken only then, or a reader that begins at this moment would be refused.
    if now.map_err(failed(names::TRACED, "read"))?.wanted != 0
        && let Some(_lock) = lock(bpffs)?
    {
        report(&mut traced, Traced::default())?;
    }
    Ok(())
}

fn report(traced: &mut Map, wanted: Traced) -> Result<(), StoreError> {
    let map: Result<Array<_, Traced>, _> = traced.try_into();
    let mut map = map.map_err(failed(names::TRACED, "open"))?;
    map.set(0, wanted, 0)
        .map_err(failed(names::TRACED, "write"))
}

impl<R> fmt::Debug for Watch<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

impl<R: Record> Iterator for Watch<R> {
    type Item = R;

    /// The next record, if there is one already.
    #[expect(
        unsafe_code,
        reason = "aya gives the records of a ring buffer as bytes"
    )]
    fn next(&mut self) -> Option<R> {
        let record = self.records.next()?;
        // SAFETY: the record is as long as said, and a record is plain data, which may be read from
        // any address.
        (record.len() >= size_of::<R>())
            .then(|| unsafe { record.as_ptr().cast::<R>().read_unaligned() })
    }
}

impl<R> AsFd for Watch<R> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.records.as_fd()
    }
}

impl<R> Drop for Watch<R> {
    fn drop(&mut self) {
        if let Err(error) = report(&mut self.traced, Traced::default()) {
            tracing::warn!(%error, "cannot switch off tracing; the programs keep reporting packets");
        }
    }
}
