//! The maps of the egress rules by DNS name. They hold all the state, so an agent and the standby
//! resolver go on from each other's lookups.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;

use aya::Pod;
use swarm_abi::conntrack::tcp_state;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{AnswerKey, FLOW_REPLIED, FlowKey, PolicyFlow, names};
use swarm_agent_core::datapath::{Answers, DomainRules, Grants, OpenServers, Renewals, Resolved};
use swarm_model::id::ServiceId;

use crate::bpf::{bpffs, syscall};
use crate::error::{StoreError, io_failed};
use crate::maps::kernel::KernelMaps;
use crate::maps::store::MapStore as _;
use crate::maps::tables::Interfaces;

/// How long a connection through a router counts as open. It has no conntrack entry, so its end is
/// not known.
const ROUTED_CONNECTION_S: u32 = 24 * 3600;

/// Why an address was not granted.
#[derive(Debug, thiserror::Error)]
pub enum GrantError {
    #[error("it has open connections to too many addresses")]
    Full,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A pinned map.
#[derive(Debug)]
struct Pinned(&'static str, OwnedFd);

impl Pinned {
    fn open(bpffs: &Path, name: &'static str) -> Result<Self, StoreError> {
        let map = syscall::open_pinned(&bpffs::pin_of(bpffs, name));
        Ok(Self(name, map.map_err(io_failed(name, "open"))?))
    }

    fn read<K: Pod, V: Pod, All: FromIterator<(K, V)>>(&self) -> Result<All, StoreError> {
        let entries = syscall::entries(self.1.as_fd()).map_err(io_failed(self.0, "read"))?;
        Ok(entries.into_iter().collect())
    }

    fn get<K: Pod, V: Pod>(&self, key: &K) -> Result<Option<V>, StoreError> {
        syscall::lookup(self.1.as_fd(), key).map_err(io_failed(self.0, "read"))
    }

    fn put<K: Pod, V: Pod>(&self, key: &K, value: &V) -> Result<(), StoreError> {
        syscall::update(self.1.as_fd(), key, value).map_err(io_failed(self.0, "write"))
    }

    fn remove<K: Pod>(&self, key: &K) -> Result<(), StoreError> {
        syscall::delete(self.1.as_fd(), key).map_err(io_failed(self.0, "remove from"))
    }
}

/// `policy_grants` and `dns_answers` of one host.
#[derive(Debug)]
pub struct GrantMaps {
    grants: Pinned,
    answers: Pinned,
    /// The entries of `answers`. Another process may have changed them since the last sweep.
    known: Answers,
    renewals: Renewals,
    /// The second in which an eviction has last found nothing, by service.
    full_s: BTreeMap<ServiceId, u32>,
}

impl GrantMaps {
    /// Opens the maps of programs that are loaded.
    pub fn open(bpffs: &Path) -> Result<Self, StoreError> {
        let answers = Pinned::open(bpffs, names::DNS_ANSWERS)?;
        Ok(Self {
            grants: Pinned::open(bpffs, names::POLICY_GRANTS)?,
            known: answers.read()?,
            answers,
            renewals: Renewals::default(),
            full_s: BTreeMap::new(),
        })
    }

    /// The addresses that services have got for names.
    pub const fn answers(&self) -> &Answers {
        &self.known
    }

    /// Records an address that a service gets, and grants what its rules say. A full service needs
    /// [`Self::evict`] first.
    pub fn record(
        &mut self,
        rules: &DomainRules,
        service: &ServiceId,
        resolved: Resolved<'_>,
    ) -> Result<(), GrantError> {
        let ((key, value), grants) = rules.entries(service, resolved, syscall::monotonic());
        if !self.known.has_room_for(&key) {
            return Err(GrantError::Full);
        }
        self.answers.put(&key, &value)?;
        self.known.insert(key, value);
        Ok((grants.iter()).try_for_each(|(key, value)| self.grants.put(key, value))?)
    }

    /// Grants the recorded addresses that new rules cover. This precedes their plan, so that no
    /// connection is reset in between.
    pub fn extend(&mut self, rules: &DomainRules) -> Result<(), StoreError> {
        self.known = self.answers.read()?;
        let present: Grants = self.grants.read()?;
        for (key, mut grant) in self.known.grants(rules, None, syscall::monotonic_s()) {
            let old = present.get(&key);
            if old.is_none_or(|old| old.rule != grant.rule) {
                grant.used_s = old.map_or(grant.used_s, |old| old.used_s);
                self.grants.put(&key, &grant)?;
            }
        }
        Ok(())
    }

    /// Removes the expired answers, and the grants that no longer follow from the others. Returns
    /// whether there was such a grant, or `None` if an answer has expired and `open` is needed.
    pub fn sweep(
        &mut self,
        rules: &DomainRules,
        open: Option<&OpenServers>,
    ) -> Result<Option<bool>, StoreError> {
        self.known = self.answers.read()?;
        self.full_s.clear();
        let present: Grants = self.grants.read()?;
        let mut expired = self.known.expired(rules, &present, syscall::monotonic_s());
        if !expired.is_empty() {
            let Some(open) = open else { return Ok(None) };
            expired.retain(|answer| !open.contains(&answer.server));
        }

        let removed = self.renewals.defer(&expired);
        self.forget(&removed, &present, rules, None).map(Some)
    }

    /// The names of a service's expired answers, which the next [`Self::renew`] settles.
    pub fn due_names(&self, service: &ServiceId) -> BTreeSet<String> {
        self.renewals.due_names(&self.known, service)
    }

    /// Keeps the expired answers for a name that are among its present addresses.
    pub fn renew(
        &mut self,
        service: &ServiceId,
        name: &str,
        addresses: &[IpAddr],
    ) -> Result<(), StoreError> {
        let now_s = syscall::monotonic_s();
        for (key, value) in (self.renewals).settle(&self.known, service, (name, addresses), now_s) {
            self.answers.put(&key, &value)?;
            self.known.insert(key, value);
        }
        Ok(())
    }

    /// Whether a service is full. An eviction that has failed is repeated once a second at most.
    pub fn needs_eviction(&self, service: &ServiceId) -> Result<bool, GrantError> {
        if self.full_s.get(service) == Some(&syscall::monotonic_s()) {
            return Err(GrantError::Full);
        }
        Ok(self.known.is_full(service))
    }

    /// Makes room among the answers of a service. The times of use are read after `open`, so a
    /// connection that has opened since then counts as the latest use.
    pub fn evict(
        &mut self,
        rules: &DomainRules,
        service: &ServiceId,
        open: &OpenServers,
    ) -> Result<(), GrantError> {
        if !self.needs_eviction(service)? {
            return Ok(());
        }

        let now_s = syscall::monotonic_s();
        let mut present = Grants::new();
        for key in self.known.grants(rules, Some(service), now_s).into_keys() {
            present.extend(self.grants.get(&key)?.map(|grant| (key, grant)));
        }
        let evicted = (self.known).evicted((rules, service), &present, open);
        if evicted.is_empty() {
            self.full_s.insert(service.clone(), now_s);
            return Err(GrantError::Full);
        }
        self.forget(&evicted, &present, rules, Some(service))?;
        Ok(())
    }

    /// Removes answers, and then those of the `present` grants that have none.
    fn forget(
        &mut self,
        answers: &[AnswerKey],
        present: &Grants,
        rules: &DomainRules,
        only: Option<&ServiceId>,
    ) -> Result<bool, StoreError> {
        for key in answers {
            self.answers.remove(key)?;
            self.known.remove(key);
        }
        let wanted = self.known.grants(rules, only, 0);
        let mut lost = present.keys().filter(|key| !wanted.contains_key(key));
        lost.try_fold(false, |_, key| self.grants.remove(key).map(|()| true))
    }
}

/// The servers of all open connections. An idle connection sends no packet that would renew its
/// grant. This reads all outbound flows, so the caller holds no lock that lookups need.
pub fn open_servers(bpffs: &Path) -> Result<OpenServers, StoreError> {
    let maps = KernelMaps::open(bpffs)?;
    let tasks = maps.entries::<Interfaces>()?.into_values();
    let tasks = tasks.filter(|task| task.egress_policy != 0);
    let policies: BTreeMap<_, _> = tasks
        .map(|task| ((task.vni, task.addr), task.egress_policy))
        .collect();
    let mut open = OpenServers::new();
    let mut add = |vni, client, server| {
        open.extend(policies.get(&(vni, client)).map(|policy| (*policy, server)));
    };
    for part in [names::NAT_FLOWS, names::NAT_UNCONFIRMED] {
        maps.for_each_flow(part, &mut |flow| {
            if flow.key.proto == ipproto::TCP
                && flow.value.state & FLOW_REPLIED != 0
                && !tcp_state::is_closed(flow.value.state)
            {
                add(flow.key.vni, flow.key.src, flow.key.dst);
            }
        })?;
    }
    let routed = Pinned::open(bpffs, names::POLICY_FLOWS)?;
    let since_s = syscall::monotonic_s().saturating_sub(ROUTED_CONNECTION_S);
    let read = syscall::for_each_entry(routed.1.as_fd(), |key: FlowKey, flow: PolicyFlow| {
        if key.proto == ipproto::TCP && flow.is_outgoing != 0 && flow.seen_s >= since_s {
            add(key.vni, key.dst, key.src);
        }
    });
    read.map_err(io_failed(routed.0, "read"))?;
    Ok(open)
}
