//! The names to which allowed answers refer: the targets of CNAME, SRV, MX and HTTPS records. A
//! client may look those up, and their addresses count as those of the allowed name.
//!
//! A target is stored as one more address of that name, so that it shares the table, the limit and
//! the expiry of the answers.

use alloc::{string::String, vec::Vec};
use core::net::IpAddr;

use swarm_abi::Addr;
use swarm_model::id::ServiceId;

use super::{Answers, DomainRules, Lookup, answers::name_of};

/// The first byte of IPv6 multicast addresses, which no rule by name opens.
const MULTICAST: u8 = 0xff;
/// The most referring names under which one reply is recorded. Thousands can share a target.
const MAX_REFERRERS: usize = 8;

/// The address that stands for a target. The hash is cryptographic, because a task that found a
/// collision could send data out in a query.
pub fn target_address(target: &str) -> IpAddr {
    let mut octets = [0; 16];
    let mut hasher = blake3::Hasher::new();
    hasher.update(target.as_bytes());
    hasher.finalize_xof().fill(&mut octets);
    octets[0] = MULTICAST;
    octets.into()
}

pub(super) fn is_target(addr: Addr) -> bool {
    matches!(IpAddr::from(addr), IpAddr::V6(address) if address.is_multicast())
}

impl Answers {
    /// The names under which a reply for `name` is recorded, each with its treatment: the name
    /// itself, and those whose answers have referred to it.
    pub fn recorded_as(
        &self,
        rules: &DomainRules,
        service: &ServiceId,
        name: &str,
    ) -> Vec<(String, Lookup)> {
        let referring = self.with_address(service, target_address(name).into());
        let mut referrers: Vec<_> = referring
            .map(|value| (rules.lookup(service, name_of(value)), value))
            .filter(|(lookup, _)| *lookup == Lookup::Grant || rules.is_audited(service))
            .collect();
        referrers.sort_by_key(|(_, value)| (value.resolved_s, value.resolved_ns));

        let latest = referrers.into_iter().rev().take(MAX_REFERRERS);
        let all = latest.map(|(lookup, value)| (name_of(value), lookup));
        all.chain([(name, rules.lookup(service, name))])
            .filter(|(_, lookup)| matches!(lookup, Lookup::Grant | Lookup::Observe))
            .map(|(name, lookup)| (name.into(), lookup))
            .collect()
    }
}
