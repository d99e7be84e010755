//! The addresses that services have got for DNS names. The grants follow from these and the rules,
//! so a new rule covers earlier lookups, and a removed one takes only its own grants along.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::{net::IpAddr, time::Duration};

use swarm_abi::{
    Addr,
    maps::{Answer, AnswerKey, AnswerValue, GrantKey, GrantValue},
};
use swarm_model::{hash, id::ServiceId};

use super::{
    domains::{DomainRules, ServiceRules},
    targets::is_target,
};

/// The most answers of one service on a node.
pub const MAX_ANSWERS: usize = 4096;
/// How many of them an eviction leaves. It reads all flows, so it makes room for many lookups.
const KEPT_ANSWERS: usize = MAX_ANSWERS / 4 * 3;
/// How many of the oldest answers for a connected server and a rule are evicted last. One of them
/// is probably the connection's name, which a narrower rule needs later.
const EARLY_ANSWERS: usize = 16;
/// How long an answer outlasts its last use. Many clients ignore the TTL.
pub(super) const IDLE_S: u32 = 3600;
/// How long an expired answer waits for a name server's reply to its renewal.
const RENEWAL_TIMEOUT_S: u32 = 24 * 3600;

/// Entries of `policy_grants`.
pub type Grants = BTreeMap<GrantKey, GrantValue>;
/// The servers to which a connection is open, each with the egress policy of its client.
pub type OpenServers = BTreeSet<(u32, Addr)>;

/// The entries of `dns_answers`, by service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answers(BTreeMap<[u8; 8], BTreeMap<AnswerKey, AnswerValue>>);

/// An address in a DNS reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resolved<'a> {
    /// The name that was queried.
    pub name: &'a str,
    /// An IPv4-mapped address counts as IPv4.
    pub address: IpAddr,
    /// The record's TTL.
    pub ttl_s: u32,
}

/// An answer that is unused and past its TTL, or whose service has no rules by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The answer's key.
    pub key: AnswerKey,
    /// The answer's server, as [`OpenServers`] has it.
    pub server: (u32, Addr),
    /// Whether it stays if its name still has the address.
    pub is_renewable: bool,
}

pub(super) fn service_key(service: &ServiceId) -> [u8; 8] {
    hash::of_bytes(&[service.as_str().as_bytes()]).to_be_bytes()
}

pub(super) fn name_of(value: &AnswerValue) -> &str {
    let name = value.name.split(|byte| *byte == 0).next();
    name.and_then(|it| str::from_utf8(it).ok()).unwrap_or("")
}

impl FromIterator<(AnswerKey, AnswerValue)> for Answers {
    fn from_iter<I: IntoIterator<Item = (AnswerKey, AnswerValue)>>(entries: I) -> Self {
        let mut all = Self::default();
        (entries.into_iter()).for_each(|(key, value)| all.insert(key, value));
        all
    }
}

impl DomainRules {
    /// The entries of both maps for an address that a service gets now.
    pub fn entries(
        &self,
        service: &ServiceId,
        resolved: Resolved<'_>,
        now: Duration,
    ) -> ((AnswerKey, AnswerValue), Vec<(GrantKey, GrantValue)>) {
        let (name, address) = (resolved.name, resolved.address.to_canonical());
        let now_s = u32::try_from(now.as_secs()).unwrap_or(u32::MAX);
        let key = AnswerKey {
            prefix_len: Answer::BITS,
            answer: Answer {
                service: service_key(service),
                addr: address.into(),
                name_hash: hash::of_bytes(&[name.as_bytes()]).to_be_bytes(),
            },
        };
        let mut value = AnswerValue {
            resolved_s: now_s,
            resolved_ns: now.subsec_nanos(),
            ttl_s: resolved.ttl_s,
            name: [0; 256],
        };
        (value.name.iter_mut().zip(name.bytes())).for_each(|(place, byte)| *place = byte);
        let rules = self.services.get(service);
        let grants = rules.map(|it| self.grants(it, (name, address), now_s));
        ((key, value), grants.unwrap_or_default())
    }
}

impl Answers {
    /// Adds or renews an answer.
    pub fn insert(&mut self, key: AnswerKey, value: AnswerValue) {
        let own = self.0.entry(key.answer.service).or_default();
        own.insert(key, value);
    }

    /// Removes an answer.
    pub fn remove(&mut self, key: &AnswerKey) {
        if let Some(own) = self.0.get_mut(&key.answer.service) {
            own.remove(key);
        }
    }

    /// Whether an answer fits within [`MAX_ANSWERS`].
    pub fn has_room_for(&self, key: &AnswerKey) -> bool {
        let own = self.0.get(&key.answer.service);
        own.is_none_or(|own| own.len() < MAX_ANSWERS || own.contains_key(key))
    }

    fn of(&self, service: &ServiceId) -> impl Iterator<Item = (&AnswerKey, &AnswerValue)> {
        self.0.get(&service_key(service)).into_iter().flatten()
    }

    /// Whether a service has [`MAX_ANSWERS`].
    pub fn is_full(&self, service: &ServiceId) -> bool {
        let own = self.0.get(&service_key(service));
        own.is_some_and(|own| own.len() >= MAX_ANSWERS)
    }

    pub(super) fn get(&self, key: &AnswerKey) -> Option<&AnswerValue> {
        self.0.get(&key.answer.service)?.get(key)
    }

    /// The names for which a service has got an address.
    pub fn names(&self, service: &ServiceId, addr: Addr) -> Vec<String> {
        let names: BTreeSet<&str> = self.with_address(service, addr).map(name_of).collect();
        names.into_iter().map(String::from).collect()
    }

    pub(super) fn with_address(
        &self,
        service: &ServiceId,
        addr: Addr,
    ) -> impl Iterator<Item = &AnswerValue> {
        let service = service_key(service);
        let key = move |name_hash| AnswerKey {
            prefix_len: Answer::BITS,
            answer: Answer {
                service,
                addr,
                name_hash,
            },
        };
        let own = self.0.get(&service).into_iter();
        own.flat_map(move |own| own.range(key([0; 8])..=key([u8::MAX; 8])))
            .map(|(_, value)| value)
    }

    /// The grants of one service, or of all, as if they were used now.
    pub fn grants(&self, rules: &DomainRules, only: Option<&ServiceId>, now_s: u32) -> Grants {
        let mut all = Grants::new();
        let services = rules.services.iter();
        for (id, own) in services.filter(|it| only.is_none_or(|only| it.0 == only)) {
            for (key, value) in self.of(id) {
                all.extend(rules.grants(own, (name_of(value), key.answer.addr.into()), now_s));
            }
        }
        all
    }

    /// The expired answers. An audit keeps those that grant nothing, to name its addresses days later.
    pub fn expired(&self, rules: &DomainRules, present: &Grants, now_s: u32) -> Vec<Expired> {
        let known: BTreeSet<_> = rules.services.keys().map(service_key).collect();
        let orphans = self.0.iter().filter(|it| !known.contains(it.0));
        let orphans = orphans.flat_map(|it| it.1.keys());
        let orphan = |key: &AnswerKey| Expired {
            key: *key,
            server: (0, Addr::NONE),
            is_renewable: false,
        };
        let mut all: Vec<_> = orphans.map(orphan).collect();

        let uses = last_uses(present);
        for (id, own) in &rules.services {
            for (key, value) in self.of(id) {
                let used_s = last_use(own, &uses, key, value);
                let idle_until = used_s.unwrap_or(value.resolved_s).saturating_add(IDLE_S);
                let until_s = idle_until.max(value.resolved_s.saturating_add(value.ttl_s));
                if until_s < now_s && (used_s.is_some() || !own.policy.is_audited) {
                    all.push(Expired {
                        key: *key,
                        server: (own.source.number, key.answer.addr),
                        is_renewable: used_s.is_some()
                            && !is_target(key.answer.addr)
                            && now_s - until_s < RENEWAL_TIMEOUT_S,
                    });
                }
            }
        }
        all
    }

    /// The answers that a full service loses: first those that grant nothing, then those that have
    /// been unused longest. A server with an open connection keeps its oldest answer for each rule,
    /// and loses its other early ones last.
    pub fn evicted(
        &self,
        (rules, service): (&DomainRules, &ServiceId),
        present: &Grants,
        open: &OpenServers,
    ) -> Vec<AnswerKey> {
        let Some(own) = rules.services.get(service) else {
            return Vec::new();
        };
        let uses = last_uses(present);
        let mut oldest_first = Vec::from_iter(self.of(service));
        oldest_first.sort_by_key(|(_, value)| (value.resolved_s, value.resolved_ns));

        let mut older_answers = BTreeMap::<(Addr, &str), usize>::new();
        let mut idle = Vec::new();
        for (age, (key, value)) in oldest_first.into_iter().enumerate() {
            let used_s = last_use(own, &uses, key, value);
            let mut rank = usize::MAX;
            if used_s.is_some() && open.contains(&(own.source.number, key.answer.addr)) {
                for rule in own.rules_for(name_of(value)) {
                    let count = older_answers.entry((key.answer.addr, &rule.name));
                    let count = count.or_default();
                    rank = rank.min(*count);
                    *count += 1;
                }
            }
            if rank > 0 {
                idle.push((rank < EARLY_ANSWERS, used_s, age, *key));
            }
        }

        idle.sort_unstable();
        idle.truncate(self.of(service).count().saturating_sub(KEPT_ANSWERS));
        idle.into_iter().map(|(.., key)| key).collect()
    }
}

/// The time of the last use of each granted server.
fn last_uses(present: &Grants) -> BTreeMap<(u32, Addr), u32> {
    let mut all = BTreeMap::<_, u32>::new();
    for (key, grant) in present {
        let used_s = all.entry((key.server.policy, key.server.addr)).or_default();
        *used_s = grant.used_s.max(*used_s);
    }
    all
}

/// `None` if the answer grants nothing.
fn last_use(
    own: &ServiceRules,
    uses: &BTreeMap<(u32, Addr), u32>,
    key: &AnswerKey,
    value: &AnswerValue,
) -> Option<u32> {
    own.rules_for(name_of(value)).next()?;
    if is_target(key.answer.addr) {
        return Some(value.resolved_s);
    }
    uses.get(&(own.source.number, key.answer.addr)).copied()
}
