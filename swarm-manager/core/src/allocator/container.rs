//! Addresses of standalone containers on attachable networks.

use alloc::vec::Vec;

use swarm_model::{
    assignments::WantedNetwork,
    store::Draft,
    types::{Attachment, NetworkAttachmentConfig},
};

use super::{AllocationError, allocate_network, endpoint, ipam};

/// One attachment for each network, with its static addresses if it has some. Other addresses in
/// `before` are kept. After a failure no address is taken.
pub(crate) fn allocate_container(
    draft: &mut Draft<'_>,
    wanted: &[(NetworkAttachmentConfig, &WantedNetwork)],
    before: &[Attachment],
) -> Result<Vec<Attachment>, AllocationError> {
    let (mut fixed, mut chosen_ipv6) = (Vec::new(), Vec::new());
    for (config, request) in wanted {
        // The network may be so new that the leader has not made a step since.
        allocate_network(draft, &config.network)?;
        let network = draft.network(&config.network);
        let Some(network) = network.filter(|it| !it.spec.is_configured_by_nodes()) else {
            chosen_ipv6.push(None);
            continue;
        };
        let old = before.iter().find(|old| old.network == network.id);
        let mut ipv6 = request.ipv6;
        if let Some(address) = request
            .address
            .filter(|it| old.is_none_or(|old| old.address != *it))
        {
            let place = ipam::static_address(draft, network, address)?;
            ipv6 = ipv6.or_else(|| place.ipv6.map(|it| it.address));
            fixed.push(place);
        }
        let kept = |address| {
            old.and_then(|old| old.ipv6)
                .filter(|it| it.address == address)
        };
        let take =
            |address| kept(address).map_or_else(|| ipam::static_ipv6(draft, network, address), Ok);
        chosen_ipv6.push(ipv6.map(take).transpose()?);
    }
    fixed.extend_from_slice(before);
    let configs: Vec<_> = wanted.iter().map(|(config, _)| config.clone()).collect();
    let mut all = endpoint::attach(draft, &configs, &fixed, endpoint::Holder::Container)?;
    for (attachment, chosen) in all.iter_mut().zip(chosen_ipv6) {
        attachment.ipv6 = chosen.or(attachment.ipv6);
    }
    Ok(all)
}
