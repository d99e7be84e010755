//! Addresses of standalone containers on attachable networks.

use alloc::vec::Vec;
use core::net::Ipv4Addr;

use super::{AllocationError, allocate_network, endpoint, ipam};
use crate::{
    model::{Attachment, NetworkAttachmentConfig},
    store::Draft,
};

/// One attachment for each network, with its static address if it has one. Other addresses in
/// `before` are kept. After a failure no address is taken.
pub(crate) fn allocate_container(
    draft: &mut Draft<'_>,
    wanted: &[(NetworkAttachmentConfig, Option<Ipv4Addr>)],
    before: &[Attachment],
) -> Result<Vec<Attachment>, AllocationError> {
    let mut fixed = Vec::new();
    for (config, address) in wanted {
        // The network may be so new that the leader has not made a step since.
        allocate_network(draft, &config.network)?;
        let (Some(address), Some(network)) = (*address, draft.network(&config.network)) else {
            continue;
        };
        let is_own = |old: &Attachment| old.network == network.id && old.address == address;
        if !before.iter().any(is_own) && !network.spec.is_configured_by_nodes() {
            fixed.push(Attachment {
                network: network.id.clone(),
                address,
                prefix_len: ipam::check_static(draft, network, address)?,
                aliases: Vec::new(),
            });
        }
    }
    fixed.extend_from_slice(before);
    let configs: Vec<_> = wanted.iter().map(|(config, _)| config.clone()).collect();
    endpoint::attach(draft, &configs, &fixed, endpoint::Holder::Container)
}
