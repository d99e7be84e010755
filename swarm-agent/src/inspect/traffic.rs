//! The counters and open connections of each service and backend.

use std::collections::BTreeMap;

use swarm_abi::maps::ServiceStats;
use swarm_agent_datapath::{DataPathError, inspect::connections::State};
use swarm_model::agent_call::ServiceTraffic;

use super::{Inspector, names::ServiceOn};

impl Inspector {
    /// The totals of each backend. A connection counts on its ingress node, and not again on the
    /// node to which it is forwarded.
    pub(crate) fn traffic(&self) -> Result<Vec<ServiceTraffic>, DataPathError> {
        let mut counted = self.names.counted(&self.observer)?;
        let ports = self.ports()?;
        let mut open: BTreeMap<(ServiceOn, u32), u64> = BTreeMap::new();
        for one in self.observer.connections()? {
            if one.state == State::Open
                && !one.is_forwarded
                && let Some(on) = self.service(&one, &ports)
            {
                *open
                    .entry((on.clone(), one.translated.addr.to_be32()))
                    .or_default() += 1;
            }
        }
        let ejected = self.names.ejected(&self.observer)?;
        for key in open.keys().chain(&ejected) {
            counted.entry(key.clone()).or_insert(ServiceStats::ZERO);
        }
        let reading = counted.into_iter().map(|(key, stats)| {
            let [task, address] = self.names.backend(&key.0, key.1);
            ServiceTraffic {
                open: open.get(&key).copied().unwrap_or_default(),
                ejected: ejected.contains(&key).into(),
                service: key.0.service,
                network: key.0.network,
                task,
                address,
                new: stats.new_flows,
                packets: stats.packets,
                bytes: stats.bytes,
                refused: stats.no_backend,
                requests: stats.requests,
                handshakes: stats.handshakes,
                handshake_nanos: stats.handshake_ns,
            }
        });
        Ok(reading.collect())
    }
}
