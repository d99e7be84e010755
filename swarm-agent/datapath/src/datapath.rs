//! The data path of one host as the agent sees it.
//!
//! An agent that finds the maps of its predecessor attaches its programs immediately. They read the same maps, so no packet is lost.
//! After a change of the map layout the agent has to fill new maps first. The old programs and maps stay in use until the first plan is
//! complete in the new maps. Both use the same maps of flows, which have a layout of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use aya::Ebpf;
use swarm_common::config::{Config, ROUTE_WITH_SOURCE};
use swarm_common::layout::{FLOW_PIN_DIRECTORY, PIN_DIRECTORY};
use swarm_common::lb::Expiry;
use swarm_common::maps::names;
use swarm_core::datapath::{DesiredMaps, Nic};

use crate::bpffs;
use crate::connections::{self, Connection};
use crate::counters::Counters;
use crate::drivers::{self, IngressHook};
use crate::error::DataPathError;
use crate::fill::{self, Fills};
use crate::first_release::Former;
use crate::kernel::KernelMaps;
use crate::links::{self, AttachMode, Hook, Links};
use crate::loader;
use crate::orphans;
use crate::ports::{self, Reserved, SnatRange};
use crate::probe::probe;
use crate::reconcile::{self, Reconciler};
use crate::report::{ApplyReport, Crowded, VerifyReport};
use crate::routes;
use crate::steps;
use crate::store::MapStore;
use crate::store::StoreError;
use crate::sys;
use crate::tables::Table;
use crate::vip_clients;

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
    /// How long a connection may be silent before the flow maps forget it.
    pub idle_connections: Duration,
    /// The source ports of connections to the outside; `None`: beside the host's own.
    pub snat_ports: Option<SnatRange>,
    /// The file that lists the ports which the agent has reserved. It must not survive a reboot.
    pub reserved_ports: PathBuf,
}

/// A loaded data path. Dropping it leaves everything running.
#[derive(Debug)]
pub struct DataPath {
    config: DataPathConfig,
    ebpf: Ebpf,
    links: Links,
    maps: KernelMaps,
    reconciler: Reconciler,
    /// Whether the links carry this agent's programs.
    active: bool,
    /// Whether the map of those who use virtual addresses is as old as their flows.
    knows_clients: bool,
    reserved: Reserved,
    /// For each interface whose driver has refused the XDP program, a sentence for the operator.
    refusals: BTreeMap<u32, String>,
}

/// The maps of a running data path, for a process that did not load it.
#[derive(Debug)]
pub struct Observer {
    pub(crate) maps: KernelMaps,
}

impl DataPath {
    /// Loads the programs, adopts or creates the maps, and attaches to the host's interfaces,
    /// the cgroup and every task interface a former agent had attached.
    pub fn open(mut config: DataPathConfig) -> Result<Self, DataPathError> {
        let probe = probe(&config.bpffs);
        probe.require()?;
        if probe.route_source {
            config.programs.route_flags = ROUTE_WITH_SOURCE;
        }
        config.programs.skb = crate::btf::skb_layout().map_err(DataPathError::NoKernelTypes)?;
        let tcx = match config.attach {
            AttachMode::Auto => probe.tcx,
            AttachMode::Tcx => true,
            AttachMode::Clsact => false,
        };
        bpffs::ensure(&config.bpffs)?;
        for layout in LAYOUTS {
            bpffs::create(&config.bpffs.join(layout))?;
        }
        let record = config.reserved_ports.clone();
        let reserved = ports::take(&mut config.programs, config.snat_ports.as_ref(), record);
        let links = Links::open(&config.bpffs, tcx)?;
        let knows_clients = bpffs::pin_of(&config.bpffs, names::VIP_CLIENTS).exists();
        let ebpf = loader::load(&config.bpffs, &config.programs)?;
        let maps = KernelMaps::open(&config.bpffs)?;
        let filled = maps.meta()?.generation > 0;
        let mut datapath = Self {
            config,
            ebpf,
            links,
            maps,
            reconciler: Reconciler::default(),
            active: false,
            knows_clients,
            reserved,
            refusals: BTreeMap::new(),
        };
        datapath.links.sweep()?;
        if filled || datapath.links.is_empty()? {
            datapath.activate()?;
        }
        Ok(datapath)
    }

    /// Replaces the programs in place by ones that can log their reasons. These take several times as long to load, so an agent starts without them.
    pub fn enable_log(&mut self) -> Result<(), DataPathError> {
        if self.config.programs.logs != 0 {
            return Ok(());
        }
        let programs = Config {
            logs: 1,
            ..self.config.programs
        };
        self.ebpf = loader::load(&self.config.bpffs, &programs)?;
        if self.active {
            self.activate()?;
        }
        self.config.programs = programs;
        Ok(())
    }

    /// The maps of the data path that an agent of this version runs, without its programs.
    pub fn attach_existing(bpffs: &Path) -> Result<Observer, DataPathError> {
        let path = bpffs.join(PIN_DIRECTORY);
        if !path.exists() {
            return Err(DataPathError::NotPinned { path });
        }
        Ok(Observer {
            maps: KernelMaps::open(bpffs)?,
        })
    }

    /// Attaches the task program to the host side of a task's veth pair, unless it is attached already.
    pub fn attach_task_interface(&mut self, ifindex: u32) -> Result<(), DataPathError> {
        let hook = Hook::Task(ifindex);
        if !self.active && self.links.is_pinned(hook) {
            return Ok(()); // activate() replaces the program once the maps are filled
        }
        self.attach_task(hook)
    }

    /// Detaches the task program. Succeeds also if the program or the interface does not exist.
    pub fn detach_task_interface(&mut self, ifindex: u32) -> Result<(), DataPathError> {
        self.links.detach(Hook::Task(ifindex))
    }

    /// Has the programs look at what arrives through these interfaces of the host, and through no others. An interface that cannot be used is
    /// logged and does not keep the others from working.
    pub fn set_nics(&mut self, nics: Vec<Nic>) -> Result<(), DataPathError> {
        let former = std::mem::replace(&mut self.config.nics, nics);
        for nic in former {
            if !self.has_nic(nic.ifindex) {
                self.detach_nic(nic.ifindex)?;
            }
        }
        if self.active {
            self.attach_nics()?;
        }
        Ok(())
    }

    fn has_nic(&self, ifindex: u32) -> bool {
        self.config.nics.iter().any(|nic| nic.ifindex == ifindex)
    }

    /// Attaching again replaces the program in place, and finds out whether the interface still is the one that had it.
    fn attach_nics(&mut self) -> Result<(), DataPathError> {
        routes::allow_questions();
        self.refusals.clear();
        for nic in self.config.nics.clone() {
            if let Err(error) = self.attach_nic(nic) {
                tracing::warn!(%error, ifindex = nic.ifindex, "nobody reaches this node's tasks through an interface");
            }
        }
        // A former agent may have used others.
        for hook in self.links.hooks()? {
            if let Hook::Underlay(ifindex) = hook
                && !self.has_nic(ifindex)
            {
                self.detach_nic(ifindex)?;
            }
        }
        Ok(())
    }

    fn attach_nic(&mut self, nic: Nic) -> Result<(), DataPathError> {
        let (underlay, tunnel) = (Hook::Underlay(nic.ifindex), Hook::Tunnel(nic.ifindex));
        let name = loader::UNDERLAY_INGRESS;
        self.links
            .attach(loader::classifier(&mut self.ebpf, name)?, name, underlay)?;
        if nic.has_ethernet {
            self.attach_driver(nic.ifindex)?;
            return Ok(());
        }
        let name = loader::TUNNEL_INGRESS;
        self.links
            .attach(loader::classifier(&mut self.ebpf, name)?, name, tunnel)
    }

    /// Puts the XDP program into a network card's driver if that is wanted and possible. Without it, packets take the longer way.
    fn attach_driver(&mut self, ifindex: u32) -> Result<(), DataPathError> {
        let interface = links::interface_name(ifindex)?;
        let driver = drivers::driver_of(&interface).unwrap_or_default();
        if !self.config.ingress_hook.uses(&driver) {
            return self.links.detach(Hook::Driver(ifindex));
        }
        let is_new = !self.links.is_pinned(Hook::Driver(ifindex));
        let attached = loader::xdp_program(&mut self.ebpf).and_then(|program| {
            self.links
                .attach_driver(program, loader::XDP_INGRESS, ifindex)
        });
        match attached {
            Ok(()) if is_new => {
                tracing::info!(
                    interface,
                    "its driver forwards packets for published ports (XDP)"
                );
            }
            Ok(()) => {}
            Err(error) => {
                let text = format!(
                    "published ports of {interface} are forwarded by tc, because its driver refuses the XDP program: {error}"
                );
                self.refusals.insert(ifindex, text);
            }
        }
        Ok(())
    }

    fn detach_nic(&self, ifindex: u32) -> Result<(), DataPathError> {
        self.links.detach(Hook::Driver(ifindex))?;
        self.links.detach(Hook::Tunnel(ifindex))?;
        self.links.detach(Hook::Underlay(ifindex))
    }

    /// Changes the maps to the contents of the plan.
    pub fn apply(&mut self, desired: &DesiredMaps) -> Result<ApplyReport, DataPathError> {
        let report = self.reconciler.apply(&mut self.maps, desired)?;
        if !self.active {
            self.activate()?;
        }
        let published = desired.published.keys();
        let published = published.map(|key| u16::from_be(key.port_be)).collect();
        self.reserved.follow(published);
        Ok(report)
    }

    /// Compares the maps with the plan, and mends them if asked to.
    pub fn verify(
        &mut self,
        desired: &DesiredMaps,
        repair: bool,
    ) -> Result<VerifyReport, DataPathError> {
        Ok(self.reconciler.verify(&mut self.maps, desired, repair)?)
    }

    /// Removes flows that have been idle for too long or whose endpoint was removed. Must be called periodically. Returns the number of removed
    /// entries.
    pub fn sweep_flows(&mut self) -> Result<usize, DataPathError> {
        let idle = self.config.idle_connections.as_secs();
        let expiry = Expiry {
            now_s: sys::monotonic_s(),
            connection_s: u32::try_from(idle).unwrap_or(u32::MAX),
        };
        let swept = self.reconciler.sweep_flows(&mut self.maps, expiry)?;
        if let Err(error) = orphans::tell(&self.reconciler.take_orphans()) {
            tracing::warn!(%error, "clients that wait for a lost backend are not told");
        }
        Ok(swept)
    }

    /// The maps of established flows that were almost full when [`Self::sweep_flows`] was called last.
    pub fn crowded_flows(&self) -> &[Crowded] {
        self.reconciler.crowded()
    }

    /// The interfaces that should have the XDP program and do not, a sentence each.
    pub fn refusals(&self) -> impl Iterator<Item = &String> {
        self.refusals.values()
    }

    /// Ends the reports of packets that a killed trace or capture has left on.
    pub fn end_abandoned_watch(&self) -> Result<(), DataPathError> {
        steps::end_abandoned(&self.config.bpffs)
    }

    /// What the programs have counted since the maps were made.
    pub fn counters(&self) -> Result<Counters, DataPathError> {
        Ok(self.maps.counters()?)
    }

    /// Everything the maps hold.
    pub fn contents(&self) -> Result<DesiredMaps, DataPathError> {
        Ok(reconcile::read(&self.maps)?)
    }

    /// Removes the links of interfaces that are gone; returns how many there were.
    pub fn sweep(&self) -> Result<usize, DataPathError> {
        self.links.sweep()
    }

    /// Removes every program, link and map of this host, as on `swarm leave`.
    pub fn destroy(mut self) -> Result<(), DataPathError> {
        self.reserved.follow(BTreeSet::new());
        for nic in &self.config.nics {
            self.detach_nic(nic.ifindex)?;
        }
        for key in reconcile::read(&self.maps)?.interfaces.keys() {
            self.links.detach(Hook::Task(key.ifindex))?;
        }
        self.links.remove_all()?;
        remove_maps(&self.config.bpffs)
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
        remove_maps(bpffs)
    }

    /// Replaces the program of every link with this agent's and removes the maps of other layouts.
    fn activate(&mut self) -> Result<(), DataPathError> {
        let mut former = layouts(&self.config.bpffs)?;
        former.retain(|name| !LAYOUTS.contains(&name.as_str()));
        let warn = |error: StoreError| {
            tracing::warn!(%error, "connections that were opened before the upgrade may be reset");
        };
        let first = former.iter().find_map(|layout| {
            let taken = Former::take_over(&self.config.bpffs.join(layout), &mut self.maps);
            taken.map_err(warn).ok().flatten()
        });
        if !self.knows_clients || !former.is_empty() {
            vip_clients::restore(&mut self.maps)?;
            self.knows_clients = true;
        }
        self.replace_programs()?;
        self.active = true;
        if let Some(mut first) = first {
            first.copy_new(&mut self.maps).unwrap_or_else(warn);
        }
        for layout in former {
            remove_pins(&self.config.bpffs.join(layout))?;
        }
        Ok(())
    }

    fn replace_programs(&mut self) -> Result<(), DataPathError> {
        self.attach_nics()?;
        for hook in self.links.hooks()? {
            match hook {
                Hook::Task(_) => self.attach_task(hook)?,
                Hook::Underlay(_) | Hook::Tunnel(_) | Hook::Driver(_) => {}
            }
        }
        let path = &self.config.cgroup_root;
        let cgroup = File::open(path).map_err(|source| DataPathError::Cgroup {
            path: path.clone(),
            source,
        })?;
        for name in loader::CGROUP {
            let program = loader::cgroup_program(&mut self.ebpf, name)?;
            self.links.attach_cgroup(program, name, &cgroup)?;
        }
        Ok(())
    }

    fn attach_task(&mut self, hook: Hook) -> Result<(), DataPathError> {
        let name = loader::TASK_INGRESS;
        self.links
            .attach(loader::classifier(&mut self.ebpf, name)?, name, hook)
    }
}

impl Observer {
    /// Compares the maps with a plan, and mends them if asked to.
    pub fn verify(
        &mut self,
        desired: &DesiredMaps,
        repair: bool,
    ) -> Result<VerifyReport, DataPathError> {
        Ok(Reconciler::default().verify(&mut self.maps, desired, repair)?)
    }

    /// What the programs have counted.
    pub fn counters(&self) -> Result<Counters, DataPathError> {
        Ok(self.maps.counters()?)
    }

    /// Everything the maps hold.
    pub fn contents(&self) -> Result<DesiredMaps, DataPathError> {
        Ok(reconcile::read(&self.maps)?)
    }

    /// One of the tables that the agent writes.
    pub fn entries<T: Table>(&self) -> Result<BTreeMap<T::Key, T::Value>, DataPathError> {
        Ok(self.maps.entries::<T>()?)
    }

    /// The connections that pass this node with a translation.
    pub fn connections(&self) -> Result<Vec<Connection>, DataPathError> {
        Ok(connections::connections(&self.maps)?)
    }

    /// How full the maps are.
    pub fn fills(&self) -> Result<Fills, DataPathError> {
        Ok(fill::fills(&self.maps)?)
    }

    /// How many plans have been applied.
    pub fn generation(&self) -> Result<u64, DataPathError> {
        Ok(self.maps.meta()?.generation)
    }
}

/// Removes the maps of all layouts, and the host's directory unless it is a mount point.
fn remove_maps(bpffs: &Path) -> Result<(), DataPathError> {
    for layout in layouts(bpffs)? {
        remove_pins(&bpffs.join(layout))?;
    }
    match fs::remove_dir(bpffs) {
        // The directory is the mount point itself: not ours to unmount.
        Err(error) if error.raw_os_error() == Some(nix::libc::EBUSY) => Ok(()),
        Err(error) => Err(bpffs::failed("remove", bpffs, error)),
        Ok(()) => Ok(()),
    }
}

/// Where this version pins its maps.
const LAYOUTS: [&str; 2] = [PIN_DIRECTORY, FLOW_PIN_DIRECTORY];

/// Directories of map layouts of any version: `v`, or `f` for flows, and sixteen hexadecimal digits.
fn layouts(bpffs: &Path) -> Result<Vec<String>, DataPathError> {
    let is_layout = |name: &String| {
        name.len() == PIN_DIRECTORY.len()
            && name
                .strip_prefix(['v', 'f'])
                .is_some_and(|hex| hex.bytes().all(|b| b.is_ascii_hexdigit()))
    };
    Ok(links::file_names(bpffs)?
        .into_iter()
        .filter(is_layout)
        .collect())
}

fn remove_pins(directory: &Path) -> Result<(), DataPathError> {
    for name in links::file_names(directory)? {
        let pin = directory.join(name);
        fs::remove_file(&pin).map_err(|source| bpffs::failed("unpin", &pin, source))?;
    }
    links::remove_directory(directory)
}
