//! The data plane's thread. It collects changes (assignments, interfaces that were added or
//! removed), makes one plan for all of them, writes it to the maps, and replies to every caller.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use swarm_agent_core::{
    datapath::{
        DesiredMaps, DomainRules, LocalFacts, LocalInterface, MaintenanceJob, MaintenanceSchedule,
        Owner, Planner, ejected_tasks, plan,
    },
    network_encryption::Needs,
    network_test::Fixture,
};
use swarm_agent_datapath::{DataPath, DataPathConfig, DataPathError, MapPressure, VerifyReport};
use swarm_model::{
    assignments::{self, Assignment, Assignments},
    labels::table::INGRESS_HOOK,
    types::{Condition, ConditionKind, Labels, NodeDescription, Task},
};
use tracing::{error, warn};

use super::{
    Attached, Change, DataPlaneError, Domains, Outputs, Reply, Request, respond,
    traffic::{Recorder, Traffic},
};

/// Serves requests until all handles are dropped. This loop has those without loaded programs.
pub(super) fn run(
    inbox: &Receiver<Request>,
    outputs: &Outputs,
    domains: &Arc<Domains>,
    verify_period: Duration,
) {
    let mut known: BTreeMap<Owner, Attached> = BTreeMap::new();
    for request in inbox {
        match request {
            Request::Load(settings, reply) => match Plane::open(*settings, outputs, domains) {
                Ok(mut plane) => {
                    plane.adopt(std::mem::take(&mut known));
                    plane.keep_bans();
                    respond(reply, Ok(()));
                    plane.run(inbox, verify_period);
                }
                Err(error) => respond(reply, Err(kernel(&error))),
            },
            Request::Change(Change::Attach(owner, interfaces), reply) => {
                known.insert(owner, interfaces);
                respond(reply, Ok(()));
            }
            Request::Change(Change::Detach(owner), reply) => {
                known.remove(&owner);
                outputs.container_names.lock().remove(owner.name());
                respond(reply, Ok(()));
            }
            Request::Unload(reply) => {
                known.clear();
                respond(reply, Ok(()));
            }
            Request::Bans(reply) | Request::Conflict(_, reply) => respond(reply, Ok(())),
            Request::Change(_, reply) => respond(reply, Err(DataPlaneError::Down)),
            Request::Verify(reply) => respond(reply, Err(DataPlaneError::Down)),
            Request::Traffic(reply) => respond(reply, Err(DataPlaneError::Down)),
            Request::DelaysDrain(reply) => respond(reply, Ok(false)),
        }
    }
}

/// Loaded programs, and everything that their plan is made from.
struct Plane {
    datapath: DataPath,
    facts: LocalFacts,
    interfaces: BTreeMap<Owner, Attached>,
    /// The network tests that run, by the node's number in each.
    tests: BTreeMap<u16, Fixture>,
    /// `None` until the first ones arrive. Nothing is planned before that, because an empty plan
    /// would remove what an earlier agent programmed.
    assignments: Option<Arc<Assignments>>,
    planner: Planner,
    recorder: Recorder,
    /// Entries that were not as planned since the agent has started.
    repaired: usize,
    /// Maps that are almost full, or too small for the last plan.
    crowded: Vec<MapPressure>,
    /// Whether a standalone container was detached just now. The next one gets its address, and
    /// would have to wait until its flows are removed.
    is_sweep_due: bool,
    /// Why the maps lack bans.
    ban_failure: Option<String>,
    /// The warning about pins or links that could not be restored.
    repair_failure: Option<String>,
    /// The warning about another machine with the node's address.
    conflict: Option<Condition>,
    domains: Arc<Domains>,
    /// Whether the grants follow the rules in `domains`.
    has_grants: bool,
    outputs: Outputs,
}

impl Plane {
    fn open(
        (config, facts): (DataPathConfig, LocalFacts),
        outputs: &Outputs,
        domains: &Arc<Domains>,
    ) -> Result<Self, DataPathError> {
        let datapath = DataPath::open(config)?;
        domains.close();
        Ok(Self {
            recorder: Recorder::start(&datapath, Arc::clone(&outputs.container_names))?,
            datapath,
            facts,
            interfaces: BTreeMap::new(),
            tests: BTreeMap::new(),
            assignments: None,
            planner: Planner::default(),
            repaired: 0,
            crowded: Vec::new(),
            is_sweep_due: false,
            ban_failure: None,
            repair_failure: None,
            conflict: None,
            domains: Arc::clone(domains),
            has_grants: false,
            outputs: outputs.clone(),
        })
    }

    /// Takes the interfaces of containers that an earlier agent has connected.
    fn adopt(&mut self, known: BTreeMap<Owner, Attached>) {
        for (owner, interfaces) in known {
            if let Err(error) = self.attach(owner, interfaces) {
                warn!(finding = "event", %error, "cannot attach the program to a running container; it has no network");
            }
        }
    }

    /// Replaces the programs as a restarted agent does, because their configuration is read-only.
    fn reopen(
        &mut self,
        (config, facts): (DataPathConfig, LocalFacts),
    ) -> Result<(), DataPathError> {
        // Only the present reconciler knows which endpoints were removed since the last sweep.
        self.datapath.sweep_flows()?;
        self.datapath = DataPath::open(config)?;
        self.facts = facts;
        self.conflict = None;
        if let Some(assignments) = &self.assignments {
            self.recorder.follow(assignments, &self.facts.node);
        }
        self.planner = Planner::default();
        self.keep_bans();
        Ok(())
    }

    fn unload(self) -> Result<(), DataPlaneError> {
        self.outputs.warnings.send_replace(Vec::new());
        self.outputs.ejections.send_replace(Vec::new());
        (self.outputs.findings).update(|found| found.denials.clear());
        self.outputs.needs.send_replace(Needs::default());
        let followed = self.domains.follow(&DomainRules::default());
        self.domains.close();
        self.datapath
            .destroy()
            .and_then(|()| Ok(followed?))
            .map_err(|error| kernel(&error))
    }

    /// Returns when the programs are unloaded, or all handles are dropped.
    fn run(mut self, inbox: &Receiver<Request>, verify_period: Duration) {
        let start = Instant::now();
        let mut upkeep = MaintenanceSchedule::new(verify_period, Duration::ZERO);
        loop {
            while let Some(chore) = upkeep.due(start.elapsed()) {
                self.run_chore(chore);
            }
            let first = match inbox.recv_timeout(upkeep.until_due(start.elapsed())) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let mut waiting = Vec::new();
            // All changes that are waiting share one plan, so a hundred tasks that start together
            // cost one pass over the maps.
            for request in std::iter::once(first).chain(inbox.try_iter()) {
                match request {
                    Request::Load(settings, reply) => match self.reopen(*settings) {
                        Ok(()) => waiting.push(reply),
                        Err(error) => respond(reply, Err(kernel(&error))),
                    },
                    Request::Change(change, reply) => match self.record(change) {
                        Ok(()) => waiting.push(reply),
                        Err(error) => respond(reply, Err(kernel(&error))),
                    },
                    Request::Bans(reply) => respond(reply, self.apply_bans()),
                    Request::Conflict(conflict, reply) => {
                        self.conflict = conflict;
                        self.warn();
                        respond(reply, Ok(()));
                    }
                    Request::Verify(reply) => respond(reply, self.verify()),
                    Request::Traffic(reply) => respond(reply, self.traffic()),
                    Request::DelaysDrain(reply) => {
                        let delays = self.datapath.delays_drain();
                        respond(reply, delays.map_err(|error| kernel(&error)));
                    }
                    Request::Unload(reply) => return respond(reply, self.unload()),
                }
            }
            if !waiting.is_empty() {
                self.apply(waiting);
            }
            if std::mem::take(&mut self.is_sweep_due) {
                upkeep.hasten_sweep();
            }
        }
    }

    fn run_chore(&mut self, chore: MaintenanceJob) {
        match chore {
            MaintenanceJob::SweepFlows => {
                if let Err(error) = self.datapath.sweep_flows() {
                    warn!(finding = "retry", %error, "cannot sweep the conntrack maps; expired entries stay");
                }
                if let Err(error) = self.datapath.end_abandoned_watch() {
                    warn!(%error, "cannot turn off an abandoned trace; the programs keep writing events");
                }
                if self.has_grants
                    && let Err(error) = self.domains.sweep()
                {
                    warn!(finding = "retry", %error, "cannot sweep the grants of rules by DNS name; expired ones stay");
                }
                self.keep_bans(); // and the warnings
            }
            MaintenanceJob::Repair => self.repair(),
            MaintenanceJob::ReportEjections => self.report_ejections(),
            MaintenanceJob::SampleTraffic => self.sample_traffic(),
            MaintenanceJob::Verify => match self.compare() {
                Ok(report) => report_repairs(&report),
                Err(DataPlaneError::NothingAssigned) => {}
                Err(error) => {
                    warn!(finding = "retry", %error, "cannot verify the data path's maps");
                }
            },
        }
    }

    /// A failure becomes a warning, and the next check tries again.
    fn repair(&mut self) {
        let veths = self
            .interfaces
            .values()
            .flat_map(|attached| &attached.veths);
        let repaired = self
            .datapath
            .repair(&veths.map(|veth| veth.ifindex).collect());
        for repair in repaired.iter().flatten() {
            warn!("the data path was changed by another process, repaired: {repair}");
        }

        self.repaired += repaired.as_ref().map_or(0, Vec::len);
        self.repair_failure = repaired.err().map(|error| {
            format!("its eBPF programs or their pins were removed, and are not restored: {error}")
        });
        self.warn_of_deleted_veths();
        self.warn();
    }

    /// A new agent connects every container again, and so creates what is missing.
    fn warn_of_deleted_veths(&self) {
        let is_deleted =
            |veth: &LocalInterface| swarm_agent_datapath::interface_name(veth.ifindex).is_err();
        for (owner, attached) in &self.interfaces {
            let name = match owner {
                _ if !attached.veths.iter().any(is_deleted) => continue,
                // The agent repairs the host's own pairs.
                Owner::Host | Owner::Gateway => continue,
                Owner::Container(id) => format!("container {id}"),
                Owner::Task(id) => {
                    let mut tasks = self
                        .assignments
                        .iter()
                        .flat_map(|all| assignments::tasks(all));
                    let task = tasks.find(|task| task.id == *id);
                    format!("task {}", task.map_or_else(|| id.to_string(), Task::name))
                }
            };
            warn!(
                finding = "retry",
                "an interface of {name} was deleted, so it is cut off; a restart of the agent creates it again"
            );
        }
    }

    /// Before the first assignments the parties have no names, so the counts stay in the maps.
    fn sample_traffic(&mut self) {
        if self.assignments.is_some()
            && let Err(error) = self.recorder.sample(&mut self.datapath, &self.facts)
        {
            warn!(%error, "cannot sample the traffic matrix; idle edges stay in the maps");
        }
        let denials = self.recorder.denials();
        let verdicts = (!denials.is_empty()).then(|| self.datapath.policy_verdicts().ok());
        let denials = (self.domains).denials(denials, &verdicts.flatten().unwrap_or_default());
        (self.outputs.findings).update(|found| found.denials = denials);
        self.warn();
    }

    fn traffic(&mut self) -> Result<Traffic, DataPlaneError> {
        if self.assignments.is_none() {
            return Err(DataPlaneError::NothingAssigned);
        }
        let traffic = self.recorder.traffic(&self.datapath);
        traffic.map_err(|error| kernel(&error))
    }

    fn report_ejections(&self) {
        let (Ok(marks), Some(assignments)) = (self.datapath.ejections(), &self.assignments) else {
            return;
        };
        let ejected = ejected_tasks(&marks, self.planner.maps(), assignments);
        self.outputs.ejections.send_if_modified(|known| {
            for new in ejected.iter().filter(|it| !known.contains(it)) {
                let cause = if new.is_silent { "its node does not reply" } else { "it has no listener" };
                warn!(task = %new.task, port = new.port, "task ejected, and gets no new connections: {cause}");
            }
            std::mem::replace(known, ejected) != *known
        });
    }

    fn record(&mut self, change: Change) -> Result<(), DataPathError> {
        match change {
            Change::Attach(owner, interfaces) => self.attach(owner, interfaces)?,
            Change::Detach(owner) => self.detach(&owner),
            Change::Assign(assignments) => {
                self.recorder.follow(&assignments, &self.facts.node);
                let before = self.assignments.replace(Arc::clone(&assignments));
                if before.is_none_or(|before| has_other_needs(&before, &assignments)) {
                    self.publish_needs();
                }
            }
            Change::BeginTest(fixture) => self.begin_test(fixture)?,
            Change::EndTest(number) => self.end_test(number)?,
            Change::Sweep => drop(self.datapath.sweep()?),
            Change::Log => self.datapath.enable_log()?,
            Change::Floating(addresses) => self.facts.floating = addresses,
            Change::Hold(address, Some(held)) => drop(self.facts.held.insert(address, held)),
            Change::Hold(address, None) => drop(self.facts.held.remove(&address)),
            Change::Tunnels(tunnels) => self.facts.tunnels = tunnels,
            Change::Network(network) => {
                self.facts.network = *network;
                self.attach_nics()?;
            }
            Change::Tunnel(ifindex) => self.datapath.attach_task_interface(ifindex)?,
        }
        Ok(())
    }

    fn publish_needs(&self) {
        let mut needs = (self.assignments.as_deref()).map_or_else(Needs::default, Needs::of);
        needs.has_network |= self.tests.values().any(Fixture::encrypts);
        self.outputs.needs.send_if_modified(|known| {
            let is_new = *known != needs;
            *known = needs;
            is_new
        });
    }

    fn publish_xdp_nics(&self) {
        let nics = self.datapath.xdp_nics();
        let text = (!nics.is_empty()).then(|| format!("xdp: {}", nics.join(", ")));
        let labels = Labels::from_iter(text.map(|text| (INGRESS_HOOK.to_owned(), text)));
        (self.outputs.engine_labels)
            .send_if_modified(|known| std::mem::replace(known, labels) != *known);
    }

    fn attach_nics(&mut self) -> Result<(), DataPathError> {
        let mut nics = self.facts.network.nics.clone();
        nics.extend(self.tests.values().filter_map(Fixture::nic));
        self.datapath.set_nics(nics)
    }

    fn begin_test(&mut self, fixture: Fixture) -> Result<(), DataPathError> {
        let (endpoints, nic) = (fixture.endpoints().collect::<Vec<_>>(), fixture.nic());
        self.tests.insert(fixture.request.number, fixture);
        self.publish_needs();
        for ifindex in endpoints {
            self.datapath.attach_task_interface(ifindex)?;
        }
        nic.map_or(Ok(()), |_| self.attach_nics())
    }

    fn end_test(&mut self, number: u16) -> Result<(), DataPathError> {
        let Some(fixture) = self.tests.remove(&number) else {
            return Ok(());
        };
        self.planner = Planner::default(); // the maps have more than its last plan
        self.detach_programs(&fixture.endpoints().collect());
        // Only the probes through the mesh have conntrack entries.
        self.is_sweep_due |= fixture.nic().is_some();
        let detached = fixture.nic().map_or(Ok(()), |_| self.attach_nics());
        self.publish_needs(); // last, because the tunnel that this removes is among the NICs
        detached
    }

    fn apply(&mut self, waiting: Vec<Reply>) {
        (self.outputs.findings).update(|it| it.routes.clone_from(&self.facts.network.routes));
        let reported = &self.facts.network.reported;
        (self.outputs.addresses)
            .send_if_modified(|known| std::mem::replace(known, reported.clone()) != *reported);
        let applied = self.program().map_err(|error| kernel(&error));
        if let Err(problem) = &applied {
            error!(finding = "retry", error = %problem, "cannot program the data path");
        }
        for reply in waiting {
            respond(reply, applied.clone());
        }
    }

    /// Brings the plan up to date, and writes what has changed in it.
    fn program(&mut self) -> Result<(), DataPathError> {
        self.list_interfaces();
        let Some(assignments) = &self.assignments else {
            return Ok(());
        };
        let touched = self.planner.update(assignments, &self.facts);
        let (maps, rules) = (self.planner.maps(), self.planner.domain_rules());
        self.has_grants &= touched.is_some() || self.domains.has(rules);
        // A failure here must not keep the rest of the plan from the maps.
        let extended = (!self.has_grants).then(|| self.domains.follow(rules));
        let report = if self.tests.is_empty() {
            self.datapath.update(maps, touched.as_ref())
        } else {
            self.datapath.apply(&self.with_tests(maps.clone()))
        };
        // After a failure the outputs below are behind, so the next plan has to be a whole one.
        let report = report.inspect_err(|_| self.planner = Planner::default())?;
        self.crowded = report.pressure;
        self.warn();
        self.publish_xdp_nics();
        if touched.is_none() {
            (self.outputs.tunnels)
                .send_replace(self.facts.tunnels.devices.keys().cloned().collect());
        }
        if let Some(extended) = extended {
            if self.domains.sweep()? {
                self.datapath.invalidate_caches()?;
            }
            extended?;
            self.has_grants = true;
        }
        Ok(())
    }

    fn apply_bans(&mut self) -> Result<(), DataPlaneError> {
        self.keep_bans();
        let failure = self.ban_failure.clone();
        failure.map_or(Ok(()), |text| Err(DataPlaneError::Kernel(text)))
    }

    /// Writes the bans. A failure becomes a warning, and the next sweep tries again.
    fn keep_bans(&mut self) {
        let plan = Arc::clone(&self.outputs.bans.borrow());
        let failure = self.datapath.apply_bans(&plan).err();
        self.ban_failure = failure.map(|error| format!("bans are not enforced: {error}"));
        self.warn();
    }

    /// Warns operators which maps are almost full, which NICs refuse XDP or keep LRO, and
    /// which rules of the host are bypassed.
    fn warn(&self) {
        let crowded = self.crowded.iter();
        let refusals = self.datapath.warnings().chain(&self.ban_failure).cloned();
        let mut warnings: Vec<String> = refusals.collect();
        warnings.extend(self.repair_failure.clone());
        let bypassed = self.facts.network.rules.bypassed().into_iter();
        warnings.extend(bypassed.map(|(found, advice)| format!("{found}: {advice}")));
        warnings.extend(self.facts.network.firewall.warning());
        warnings.extend(self.planner.firewall_warning().map(str::to_owned));
        let limit = NodeDescription::MAX_ADDRESSES;
        if self.facts.network.reported.len() > limit {
            warnings.push(format!(
                "policies count only {limit} of this host's addresses as a node's"
            ));
        }
        let crowded = crowded.map(|it| Condition::new(ConditionKind::MapFull, it.to_string()));
        let others = warnings.into_iter().map(Condition::other);
        let conntrack = self.datapath.conntrack_conditions().iter().cloned();
        let of_maps = crowded.chain(conntrack).chain(self.domains.conditions());
        let warnings: Vec<Condition> = of_maps.chain(others).chain(self.conflict.clone()).collect();
        self.outputs.warnings.send_if_modified(|known| {
            let is_new = *known != warnings;
            if is_new {
                for warning in &warnings {
                    warn!("{}", warning.text);
                }
                *known = warnings;
            }
            is_new
        });
    }

    /// Compares the kernel's maps with a plan that is made from nothing, and repairs them.
    fn compare(&mut self) -> Result<VerifyReport, DataPlaneError> {
        self.list_interfaces();
        let assignments = self.assignments.as_ref();
        let assignments = assignments.ok_or(DataPlaneError::NothingAssigned)?;
        let desired = self.with_tests(plan(assignments, &self.facts));
        let report = self.datapath.verify(&desired, true);
        let report = report.map_err(|error| kernel(&error))?;
        if report.foreign().next().is_some() {
            self.planner = Planner::default(); // in case it was the plan that was wrong
        }
        self.repaired += report.foreign().count();
        Ok(report)
    }

    fn verify(&mut self) -> Result<(VerifyReport, usize), DataPlaneError> {
        self.repair();
        Ok((self.compare()?, self.repaired))
    }

    fn list_interfaces(&mut self) {
        let all = self.interfaces.values();
        self.facts.interfaces = all.clone().flat_map(|it| &it.veths).cloned().collect();
        self.facts.sub_interfaces = all.flat_map(|it| &it.sub_interfaces).copied().collect();
    }

    fn with_tests(&self, mut maps: DesiredMaps) -> DesiredMaps {
        for test in self.tests.values() {
            test.plan(&mut maps);
        }
        maps
    }

    fn attach(&mut self, owner: Owner, interfaces: Attached) -> Result<(), DataPathError> {
        let present = indexes(&interfaces.veths);
        for ifindex in &present {
            self.datapath.attach_task_interface(*ifindex)?;
        }
        let former = self.interfaces.insert(owner, interfaces);
        self.detach_programs(&(&indexes(&former.unwrap_or_default().veths) - &present));
        Ok(())
    }

    fn detach(&mut self, owner: &Owner) {
        let former = self.interfaces.remove(owner).unwrap_or_default().veths;
        if matches!(owner, Owner::Container(_)) {
            self.is_sweep_due |= !former.is_empty();
        } else {
            self.detach_programs(&indexes(&former));
        }
    }

    fn detach_programs(&mut self, indexes: &BTreeSet<u32>) {
        for &ifindex in indexes {
            if let Err(error) = self.datapath.detach_task_interface(ifindex) {
                warn!(ifindex, %error, "cannot detach the program from a removed interface");
            }
        }
    }
}

/// Whether an item has changed that [`Needs`] reads.
fn has_other_needs(before: &Assignments, after: &Assignments) -> bool {
    let mut changed = before.changes(after).filter_map(|(old, new)| old.or(new));
    changed.any(|item| {
        matches!(
            item,
            Assignment::Network(_) | Assignment::Peer(_) | Assignment::ThisNode(_)
        )
    })
}

fn indexes(interfaces: &[LocalInterface]) -> BTreeSet<u32> {
    interfaces.iter().map(|it| it.ifindex).collect()
}

/// Writes to the log which entries were not as planned, the first few by name. Full maps have a
/// warning of their own.
fn report_repairs(report: &VerifyReport) {
    const NAMED: usize = 10;
    for difference in report.foreign().take(NAMED) {
        warn!("the data path's maps were changed by another process, repaired: {difference}");
    }
    let others = report.foreign().count().saturating_sub(NAMED);
    if others > 0 {
        warn!("{others} more entries of the data path's maps were repaired");
    }
}

fn kernel(error: &DataPathError) -> DataPlaneError {
    DataPlaneError::Kernel(error.to_string())
}
