//! The data path of one host as the agent sees it.
//!
//! An agent that finds the maps of its predecessor keeps its programs, or attaches its own at once.
//! They read the same maps, so no packet is lost. After a change of the map layout the agent has to fill new maps
//! first. The old programs and maps stay in use until the first plan is complete in the new maps.
//! Both use the same flow table, unless its flows migrate to a new one.

mod nics;
mod repair;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_abi::config::Config;
use swarm_abi::conntrack::timeout::Expiry;
use swarm_abi::maps::{EjectionKey, EndpointKey, Mark, SocketLbRecord, VerdictKey, names};
use swarm_agent_core::datapath::{DesiredMaps, EdgeReading, IdleEdges, Nic, delays_drain};
use swarm_model::{bans::BanPlan, types::Condition};

use crate::{
    bpf::{bpffs, pins::Pins, syscall},
    conntrack::{
        conditions, half_open,
        keepalive::{self, Keepalive},
        migration::{Migration, capacity, staging},
    },
    error::{DataPathError, StoreError},
    host::{
        feature_probe::probe,
        fib_lookup, neighbours,
        snat_ports::{self, Reserved, SnatRange},
        xdp::IngressHook,
    },
    inspect::{observer::Observer, trace},
    maps::{
        bans::BanMaps,
        counters::Counters,
        kernel::KernelMaps,
        store::{MapStore, read_all},
        tables::Interfaces,
    },
    programs::{
        links::{self, AttachMode, Hook, Links},
        loader::{self, Programs},
    },
    reconcile::{
        MAX_KEEPALIVES, Reconciler,
        report::{ApplyReport, VerifyReport},
    },
};

/// Where and how to run.
#[derive(Debug, Clone)]
pub struct DataPathConfig {
    /// Directory of this host on a BPF file system; mounted if it is not on one.
    pub bpffs: PathBuf,
    /// Mount point of cgroup v2.
    pub cgroup_root: PathBuf,
    /// What the programs must know about this host. What they must know about its kernel is added.
    pub programs: Config,
    pub attach: AttachMode,
    /// Where packets that only pass this node are forwarded.
    pub ingress_hook: IngressHook,
    /// The host's interfaces outside the overlay; see [`DataPath::set_nics`].
    pub nics: Vec<Nic>,
    /// How long a connection may be idle before its conntrack entries expire.
    pub idle_connections: Duration,
    /// The capacity of the flow table; `None`: by the host's memory.
    pub conntrack_max: Option<u32>,
    /// The source ports of connections to the outside; `None`: a range outside the host's ephemeral
    /// ports.
    pub snat_ports: Option<SnatRange>,
    /// The file that lists the ports which the agent has reserved. It must not survive a reboot.
    pub reserved_ports: PathBuf,
    /// The same for the interfaces whose LRO the agent has turned off.
    pub lro_record: PathBuf,
}

impl DataPathConfig {
    fn has_xdp(&self) -> bool {
        self.ingress_hook != IngressHook::Tc
    }

    fn expiry(&self) -> Expiry {
        Expiry {
            now_s: syscall::monotonic_s(),
            connection_s: u32::try_from(self.idle_connections.as_secs()).unwrap_or(u32::MAX),
            is_crowded: false, // the sweep decides that for each kind
        }
    }
}

/// A loaded data path. Dropping it leaves everything running.
#[derive(Debug)]
pub struct DataPath {
    config: DataPathConfig,
    programs: Programs,
    links: Links,
    /// Empty until the links carry this agent's programs.
    pins: Pins,
    maps: KernelMaps,
    bans: BanMaps,
    reconciler: Reconciler,
    /// Whether the links carry this agent's programs.
    active: bool,
    reserved: Reserved,
    /// For each interface whose driver has refused the XDP program, a warning for the operator.
    xdp_warnings: BTreeMap<u32, String>,
    /// A warning for each interface that keeps LRO.
    lro_warnings: Vec<String>,
    /// The reason for which the flow table has another capacity than the configured one.
    capacity_warning: Option<String>,
    /// The findings of the last sweep.
    conntrack_conditions: Vec<Condition>,
    /// The time of [`Self::open`], on the programs' clock.
    opened: Duration,
}

impl DataPath {
    /// Loads the programs, adopts or creates the maps, and attaches to the host's interfaces,
    /// the cgroup and every task interface a former agent had attached.
    pub fn open(mut config: DataPathConfig) -> Result<Self, DataPathError> {
        let (probe, original) = (probe(&config.bpffs), config.clone());
        config.programs = probe.configure(config.programs)?;
        let tcx = match config.attach {
            AttachMode::Auto => probe.tcx,
            AttachMode::Tcx => true,
            AttachMode::Clsact => false,
        };
        bpffs::check_pins(&config.bpffs)?;
        neighbours::raise_limits();
        bpffs::ensure(&config.bpffs)?;
        for layout in bpffs::LAYOUTS {
            bpffs::create(&config.bpffs.join(layout))?;
        }
        let record = config.reserved_ports.clone();
        let reserved = snat_ports::take(&mut config.programs, config.snat_ports.as_ref(), record);
        let links = Links::open(&config.bpffs, tcx)?;
        let table = capacity::choose(&config.bpffs, config.conntrack_max)?;
        config.programs.flows = table.layout;
        let programs = Programs::load(&config.bpffs, &config.programs, config.has_xdp())?;
        let maps = KernelMaps::open(&config.bpffs)?;
        let filled = maps.meta()?.generation > 0;
        let mut datapath = Self {
            bans: BanMaps::open(&config.bpffs)?,
            config,
            programs,
            links,
            pins: Pins::default(),
            maps,
            reconciler: Reconciler::default(),
            active: false,
            reserved,
            xdp_warnings: BTreeMap::new(),
            lro_warnings: Vec::new(),
            capacity_warning: table.warning,
            conntrack_conditions: Vec::new(),
            opened: syscall::monotonic(),
        };
        datapath.links.sweep()?;
        if filled || datapath.links.is_empty()? {
            datapath.activate()?;
            if table.is_resumed {
                drop(datapath);
                return Self::open(original); // the configured capacity may be yet another
            }
        }
        Ok(datapath)
    }

    /// Replaces the programs in place by ones that can explain their decisions in a log. These take
    /// several times as long to load, so an agent starts without them.
    pub fn enable_log(&mut self) -> Result<(), DataPathError> {
        if self.config.programs.logs != 0 {
            return Ok(());
        }
        let programs = Config {
            logs: 1,
            ..self.config.programs
        };
        self.programs = Programs::load(&self.config.bpffs, &programs, self.config.has_xdp())?;
        if self.active {
            self.activate()?;
        }
        self.config.programs = programs;
        Ok(())
    }

    /// The maps of the data path that an agent of this version runs, without its programs.
    pub fn attach_existing(bpffs: &Path) -> Result<Observer, DataPathError> {
        Observer::open(bpffs)
    }

    /// Attaches the task program to the host side of a task's veth pair, unless it is attached
    /// already.
    pub fn attach_task_interface(&mut self, ifindex: u32) -> Result<(), DataPathError> {
        let hook = Hook::Task(ifindex);
        if !self.active && self.links.was_attached(hook) {
            return Ok(()); // activate() replaces the program once the maps are filled
        }
        self.attach_task(hook)
    }

    /// Detaches the task program. Succeeds also if the program or the interface does not exist.
    pub fn detach_task_interface(&mut self, ifindex: u32) -> Result<(), DataPathError> {
        self.links.detach(Hook::Task(ifindex))
    }

    /// Changes the maps to the contents of the plan.
    pub fn apply(&mut self, desired: &DesiredMaps) -> Result<ApplyReport, DataPathError> {
        self.update(desired, None)
    }

    /// The same for a plan that differs from the last one at most at the keys of `touched`.
    pub fn update(
        &mut self,
        desired: &DesiredMaps,
        touched: Option<&DesiredMaps>,
    ) -> Result<ApplyReport, DataPathError> {
        let (known, touched) = (self.reconciler.known(), self.reconciler.scope(touched));
        let has_lost_endpoints = known.is_none_or(|known| {
            let is_lost =
                |key| known.endpoints.contains_key(key) && !desired.endpoints.contains_key(key);
            touched.unwrap_or(known).endpoints.keys().any(is_lost)
        });
        let has_other_ports = known.zip(touched).is_none_or(|(known, touched)| {
            let mut keys = touched.published.keys();
            keys.any(|key| known.published.contains_key(key) != desired.published.contains_key(key))
        });
        if !desired.ipsec.is_empty() {
            fib_lookup::forward_from_loopback();
        }
        let mut addresses = desired.local_addresses.values();
        (self.maps).note_ingress_address(addresses.any(|it| it.is_ingress != 0))?;
        let report = self.reconciler.update(&mut self.maps, desired, touched)?;
        if !self.active {
            self.activate()?;
            self.reconciler.find_lost_backends(&self.maps, desired)?; // among migrated flows
        }
        if has_other_ports {
            let published = desired.published.keys();
            let published = published.map(|key| u16::from_be(key.port_be)).collect();
            self.reserved.follow(published);
        }
        if has_lost_endpoints {
            self.sweep_sockets()?;
        }
        Ok(report)
    }

    /// Enforces these bans. Must be called periodically, because the wall clock may be set.
    pub fn apply_bans(&mut self, plan: &Arc<BanPlan>) -> Result<(), DataPathError> {
        let changed = self.bans.apply(plan);
        if !matches!(changed, Ok(false)) {
            self.invalidate_caches()?;
        }
        Ok(changed.map(drop)?)
    }

    /// Has the programs judge each flow again, after a change of the bans or the grants.
    pub fn invalidate_caches(&mut self) -> Result<(), DataPathError> {
        // Generation 0 means that the maps have had no plan, and then nothing is cached.
        if self.maps.meta()?.generation > 0 {
            // The programs read those maps without a dependency on the stamp. Without this grace
            // period, arm64 could cache the old verdict under the new stamp.
            self.maps.wait_for_programs()?;
            self.maps.publish()?;
        }
        Ok(())
    }

    /// Has the sockets whose backend is gone send a segment, which the programs reply to with a
    /// reset. Removes the records of tasks that are gone: another program on the cgroup can keep
    /// ours from learning that a socket was closed.
    fn sweep_sockets(&self) -> Result<(), StoreError> {
        let Some(maps) = self.reconciler.known() else {
            return Ok(());
        };
        let all = self.maps.sockets(names::TCP_SOCKETS)?;
        let lost = all
            .iter()
            .filter_map(|(_, it)| half_open::for_socket(it, maps));
        send_keepalives(&lost.take(MAX_KEEPALIVES).collect::<Vec<_>>());
        let is_orphan = |(_, socket): &&(u64, SocketLbRecord)| {
            let (vni, addr) = (socket.state.vni, socket.state.client);
            !maps.endpoints.contains_key(&EndpointKey { vni, addr })
        };
        let orphans: Vec<u64> = all.iter().filter(is_orphan).map(|it| it.0).collect();
        self.maps.remove_sockets(&orphans)
    }

    /// Whether a task's socket is still connecting to a backend that is draining.
    pub fn delays_drain(&self) -> Result<bool, DataPathError> {
        let maps = self.reconciler.known();
        let Some(maps) = maps.filter(|_| self.reconciler.has_draining()) else {
            return Ok(false);
        };
        let (all, now_s) = (
            self.maps.sockets(names::TCP_SOCKETS)?,
            syscall::monotonic_s(),
        );
        Ok(all
            .iter()
            .any(|(_, socket)| delays_drain(socket, maps, now_s)))
    }

    /// Compares the maps with the plan, and repairs them if `repair` is set.
    pub fn verify(
        &mut self,
        desired: &DesiredMaps,
        repair: bool,
    ) -> Result<VerifyReport, DataPathError> {
        self.maps.settle()?;
        Ok(self.reconciler.verify(&mut self.maps, desired, repair)?)
    }

    /// Removes flows that have been idle for too long or whose endpoint was removed. Must be called
    /// periodically, and also keeps LRO off. Returns the number of removed flows.
    pub fn sweep_flows(&mut self) -> Result<usize, DataPathError> {
        let expiry = self.config.expiry();
        let swept = self.reconciler.sweep_flows(&mut self.maps, expiry)?;
        send_keepalives(&self.reconciler.take_keepalives());
        self.reserved.follow_flows(self.reconciler.snat_ports());
        self.sweep_sockets()?;
        self.keep_lro_off(); // a network manager may turn it on again
        let (pressure, drops) = (self.reconciler.pressure(&self.maps)?, self.maps.drops()?);
        self.conntrack_conditions =
            conditions::of_sweep(&pressure, &drops, self.opened, syscall::monotonic());
        Ok(swept)
    }

    /// The lack of room for flows that [`Self::sweep_flows`] has found last.
    pub fn conntrack_conditions(&self) -> &[Condition] {
        &self.conntrack_conditions
    }

    /// The settings that have not taken effect: XDP or LRO of an interface, and the table's capacity.
    pub fn warnings(&self) -> impl Iterator<Item = &String> {
        let of_nics = self.xdp_warnings.values().chain(&self.lro_warnings);
        of_nics.chain(&self.capacity_warning)
    }

    /// Switches off the tracing that a killed trace or capture has left on.
    pub fn end_abandoned_watch(&self) -> Result<(), DataPathError> {
        trace::end_abandoned(&self.config.bpffs)
    }

    /// What the programs have counted since the maps were made.
    pub fn counters(&self) -> Result<Counters, DataPathError> {
        Ok(self.maps.counters()?)
    }

    /// The counters of the traffic matrix.
    pub fn edges(&self) -> Result<EdgeReading, DataPathError> {
        Ok(self.maps.edges()?)
    }

    /// The packets that policies have judged.
    pub fn policy_verdicts(&self) -> Result<Vec<(VerdictKey, u64)>, DataPathError> {
        Ok(self.maps.policy_verdicts()?)
    }

    /// Frees entries of the traffic matrix. `removed` gets their final values, also after a failure.
    pub fn remove_edges(
        &mut self,
        idle: &IdleEdges,
        removed: &mut EdgeReading,
    ) -> Result<(), DataPathError> {
        Ok(self.maps.remove_edges(idle, removed)?)
    }

    /// The backends that the programs have ejected.
    pub fn ejections(&self) -> Result<Vec<(EjectionKey, Mark)>, DataPathError> {
        Ok(self.maps.ejections()?)
    }

    /// Everything the maps hold.
    pub fn contents(&self) -> Result<DesiredMaps, DataPathError> {
        Ok(read_all(&self.maps)?)
    }

    /// Removes the links of interfaces that are gone; returns how many there were.
    pub fn sweep(&self) -> Result<usize, DataPathError> {
        self.links.sweep()
    }

    /// Removes every program, link and map of this host, as on `swarm leave`.
    pub fn destroy(mut self) -> Result<(), DataPathError> {
        self.reserved.follow(BTreeSet::new());
        self.reserved.follow_flows(&BTreeSet::new());
        for nic in &self.config.nics {
            self.detach_nic(nic.ifindex)?;
        }
        for key in read_all(&self.maps)?.interfaces.keys() {
            self.links.detach(Hook::Task(key.ifindex))?;
        }
        self.links.remove_all()?;
        bpffs::remove_maps(&self.config.bpffs)
    }

    /// Removes what agents of this host left pinned in `bpffs`, whether or not it could be opened.
    pub fn remove(bpffs: &Path) -> Result<(), DataPathError> {
        let inspect = |source| bpffs::failed("inspect", bpffs, source);
        if !bpffs.exists() || !bpffs::is_bpffs(bpffs).map_err(inspect)? {
            return Ok(());
        }
        let links = Links::open(bpffs, probe(bpffs).tcx)?;
        links.detach_filters()?;
        links.remove_all()?;
        bpffs::remove_maps(bpffs)
    }

    /// Replaces the program of every link with this agent's and removes the maps of other layouts.
    fn activate(&mut self) -> Result<(), DataPathError> {
        let bpffs = &self.config.bpffs.clone();
        let tasks = self.task_interfaces()?;
        let migration = Migration::begin(bpffs, &mut self.maps, self.config.expiry())?;
        self.replace_programs(tasks)?;
        migration.map_or(Ok(()), |it| it.finish(&self.maps))?;
        staging::commit(bpffs)?;
        if staging::is_converting(bpffs) {
            self.maps.set_converting(false)?;
        }
        self.active = true;
        let former = bpffs::former_layouts(bpffs)?;
        former
            .iter()
            .try_for_each(|pins| bpffs::remove_pins(pins))?;
        self.pins = Pins::open(bpffs)?;
        Ok(())
    }

    /// The interfaces of [`Hook::Task`]. Filters have no pins, so the plan's interfaces count too.
    fn task_interfaces(&self) -> Result<BTreeSet<u32>, DataPathError> {
        let planned = self.maps.entries::<Interfaces>()?.into_keys();
        let mut all: BTreeSet<u32> = planned.map(|key| key.ifindex).collect();
        let config = &self.config.programs;
        all.extend([config.tunnel_ifindex, config.decap_device_ifindex]);
        for hook in self.links.hooks()? {
            if let Hook::Task(ifindex) = hook {
                all.insert(ifindex);
            }
        }
        Ok(all)
    }

    /// The tasks come first: during a migration their programs keep resets back.
    fn replace_programs(&mut self, tasks: BTreeSet<u32>) -> Result<(), DataPathError> {
        for ifindex in tasks {
            let attached = self.attach_task(Hook::Task(ifindex));
            if attached.is_err() && links::interface_name(ifindex).is_ok() {
                return attached;
            }
        }
        self.attach_nics()?;
        let path = &self.config.cgroup_root;
        let cgroup = File::open(path).map_err(|source| DataPathError::Cgroup {
            path: path.clone(),
            source,
        })?;
        let tracker = &mut self.programs.socket_tracker()?;
        self.links
            .attach_cgroup(tracker, loader::TRACK_SOCKETS, &cgroup)?;
        for (name, call) in loader::CGROUP {
            let program = &mut self.programs.cgroup(name, call)?;
            self.links.attach_cgroup(program, name, &cgroup)?;
        }
        Ok(())
    }

    fn attach_task(&mut self, hook: Hook) -> Result<(), DataPathError> {
        // The VXLAN devices get packets of other nodes: those that IPsec has protected, and
        // coalesced replies.
        let config = &self.config.programs;
        let devices = [config.tunnel_ifindex, config.decap_device_ifindex].map(Hook::Task);
        let name = if devices.contains(&hook) {
            loader::UNDERLAY_INGRESS
        } else {
            loader::TASK_INGRESS
        };
        self.links
            .attach(&mut self.programs.classifier(name)?, name, hook)
    }
}

fn send_keepalives(keepalives: &[Keepalive]) {
    if let Err(error) = keepalive::send(keepalives) {
        tracing::warn!(%error, "cannot send keepalives; clients of a lost backend may wait until they time out");
    }
}
