//! Rebuilds the map of the tasks that use VIPs. The programs translate replies only for those.

use std::collections::BTreeSet;

use aya::maps::{Array, MapData};
use swarm_abi::maps::{EndpointKey, VipClient, names, vip_client};

use crate::error::{StoreError, failed};
use crate::maps::kernel::KernelMaps;
use crate::maps::store::MapStore as _;
use crate::maps::tables::Endpoints;

/// Marks the clients of existing flows, for a map that is younger than these.
pub(crate) fn restore(maps: &mut KernelMaps) -> Result<(), StoreError> {
    let mut clients = BTreeSet::new();
    for map in [names::VIP_FLOWS, names::VIP_UNCONFIRMED] {
        maps.for_each_flow(map, &mut |half| {
            clients.insert((half.key.vni, half.key.src));
        })?;
    }
    let endpoints = maps.entries::<Endpoints>()?;
    let name = names::VIP_CLIENTS;
    let map = maps.map_mut(name)?;
    let mut marks: Array<&mut MapData, VipClient> =
        Array::try_from(map).map_err(failed(name, "open"))?;
    for (vni, addr) in clients {
        if let Some(client) = endpoints.get(&EndpointKey { vni, addr }) {
            // The mark may also say that connections of the task's sockets were moved.
            let index = vip_client(client.ifindex);
            let used = marks.get(&index, 0).map_or(0, |it| it.used) | VipClient::TRANSLATES;
            let marked = marks.set(index, VipClient { used }, 0);
            marked.map_err(failed(name, "write"))?;
        }
    }
    Ok(())
}
