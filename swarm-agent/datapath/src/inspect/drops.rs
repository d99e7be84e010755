//! Streams dropped packets, for `datapath drops`.

use std::fmt;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use aya::maps::{Array, MapData, RingBuf};
use swarm_abi::maps::{Event, Watched, names};
use swarm_abi::verdict::{DropReason, Program};

use crate::error::{DataPathError, StoreError, failed};
use crate::inspect::observer::Observer;
use crate::maps::kernel::KernelMaps;

/// The packets that the programs drop while this exists. Its file descriptor is readable when there
/// are new ones.
pub struct Drops {
    maps: KernelMaps,
    events: RingBuf<MapData>,
}

impl Drops {
    /// Makes the programs of this host report what they drop.
    pub fn watch(bpffs: &Path) -> Result<Self, DataPathError> {
        let mut maps = Observer::open(bpffs)?.maps;
        let events = KernelMaps::open_one(bpffs, names::EVENTS)?;
        let events = RingBuf::try_from(events).map_err(failed(names::EVENTS, "open"))?;
        report(&mut maps, true)?;
        Ok(Self { maps, events })
    }
}

impl fmt::Debug for Drops {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Drops").finish_non_exhaustive()
    }
}

impl Iterator for Drops {
    type Item = DroppedPacket;

    /// The next packet, if one has been dropped.
    #[expect(
        unsafe_code,
        reason = "aya gives the records of a ring buffer as bytes"
    )]
    fn next(&mut self) -> Option<DroppedPacket> {
        let record = self.events.next()?;
        // SAFETY: the record is as long as said, and an event is plain data, which may be read from
        // any address.
        let event = (record.len() >= size_of::<Event>())
            .then(|| unsafe { record.as_ptr().cast::<Event>().read_unaligned() });
        event.map(DroppedPacket)
    }
}

impl AsFd for Drops {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.events.as_fd()
    }
}

impl Drop for Drops {
    fn drop(&mut self) {
        if let Err(error) = report(&mut self.maps, false) {
            tracing::warn!(%error, "cannot switch off drop events; the programs keep reporting every drop");
        }
    }
}

fn report(maps: &mut KernelMaps, wanted: bool) -> Result<(), StoreError> {
    let name = names::WATCHED;
    let mut map = Array::try_from(maps.map_mut(name)?).map_err(failed(name, "open"))?;
    let drops = wanted.into();
    (map.set(0, &Watched { drops }, 0)).map_err(failed(name, "write"))
}

/// One dropped packet, as a line of text.
#[derive(Debug, Clone, Copy)]
pub struct DroppedPacket(Event);

impl fmt::Display for DroppedPacket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Event {
            flow,
            ifindex,
            length,
            ..
        } = &self.0;
        let program = Program::from_index(self.0.program).map_or("?", Program::text);
        let reason = DropReason::from_index(self.0.reason).map_or("?", DropReason::text);
        let [from, to] = [(flow.src, flow.sport_be), (flow.dst, flow.dport_be)]
            .map(|(addr, port_be)| SocketAddr::new(addr.into(), u16::from_be(port_be)));
        write!(
            f,
            "{program} interface {ifindex}: {from} > {to} protocol {}, {length} bytes: {reason}",
            flow.proto
        )
    }
}
