//! The pins of a new flow table, beside those of the table in use. An agent may be killed after any
//! step.

use std::fs;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use swarm_abi::conntrack::table::FlowLayout;
use swarm_abi::maps::{Meta, names};

use crate::bpf::{bpffs, syscall};
use crate::error::DataPathError;
use crate::maps::flow_table::FlowTable;

/// The table under the usual names.
pub(super) fn committed(bpffs: &Path) -> Option<FlowTable> {
    FlowTable::at(|map| bpffs::committed_pin(bpffs, map)).ok()
}

pub(super) fn is_staged(bpffs: &Path) -> bool {
    bpffs::staged_pin(bpffs, names::FLOW_LAYOUT).exists()
}

/// Whether an agent has begun to replace the programs, and has not finished.
pub(crate) fn is_converting(bpffs: &Path) -> bool {
    let map = bpffs::open_map_of::<Meta>(&bpffs::pin_of(bpffs, names::META));
    let meta = map.and_then(|map| syscall::lookup::<_, Meta>(map.as_fd(), &0_u32));
    matches!(meta, Ok(Some(meta)) if meta.flags & Meta::CONVERTING != 0)
}

/// Cleans up after the last agent. Returns the layout of the table whose migration must be completed.
pub(super) fn recover(bpffs: &Path) -> Result<Option<FlowLayout>, DataPathError> {
    match FlowTable::pinned(bpffs) {
        Ok(table) if is_converting(bpffs) => return Ok(Some(table.layout())),
        Ok(_) if committed(bpffs).is_none() => rename(bpffs)?,
        Ok(_) | Err(_) => {}
    }
    for map in names::FLOW_TABLE.into_iter().rev() {
        bpffs::unpin(&bpffs::staged_pin(bpffs, map))?;
    }
    Ok(None)
}

/// Gives a staged table the usual names, and makes each of the six old names a further pin of its
/// records. That frees the former maps.
pub(crate) fn commit(bpffs: &Path) -> Result<(), DataPathError> {
    if is_staged(bpffs) {
        rename(bpffs)?;
    }
    let records = bpffs::pin_of(bpffs, names::FLOW_RECORDS);
    let inode = |pin: &Path| fs::metadata(pin).map(|it| it.ino()).ok();
    for pin in names::FLOWS.map(|name| records.with_file_name(name)) {
        if inode(&pin) != inode(&records) {
            bpffs::unpin(&pin)?;
            fs::hard_link(&records, &pin).map_err(|source| bpffs::failed("pin", &pin, source))?;
        }
    }
    Ok(())
}

/// The former layout goes first and the new one comes last, so no mix of two tables has a layout.
fn rename(bpffs: &Path) -> Result<(), DataPathError> {
    bpffs::unpin(&bpffs::committed_pin(bpffs, names::FLOW_LAYOUT))?;
    for map in [names::FLOW_RECORDS, names::FLOW_SETS, names::FLOW_LAYOUT] {
        let (from, to) = (
            bpffs::staged_pin(bpffs, map),
            bpffs::committed_pin(bpffs, map),
        );
        if from.exists() {
            fs::rename(from, &to).map_err(|source| bpffs::failed("pin", &to, source))?;
        }
    }
    Ok(())
}
