//! VXLAN network identifiers (VNIs): the ingress network always has the one that the data path
//! knows it by. All others are allocated in ascending order, and used again only after the counter
//! has wrapped.

use swarm_abi::maps::{ENCRYPTED, INGRESS_VNI, LAST_VNI};
use swarm_model::{
    network_options,
    store::Draft,
    types::{FIRST_VNI, NetworkSpec},
};

use super::AllocationError;

/// The identifier of a new network.
pub(super) fn take(draft: &mut Draft<'_>, spec: &NetworkSpec) -> Result<u32, AllocationError> {
    if !spec.ingress {
        return next(draft, network_options::is_encrypted(&spec.options));
    }
    if draft.vni_taken(INGRESS_VNI) {
        return Err(AllocationError::NoVni);
    }
    Ok(INGRESS_VNI)
}

/// Takes the next free identifier and moves the cluster's cursor behind it. The data path knows
/// encrypted networks by a bit in theirs ([`ENCRYPTED`]); besides, both kinds are counted together.
fn next(draft: &mut Draft<'_>, encrypted: bool) -> Result<u32, AllocationError> {
    /// The last identifier without the bit, for which there is one with it as well.
    const LAST: u32 = LAST_VNI & !ENCRYPTED;
    let kind = if encrypted { ENCRYPTED } else { 0 };
    let mut cluster = draft.cluster().cloned().ok_or(AllocationError::NoVni)?;
    let span = LAST - FIRST_VNI + 1;
    let start = cluster.next_vni.clamp(FIRST_VNI, LAST) - FIRST_VNI;
    let mut candidates = (0..span).map(|step| FIRST_VNI + (start + step) % span);
    let number = candidates
        .find(|number| !draft.vni_taken(number | kind))
        .ok_or(AllocationError::NoVni)?;
    cluster.next_vni = if number == LAST {
        FIRST_VNI
    } else {
        number + 1
    };
    draft.put_cluster(cluster);
    Ok(number | kind)
}
