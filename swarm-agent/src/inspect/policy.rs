//! What the policies of this node say about packets, and what they have judged.

use std::net::IpAddr;

use swarm_abi::{Addr, maps::FlowKey};
use swarm_agent_core::datapath::{Answers, Policies};
use swarm_agent_datapath::{DataPathError, Observer};
use swarm_model::{agent_call::PolicyTraffic, assignments::Assignment, labels::policy::Party};

use super::names::Names;

impl Names {
    /// The policies in the node's assignments.
    pub(crate) fn policies(&self) -> Policies<'_> {
        Policies::of(&self.assigned)
    }

    /// The verdicts that the programs have counted. Rows with the same names are added up.
    pub(crate) fn policy_traffic(
        &self,
        observer: &Observer,
        answers: &Answers,
    ) -> Result<Vec<PolicyTraffic>, DataPathError> {
        let (policies, counted) = (self.policies(), observer.policy_verdicts()?);
        let rows = counted
            .iter()
            .filter_map(|(key, packets)| policies.describe(key, *packets, answers));
        Ok(PolicyTraffic::sum(rows))
    }

    /// What a policy says about the first packet of a connection, if there is one. The packet's
    /// destination is the real backend.
    pub(crate) fn verdict(
        &self,
        policies: &Policies<'_>,
        answers: &Answers,
        packet: &FlowKey,
    ) -> Option<String> {
        let endpoint = |addr: Addr| self.endpoints.get(&(packet.vni, addr));
        let (from, port) = (
            endpoint(packet.src),
            (packet.proto, u16::from_be(packet.dport_be)),
        );
        if let Some(to) = endpoint(packet.dst) {
            return policies.explain_incoming(from.ok_or_else(|| packet.src.into()), to, port);
        }
        let (from, address) = (from?, IpAddr::from(packet.dst));
        policies.explain_egress(from, port, answers, || {
            let is_peer = |it: &Assignment| {
                matches!(it, Assignment::Peer(it) | Assignment::ThisNode(it)
                    if it.data_path_addr == address || it.addresses.contains(&address))
            };
            if self.assigned.values().any(is_peer) {
                Party::Node(Some(address))
            } else {
                Party::Outside(Some(address))
            }
        })
    }
}
