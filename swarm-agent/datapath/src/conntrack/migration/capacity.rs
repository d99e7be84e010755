//! Chooses the flow table of an agent that starts: the pinned one, or a new one of another capacity.

use std::io;
use std::path::Path;

use swarm_abi::conntrack::table::{FlowLayout, Kind};
use swarm_abi::maps::names;

use super::{for_each_flow, staging};
use crate::error::{DataPathError, StoreError, io_failed};
use crate::maps::flow_table::FlowTable;
use crate::programs::sizes::Sizes;

/// The table for the programs.
#[derive(Debug)]
pub(crate) struct TableChoice {
    pub(crate) layout: FlowLayout,
    /// Whether an interrupted migration has dictated it, whatever capacity is wanted now.
    pub(crate) is_resumed: bool,
    /// The reason for which its capacity is not the one that the operator has asked for.
    pub(crate) warning: Option<String>,
}

/// `option` is the operator's capacity.
pub(crate) fn choose(bpffs: &Path, option: Option<u32>) -> Result<TableChoice, DataPathError> {
    if let Some(layout) = staging::recover(bpffs)? {
        return Ok(TableChoice {
            layout,
            is_resumed: true,
            warning: None,
        });
    }
    let former = staging::committed(bpffs);
    let pinned = former.as_ref().map_or_default(FlowTable::layout);
    let sizes = Sizes::of_host();
    let wanted = option.unwrap_or_else(|| sizes.default_flows());
    let is_unchanged = pinned.sets == FlowLayout::sets_for(wanted);
    let capacities = Capacities {
        wanted,
        affordable: sizes.most_flows(),
        present: Kind::Port.capacity(pinned.sets),
        needed: former
            .filter(|_| !is_unchanged)
            .as_ref()
            .map_or(Ok(0), needed)?,
    };
    let (capacity, reason) = capacities.decide();
    let sets = FlowLayout::sets_for(capacity);
    let warning = |reason| {
        format!(
            "the flow table holds {capacity} connections, not the {wanted} of --conntrack-max: {reason}"
        )
    };
    Ok(TableChoice {
        layout: if sets == pinned.sets {
            pinned
        } else {
            new_layout(sets)?
        },
        is_resumed: false,
        warning: reason.map(warning),
    })
}

const TOO_LARGE: &str = "this host has too little memory for more";
const TOO_SMALL: &str = "more were open when the agent started, and its next start tries again";

/// Numbers of connections, as `--conntrack-max` counts them.
#[derive(Debug, Clone, Copy)]
struct Capacities {
    wanted: u32,
    affordable: u32,
    /// The capacity of the pinned table; 0 if there is none.
    present: u32,
    /// The least that holds the established flows.
    needed: u32,
}

impl Capacities {
    /// The capacity, and why it is not the wanted one.
    fn decide(self) -> (u32, Option<&'static str>) {
        let capacity = self.wanted.min(self.affordable);
        if self.needed <= capacity {
            (capacity, (capacity < self.wanted).then_some(TOO_LARGE))
        } else if self.present > capacity {
            (self.present, Some(TOO_SMALL))
        } else {
            // With room for those that open during the migration.
            (self.needed + self.needed / 4, Some(TOO_SMALL))
        }
    }
}

fn needed(former: &FlowTable) -> Result<u32, StoreError> {
    let mut established = [0_u32; 3];
    let former = former.open().map_err(io_failed(names::FLOW_SETS, "map"))?;
    let counted = for_each_flow(&former, |kind, flow| {
        established[kind as usize] += u32::from(flow.is_established());
        Ok(())
    });
    counted.map_err(io_failed(names::FLOW_RECORDS, "read"))?;
    let [vip, port, nat] = established;
    Ok(port.max(nat).max(2 * vip)) // VIPs have half of the capacity
}

fn new_layout(sets: u32) -> Result<FlowLayout, StoreError> {
    let mut layout = FlowLayout::seeded(sets, 0);
    for word in &mut layout.secret {
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()));
        *word = random.map_err(io_failed(names::FLOW_LAYOUT, "draw a secret for"))?;
    }
    Ok(layout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_the_wanted_capacity_unless_the_flows_or_the_memory_forbid_it() {
        for (wanted, present, needed, expected) in [
            (800, 400, 450, (800, None)),
            (200, 400, 200, (200, None)),
            (200, 400, 201, (400, Some(TOO_SMALL))),
            (200, 0, 400, (500, Some(TOO_SMALL))),
            (9_000, 400, 10, (1_000, Some(TOO_LARGE))),
        ] {
            let capacities = Capacities {
                wanted,
                affordable: 1_000,
                present,
                needed,
            };
            assert_eq!(capacities.decide(), expected, "{capacities:?}");
        }
    }
}
