//! The DNS names behind denials: the lookups that a resolver has refused, and the names of denied
//! addresses.

use alloc::{collections::BTreeMap, format, string::String, vec, vec::Vec};
use core::time::Duration;

use swarm_abi::maps::{RULE_DENIED, VerdictKey};
use swarm_model::{
    agent_call::PolicyTraffic,
    id::ServiceId,
    labels::policy::{Party, Verdict},
    types::Denial,
};

use super::{
    answers::Answers,
    domains::{DomainRules, Lookup},
    report::ports,
};

/// The most names that are kept of one service. The least recent one makes room.
const MAX_NAMES: usize = 64;
const OUTSIDE: &str = "outside";

/// The refused queries by service and name: their number, and the time of the last.
#[derive(Debug, Default)]
pub struct RefusedLookups(BTreeMap<ServiceId, BTreeMap<String, (u64, Duration)>>);

impl RefusedLookups {
    /// Counts a query.
    pub fn count(&mut self, service: &ServiceId, name: &str, now: Duration) {
        let own = self.0.entry(service.clone()).or_default();
        let (queries, last) = own.entry(name.into()).or_default();
        (*queries, *last) = (*queries + 1, now);
        if own.len() > MAX_NAMES
            && let Some((oldest, _)) = own.iter().min_by_key(|(_, (_, last))| *last)
        {
            own.remove(&oldest.clone());
        }
    }

    /// Forgets the services that have no rules by name any more.
    pub fn follow(&mut self, rules: &DomainRules) {
        self.0.retain(|id, _| rules.services.contains_key(id));
    }

    /// The rows of `policy ls`.
    pub fn rows(&self, rules: &DomainRules) -> Vec<PolicyTraffic> {
        let row = |(id, name, (queries, _)): (_, &String, (u64, _))| {
            Some(PolicyTraffic {
                source: rules.service_name(id)?.into(),
                destination: OUTSIDE.into(),
                names: vec![name.clone()],
                is_egress: true,
                protocol: PolicyTraffic::LOOKUP.into(),
                verdict: Verdict::Denied.name().into(),
                packets: queries,
                ..PolicyTraffic::default()
            })
        };
        self.all().filter_map(row).collect()
    }

    /// The names that were refused after `since`, and still would be.
    pub fn denials(&self, rules: &DomainRules, since: Duration) -> Vec<Denial> {
        let denial = |(id, name, (_, last)): (_, &String, (_, Duration))| {
            (last >= since && rules.lookup(id, name) == Lookup::Deny).then_some(Denial {
                source: rules.service_name(id)?.into(),
                destination: OUTSIDE.into(),
                dns_name: name.clone(),
            })
        };
        self.all().filter_map(denial).collect()
    }

    fn all(&self) -> impl Iterator<Item = (&ServiceId, &String, (u64, Duration))> {
        (self.0.iter()).flat_map(|(id, own)| own.iter().map(move |(name, it)| (id, name, *it)))
    }
}

impl Answers {
    /// Adds to a denied connection the name for which its service has got the address.
    pub fn name_denial(
        &self,
        rules: &DomainRules,
        verdicts: &[(VerdictKey, u64)],
        denial: &mut Denial,
    ) -> Option<()> {
        let mut services = rules.services.iter();
        let (id, own) = services.find(|(_, it)| it.source.name == denial.source)?;
        let mut keys = verdicts.iter().map(|(key, _)| key);
        denial.dns_name = keys.find_map(|key| {
            let port = u16::from_be(key.traffic.port_be);
            let (protocol, ports) = ports(key.traffic.proto, port);
            let is_it = (key.traffic.policy, key.rule) == (own.source.number, RULE_DENIED)
                && denial.destination == format!("{OUTSIDE}:{port}/{protocol}");
            let is_denied =
                |it: &String| own.policy.judge(Party::Named(it), ports) == Verdict::Denied;
            (is_it.then(|| self.names(id, key.addr))?.into_iter()).find(is_denied)
        })?;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_names_displaces_only_the_least_recent_ones_of_its_own_service() {
        let [flooding, other] = ["1", "2"].map(|it| it.repeat(25).parse::<ServiceId>().unwrap());
        let mut refused = RefusedLookups::default();
        refused.count(&other, "old.test", Duration::ZERO);
        for number in 0..200 {
            let now = Duration::from_secs(number);
            refused.count(&flooding, &format!("n{number}.test"), now);
            refused.count(&flooding, "api.test", now);
        }
        let queries = |name: &str| refused.all().find(|it| it.1 == name).map(|it| it.2.0);
        assert_eq!(refused.all().count(), MAX_NAMES + 1);
        assert_eq!(
            ["old.test", "api.test", "n136.test", "n137.test"].map(queries),
            [Some(1), Some(200), None, Some(1)]
        );
    }
}
