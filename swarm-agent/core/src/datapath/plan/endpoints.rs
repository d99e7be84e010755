//! The entries of `endpoints`. An address belongs to the endpoint of another node if there is one,
//! or else to an interface of this one. The entries for IPv6 are copies of the finished ones for
//! IPv4, so that every flag holds for both families.

use alloc::collections::{BTreeMap, BTreeSet};
use core::mem::take;

use swarm_abi::{
    Addr,
    maps::{EndpointKey, EndpointValue},
};

use super::draft::Draft;

#[derive(Debug, Default)]
pub(super) struct EndpointEntries {
    /// Those of this node's interfaces.
    local: BTreeMap<EndpointKey, EndpointValue>,
    /// Each IPv6 address with the IPv4 address of its endpoint. There are two for a moment if the
    /// managers have given away the address of an interface that is still here.
    twins: BTreeSet<(EndpointKey, Addr)>,
}

impl EndpointEntries {
    /// Begins with the entries of this node's interfaces, which the draft has for IPv4.
    pub(super) fn new(draft: &mut Draft) -> Self {
        let mut entries = Self {
            local: take(&mut draft.maps.endpoints),
            twins: BTreeSet::new(),
        };
        for key in entries.local.clone().into_keys() {
            if key.addr.is_v4() {
                entries.set(key, None, 0, draft);
            } else {
                entries.write_twin(key, draft);
            }
        }
        entries
    }

    /// Plans an IPv4 address and its twin, with the flags that the endpoint's service adds.
    pub(super) fn set(
        &mut self,
        key: EndpointKey,
        remote: Option<EndpointValue>,
        flags: u32,
        draft: &mut Draft,
    ) {
        let value = remote.or_else(|| self.local.get(&key).copied());
        let value = value.map(|it| EndpointValue {
            flags: it.flags | flags,
            ..it
        });
        let former = draft.set(|maps| &mut maps.endpoints, key, value);
        if former == value {
            return;
        }
        let twin = |value: Option<EndpointValue>| {
            let addr = value.map(|it| it.other).filter(|it| !it.is_none())?;
            Some(EndpointKey { addr, ..key })
        };
        if let Some(twin) = twin(former) {
            self.twins.remove(&(twin, key.addr));
            self.write_twin(twin, draft);
        }
        if let Some(twin) = twin(value) {
            self.twins.insert((twin, key.addr));
            self.write_twin(twin, draft);
        }
    }

    fn write_twin(&self, key: EndpointKey, draft: &mut Draft) {
        let owners = self.twins.range((key, Addr::NONE)..);
        let owner = owners.take_while(|(twin, _)| *twin == key).last();
        let twin = owner.and_then(|&(_, addr)| {
            let value = draft.maps.endpoints.get(&EndpointKey { addr, ..key })?;
            Some(EndpointValue {
                other: addr,
                ..*value
            })
        });
        let value = twin.or_else(|| self.local.get(&key).copied());
        draft.set(|maps| &mut maps.endpoints, key, value);
    }
}
