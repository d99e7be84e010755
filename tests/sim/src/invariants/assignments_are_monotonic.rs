//! An agent never receives an older state than it has received before
//! (`docs/internals/consensus.md`, rule 7): a manager that was cut off and believes that it leads
//! would have it stop what was started since.

use swarm_model::id::NodeId;

/// A node is sent the state at `index`; `last` is the latest it received before.
pub(crate) fn check(last: &mut u64, node: &NodeId, index: u64) -> Result<(), String> {
    let before = *last;
    *last = before.max(index);
    if index >= before {
        return Ok(());
    }
    Err(format!(
        "node {node} is sent the state at {index} after that at {before}"
    ))
}
