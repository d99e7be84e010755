//! Has the running data plane compare its maps with the plan, and converts its report.

use swarm_agent_datapath::{Difference, DifferenceKind};
use swarm_model::agent_call::{MapDifference, Verification};

use crate::network::datapath::{DataPlane, DataPlaneError};

/// Compares the maps with the plan and repairs them.
pub(crate) async fn verify(plane: &DataPlane) -> Result<Verification, DataPlaneError> {
    let (report, repaired_total) = plane.verify().await?;
    let repair = report.repair.unwrap_or_default();
    Ok(Verification {
        compared: report.compared as u64,
        differing: report.differences.len() as u64,
        differences: report.differences.into_iter().map(difference).collect(),
        written: repair.written as u64,
        removed: repair.removed as u64,
        repaired_total: repaired_total as u64,
    })
}

fn difference(entry: Difference) -> MapDifference {
    let kind = match entry.kind {
        DifferenceKind::Missing => "missing",
        DifferenceKind::Changed => "changed",
        DifferenceKind::Unexpected => "unexpected",
        DifferenceKind::NoRoom => MapDifference::NO_ROOM,
    };
    MapDifference {
        kind: kind.to_owned(),
        map: entry.map.to_owned(),
        key: entry.key,
        found: entry.found,
        wanted: entry.wanted,
    }
}
