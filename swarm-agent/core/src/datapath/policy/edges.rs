//! The verdicts of policies in the terms of the traffic matrix.

use alloc::{format, string::String, vec::Vec};

use swarm_abi::maps::{
    PARTY_OUTSIDE, PEER_NODES, PEER_OUTSIDE, PEER_UNKNOWN, RULE_AUDITED, RULE_DENIED, VerdictKey,
};
use swarm_model::{
    labels::policy::{self, EGRESS, MODE, Verdict},
    matrix::VerdictPackets,
};

use super::{Policies, Scope};
use crate::datapath::party;

/// Every edge repeats the labels of its policy, so it gets only so many, of so many characters.
const MAX_LABELS: usize = 8;
const MAX_LABEL_LEN: usize = 200;

/// An end of judged traffic. Policies tell neither standalone containers nor nodes apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::datapath) enum End {
    Party(u32),
    AnyContainer,
    AnyNode,
}

impl Policies<'_> {
    /// The source, the destination and the verdict of a key, without packets. `None` if its policy,
    /// its rule or its peer is gone.
    pub(in crate::datapath) fn judged(
        &self,
        key: &VerdictKey,
    ) -> Option<([End; 2], VerdictPackets)> {
        let (scope, _) = self.with_number(key.traffic.policy)?;
        let peer = match key.traffic.peer {
            PEER_UNKNOWN => End::AnyContainer,
            PEER_NODES => End::AnyNode,
            PEER_OUTSIDE => End::Party(PARTY_OUTSIDE),
            peer => {
                let (id, _) = self.identities.iter().find(|it| *it.1 == peer)?;
                End::Party(party::of_service(id))
            }
        };
        let ends = match scope {
            Scope::Incoming(Some(id), _) => [peer, End::Party(party::of_service(id))],
            Scope::Incoming(None, _) => [peer, End::AnyContainer],
            Scope::Egress(id) | Scope::Internal(id) => [End::Party(party::of_service(id)), peer],
        };
        let (verdict, labels) = match key.rule {
            RULE_DENIED => (Verdict::Denied, self.labels(scope)),
            RULE_AUDITED => (Verdict::Audited, self.labels(scope)),
            rule => {
                let name = self.rule_name(key.traffic.policy, rule)?;
                (Verdict::Allowed(name), Vec::new())
            }
        };
        let verdict = VerdictPackets {
            verdict: verdict.name().into(),
            is_egress: !matches!(scope, Scope::Incoming(..)),
            rule: verdict.rule().into(),
            labels,
            packets: 0,
        };
        Some((ends, verdict))
    }

    /// The labels that make up a policy, as `KEY=VALUE`.
    fn labels(&self, scope: Scope<'_>) -> Vec<String> {
        let (service, network, is_egress) = match scope {
            Scope::Incoming(service, network) => (service, network, false),
            Scope::Egress(service) | Scope::Internal(service) => (Some(service), None, true),
        };
        let own = self.owners.iter().filter(|(id, _)| Some(**id) == service);
        let own = own.flat_map(|(_, it)| it.labels).filter(|(key, _)| {
            policy::is_label(key) && (*key == MODE || key.starts_with(EGRESS) == is_egress)
        });
        let own = own.map(|(key, value)| format!("{key}={value}"));
        let shared = self.networks.iter().filter(|(id, _)| Some(**id) == network);
        let shared = shared.flat_map(|(_, it)| {
            let (name, labels) = (&it.spec.annotations.name, &it.spec.annotations.labels);
            let labels = labels.iter().filter(|(key, _)| policy::is_label(key));
            labels.map(move |(key, value)| format!("network {name}: {key}={value}"))
        });
        own.chain(shared).take(MAX_LABELS).map(shorten).collect()
    }
}

fn shorten(mut label: String) -> String {
    if let Some((end, _)) = label.char_indices().nth(MAX_LABEL_LEN) {
        label.replace_range(end.., "...");
    }
    label
}
