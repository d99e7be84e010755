//! Moves the flows into a new table under traffic, for another capacity.
//!
//! ```text
//! stage the table | copy all | set CONVERTING | copy | replace the programs | merge | commit | clear it
//! ```
//!
//! The programs are replaced hook by hook, so both tables are in use for a moment. Meanwhile
//! [`Meta::CONVERTING`] has the programs drop what they would reset. An agent that finds a staged table
//! discards it without that flag, and completes the migration with it.

pub(crate) mod capacity;
mod merge;
pub(crate) mod staging;

use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;

use swarm_abi::conntrack::table::Kind;
use swarm_abi::conntrack::timeout::Expiry;
use swarm_abi::maps::{Flow, Meta, names};

use crate::bpf::{bpffs, syscall};
use crate::error::{DataPathError, StoreError, io_failed};
use crate::maps::flow_table::{FlowTable, OpenTable};
use crate::maps::kernel::KernelMaps;

/// Visits every flow of a table, with its kind.
fn for_each_flow(
    table: &OpenTable<'_>,
    mut visit: impl FnMut(Kind, &Flow) -> io::Result<()>,
) -> io::Result<()> {
    table.for_all(|flow| match Kind::ALL.get(usize::from(flow.kind)) {
        Some(kind) => visit(*kind, flow),
        None => Ok(()),
    })
}

/// A migration that has begun.
#[derive(Debug)]
pub(crate) struct Migration {
    /// The table in which the running programs have their flows.
    former: FlowTable,
    expiry: Expiry,
    /// Whether programs may have used the new table, so that its records are more than copies.
    is_in_use: bool,
    /// A flow whose last packet is older has not changed since it was copied.
    since_s: u32,
}

impl Migration {
    /// Copies the flows, after which the programs must be replaced at once. `None` if they have the
    /// right table already.
    pub(crate) fn begin(
        bpffs: &Path,
        maps: &mut KernelMaps,
        expiry: Expiry,
    ) -> Result<Option<Self>, DataPathError> {
        let Some(former) = staging::committed(bpffs).filter(|_| staging::is_staged(bpffs)) else {
            return Ok(None);
        };
        let is_in_use = staging::is_converting(bpffs);
        let mut migration = Self {
            former,
            expiry,
            is_in_use,
            since_s: 0,
        };
        // Established flows come first, because they spread best in an empty table.
        let began_s = migration.copy(maps, Flow::is_established)?;
        migration.copy(maps, |flow| !flow.is_established())?;
        migration.since_s = began_s;
        for layout in bpffs::former_layouts(bpffs)? {
            hold_back_resets(&layout).map_err(io_failed(names::META, "write"))?;
        }
        maps.set_converting(true)?;
        migration.since_s = migration.copy(maps, |_| true)?;
        Ok(Some(migration))
    }

    /// Adds what the former programs have changed until they were replaced.
    pub(crate) fn finish(mut self, maps: &KernelMaps) -> Result<(), StoreError> {
        self.is_in_use = true;
        maps.wait_for_programs()?;
        self.copy(maps, |_| true).map(drop)
    }

    /// Copies the selected flows that may have changed. Returns [`Self::since_s`] for the next pass.
    fn copy(&self, maps: &KernelMaps, selects: fn(&Flow) -> bool) -> Result<u32, StoreError> {
        // A program may have read its clock in the second before.
        let began_s = syscall::monotonic_s().saturating_sub(1);
        let (table, mut missed) = (maps.flows()?, 0_usize);
        let former = self.former.open();
        let former = former.map_err(io_failed(names::FLOW_SETS, "map"))?;
        table.inherit_spill_ports(&former);
        let copied = for_each_flow(&former, |kind, flow| {
            if flow.seen_s >= self.since_s && selects(flow) && !self.has_expired(flow) {
                missed += usize::from(!self.place(&table, kind, flow)? && flow.is_established());
            }
            Ok(())
        });
        copied.map_err(io_failed(names::FLOW_RECORDS, "copy"))?;
        if missed > 0 {
            tracing::warn!(
                missed,
                "cannot copy all flows into the new table; their connections may be reset"
            );
        }
        Ok(began_s)
    }

    /// Established flows are left to the sweep, which probes them.
    fn has_expired(&self, flow: &Flow) -> bool {
        !flow.is_established()
            && self
                .expiry
                .is_unconfirmed_expired(&flow.forward().value, flow.proto)
    }

    /// Writes a flow into the new table. Returns `false` if it has found no room.
    fn place(&self, table: &OpenTable<'_>, kind: Kind, former: &Flow) -> io::Result<bool> {
        /// A program may take the chosen way first.
        const ATTEMPTS: usize = 4;
        let (key, mut flow) = (former.forward().key, *former);
        for _ in 0..ATTEMPTS {
            if let Some(present) = table.get(kind, &key)? {
                if self.is_in_use {
                    let Some(merged) = merge::merge(&flow, &present) else {
                        return Ok(true);
                    };
                    flow = merged;
                }
                table.remove(kind, &key, |_| true)?;
            }
            if table.insert(kind, &flow)? {
                return Ok(true);
            }
            if let Some(reply) = flow.reply() {
                let yields = |rival: &Flow| !self.is_in_use || merge::prevails(&flow, rival);
                table.free_reply_key(kind, &reply.key, yields)?;
            }
        }
        Ok(false)
    }
}

/// Sets [`Meta::CONVERTING`] for the programs of another layout. Their agent clears it after a rollback.
fn hold_back_resets(layout: &Path) -> io::Result<()> {
    let Ok(map) = bpffs::open_map_of::<Meta>(&layout.join(names::META)) else {
        return Ok(());
    };
    let mut meta: Meta = syscall::lookup(map.as_fd(), &0_u32)?.unwrap_or_default();
    meta.flags |= Meta::CONVERTING;
    syscall::update(map.as_fd(), &0_u32, &meta)
}
