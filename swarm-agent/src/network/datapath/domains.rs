//! Egress rules by DNS name: the state that the resolvers and the data plane's thread share. The
//! standby resolver has its own, with the rules that the agent has saved.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::IpAddr,
    path::PathBuf,
    sync::Arc,
    time::Instant,
};

use parking_lot::Mutex;
use swarm_abi::maps::VerdictKey;
use swarm_agent_core::{
    datapath::{DomainRules, Lookup, RefusedLookups, Resolved, target_address},
    findings::{DENIAL_WINDOW, bounded},
};
use swarm_agent_datapath::{GrantError, GrantMaps, StoreError, open_servers};
use swarm_agent_net::dns::{EgressPolicy, Found, Granted};
use swarm_disk::Survives;
use swarm_model::{
    agent_call::PolicyTraffic,
    id::ServiceId,
    types::{Condition, ConditionKind, Denial},
};
use tracing::warn;

use crate::config::Options;

/// The rules of this host's services, and their maps.
#[derive(Debug)]
pub(crate) struct Domains {
    bpffs: PathBuf,
    /// Has the rules for the standby resolver, and for the next agent until its first plan.
    file: PathBuf,
    rules: Mutex<Arc<DomainRules>>,
    /// Opened at the first use. The rules are read under this lock, so no grant of a removed rule
    /// is written after the sweep.
    maps: Mutex<Option<GrantMaps>>,
    refused: Mutex<RefusedLookups>,
    /// The last failure to grant an address, by the name of the service.
    failures: Mutex<BTreeMap<String, (Instant, String)>>,
    start: Instant,
}

impl Domains {
    /// Begins with the rules that an agent has saved, if any.
    pub(crate) fn open(options: &Options) -> Self {
        Self::at(
            options.bpffs.clone(),
            options.run_dir.join("domain-rules.json"),
        )
    }

    pub(super) fn at(bpffs: PathBuf, file: PathBuf) -> Self {
        let saved = fs::read(&file).ok();
        let rules = saved.and_then(|it| serde_json::from_slice(&it).ok());
        Self {
            bpffs,
            file,
            rules: Mutex::new(Arc::new(rules.unwrap_or_default())),
            maps: Mutex::default(),
            refused: Mutex::default(),
            failures: Mutex::default(),
            start: Instant::now(),
        }
    }

    fn rules(&self) -> Arc<DomainRules> {
        Arc::clone(&self.rules.lock())
    }

    fn with_maps<T, E: From<StoreError>>(
        &self,
        work: impl FnOnce(&mut GrantMaps, &DomainRules) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut slot = self.maps.lock();
        let maps = match slot.take() {
            Some(maps) => maps,
            None => GrantMaps::open(&self.bpffs)?,
        };
        work(slot.insert(maps), &self.rules())
    }

    /// Whether these are the present rules.
    pub(super) fn has(&self, rules: &DomainRules) -> bool {
        *self.rules() == *rules
    }

    /// Applies the rules of a plan that is about to be written. [`Self::sweep`] follows that plan.
    pub(super) fn follow(&self, rules: &DomainRules) -> Result<(), StoreError> {
        *self.rules.lock() = Arc::new(rules.clone());
        self.refused.lock().follow(rules);
        if let Err(error) = self.save(rules) {
            warn!(%error, "cannot save the rules by DNS name; the standby resolver has older ones");
        }
        self.with_maps(GrantMaps::extend)
    }

    /// No sync: the file is needed only while the host runs.
    fn save(&self, rules: &DomainRules) -> io::Result<()> {
        if rules.is_empty() {
            return swarm_disk::remove(&self.file);
        }
        swarm_disk::replace(
            &self.file,
            &serde_json::to_vec(rules)?,
            0o600,
            Survives::Crash,
        )
    }

    /// Removes outdated grants. Returns whether there were any.
    pub(super) fn sweep(&self) -> Result<bool, StoreError> {
        if let Some(has_removed) = self.with_maps(|maps, rules| maps.sweep(rules, None))? {
            return Ok(has_removed);
        }
        let open = open_servers(&self.bpffs)?;
        let swept = self.with_maps(|maps, rules| maps.sweep(rules, Some(&open)))?;
        Ok(swept == Some(true))
    }

    /// Lets go of maps that are removed or replaced.
    pub(super) fn close(&self) {
        self.maps.lock().take();
    }

    /// The rows of `policy ls` for the refused lookups.
    pub(crate) fn refusals(&self) -> Vec<PolicyTraffic> {
        self.refused.lock().rows(&self.rules())
    }

    /// Names the denied addresses, and adds the lookups that were refused lately.
    pub(super) fn denials(
        &self,
        mut all: Vec<Denial>,
        verdicts: &[(VerdictKey, u64)],
    ) -> Vec<Denial> {
        let rules = self.rules();
        if let Some(maps) = &*self.maps.lock() {
            for denial in &mut all {
                maps.answers().name_denial(&rules, verdicts, denial);
            }
        }
        let since = self.start.elapsed().saturating_sub(DENIAL_WINDOW);
        all.extend(self.refused.lock().denials(&rules, since));
        bounded(all)
    }

    /// A warning for each service whose lookups have failed lately.
    pub(super) fn conditions(&self) -> Vec<Condition> {
        let mut failures = self.failures.lock();
        failures.retain(|_, (at, _)| at.elapsed() < DENIAL_WINDOW);
        let condition = |(service, (_, error)): (_, &(_, String))| {
            let text = format!(
                "lookups of service {service} fail with SERVFAIL, because their addresses cannot be granted: {error}"
            );
            Condition::new(ConditionKind::MapFull, text)
        };
        failures.iter().map(condition).collect()
    }
}

/// A standalone container has no identifier of a service, and no rules.
fn id(service: &str) -> ServiceId {
    service.parse().unwrap_or_default()
}

impl EgressPolicy for Domains {
    fn applies_to(&self, service: &str) -> bool {
        self.rules().service_name(&id(service)).is_some()
    }

    fn permits(&self, service: &str, name: &str) -> bool {
        let service = id(service);
        let is_target = |maps: &mut GrantMaps, rules: &DomainRules| {
            let names = maps.answers().recorded_as(rules, &service, name);
            Ok::<_, StoreError>(!names.is_empty())
        };
        self.rules().lookup(&service, name) != Lookup::Deny
            || self.with_maps(is_target).unwrap_or(false)
    }

    fn count_refusal(&self, service: &str, name: &str) {
        self.refused
            .lock()
            .count(&id(service), name, self.start.elapsed());
    }

    fn grant(&self, service: &str, name: &str, found: &Found, may_evict: bool) -> Granted {
        let (service, rules) = (id(service), self.rules());
        let targets = (found.targets.iter()).map(|(name, ttl_s)| (target_address(name), *ttl_s));
        let entries: Vec<_> = found.addresses.iter().copied().chain(targets).collect();
        let lookup = rules.lookup(&service, name);
        if entries.is_empty() || lookup == Lookup::Forward {
            return Granted::Yes;
        }

        let mut is_needed = lookup != Lookup::Observe;
        let recorded: Result<(), GrantError> = self.with_maps(|maps, rules| {
            let names = maps.answers().recorded_as(rules, &service, name);
            is_needed = names.iter().any(|(_, lookup)| *lookup == Lookup::Grant);
            for (name, _) in &names {
                for &(address, ttl_s) in &entries {
                    let resolved = Resolved {
                        name,
                        address,
                        ttl_s,
                    };
                    maps.record(rules, &service, resolved)?;
                }
            }
            Ok(())
        });

        match recorded {
            Err(GrantError::Full) if may_evict => Granted::AfterEviction,
            Err(error) if is_needed => {
                let name = rules.service_name(&service).unwrap_or_default().to_owned();
                (self.failures.lock()).insert(name, (Instant::now(), error.to_string()));
                Granted::No
            }
            Ok(()) | Err(_) => Granted::Yes,
        }
    }

    fn evict(&self, service: &str) -> bool {
        let service = id(service);
        let evict = || -> Result<(), GrantError> {
            if !self.with_maps(|maps, _| maps.needs_eviction(&service))? {
                return Ok(());
            }
            let open = open_servers(&self.bpffs)?;
            self.with_maps(|maps, rules| maps.evict(rules, &service, &open))
        };
        let evicted = evict();
        if let Err(GrantError::Store(error)) = &evicted {
            warn!(finding = "event", %error, "cannot evict answers of rules by DNS name; new lookups fail");
        }
        evicted.is_ok()
    }

    fn due_names(&self, service: &str) -> BTreeSet<String> {
        (self.maps.lock().as_ref()).map_or_default(|maps| maps.due_names(&id(service)))
    }

    fn renew(&self, service: &str, name: &str, addresses: &[IpAddr]) {
        if let Err(error) = self.with_maps(|maps, _| maps.renew(&id(service), name, addresses)) {
            warn!(%error, "cannot renew an answer of a rule by DNS name; it is tried again");
        }
    }
}
