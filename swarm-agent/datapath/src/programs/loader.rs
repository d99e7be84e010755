//! Loads the embedded eBPF object into the kernel, with the node's configuration and with pinned
//! maps. `links` attaches the programs.
//!
//! The programs are pinned beside their maps, under a fingerprint of the object, the configuration and
//! those maps. An agent that finds its own fingerprint loads nothing.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread;

use aya::maps::{MapInfo, MapType};
use aya::programs::{CgroupSockAddr, Program, ProgramError, SchedClassifier, SockOps, Xdp};
use aya::{Ebpf, EbpfLoader};
use aya_obj::Object;
use aya_obj::programs::{CgroupSockAddrAttachType as Call, XdpAttachType};
use swarm_abi::config::{CONFIG_GLOBAL, Config};
use swarm_abi::conntrack::table::FlowLayout;
use swarm_abi::layout::PIN_DIRECTORY;
use swarm_abi::maps::{EdgeFlow, names};

use crate::bpf::{bpffs, syscall};
use crate::error::{DataPathError, io_failed};
use crate::maps::flow_table::FlowTable;
use crate::programs::sizes::Sizes;
use crate::programs::tables::link_tables;

/// The eBPF object, made by the build script.
pub static OBJECT: &[u8] = aya::include_bytes_aligned!(env!("SWARM_EBPF_OBJECT_PATH"));

pub(crate) const TASK_INGRESS: &str = "tc_task_ingress";
pub(crate) const UNDERLAY_INGRESS: &str = "tc_underlay_ingress";
/// Runs before [`UNDERLAY_INGRESS`] on interfaces without Ethernet.
pub(crate) const TUNNEL_INGRESS: &str = "tc_tunnel_ingress";
/// In the drivers of NICs.
pub(crate) const XDP_INGRESS: &str = "xdp_underlay_ingress";
/// On the cgroup, before [`CGROUP`].
pub(crate) const TRACK_SOCKETS: &str = "track_sockets";
/// The programs for the cgroup in the order in which they are attached. The programs that translate
/// replies must be attached before those that translate requests.
pub(crate) const CGROUP: [(&str, Call); 8] = [
    ("getpeername4", Call::GetPeerName4),
    ("getpeername6", Call::GetPeerName6),
    ("recvmsg4", Call::UDPRecvMsg4),
    ("recvmsg6", Call::UDPRecvMsg6),
    ("sendmsg4", Call::UDPSendMsg4),
    ("sendmsg6", Call::UDPSendMsg6),
    ("connect4", Call::Connect4),
    ("connect6", Call::Connect6),
];
/// The maps that tell a policy who has begun a flow, and what lookups have returned. An upgrade keeps
/// them if their entries have the same size, so a change of an entry's meaning needs another size or name.
const INHERITED: [&str; 4] = [
    names::POLICY_FLOWS,
    names::EDGE_FLOWS,
    names::POLICY_GRANTS,
    names::DNS_ANSWERS,
];
/// Before the fingerprint in the name of a program's pin.
const PIN_PREFIX: &str = "program_";

/// The loaded programs of a host.
#[derive(Debug)]
pub(crate) struct Programs {
    directory: PathBuf,
    fingerprint: u64,
}

impl Programs {
    /// Loads the programs unless they are pinned below `bpffs`, and re-uses the maps that are pinned
    /// there. A flow table with a new layout is staged. `has_xdp`: also the one for drivers.
    pub(crate) fn load(
        bpffs: &Path,
        config: &Config,
        has_xdp: bool,
    ) -> Result<Self, DataPathError> {
        let sizes = Sizes::of_host();
        let config = &sizes.configure(config);
        let programs = Self::of(bpffs, config, has_xdp);
        // This one is pinned last.
        if programs.pin(TRACK_SOCKETS).exists() {
            return Ok(programs);
        }
        discard_foreign_maps(bpffs)?;
        inherit_maps(bpffs)?;
        let former = unpin_edge_flows(bpffs, sizes.edge_flows(config.flows.sets))?;
        let mut ebpf = create_maps(bpffs, sizes, config)?;
        if let Some(former) = former {
            copy_edge_flows(&former, bpffs).map_err(io_failed(names::EDGE_FLOWS, "copy"))?;
        }
        let programs = Self::of(bpffs, config, has_xdp);
        programs.replace(&mut ebpf, has_xdp)?;
        Ok(programs)
    }

    /// The identification of VXLAN packets is random, and any will do.
    fn of(bpffs: &Path, config: &Config, has_xdp: bool) -> Self {
        let id = |name: String| {
            MapInfo::from_pin(bpffs::pin_of(bpffs, &name))
                .ok()
                .map(|it| it.id())
        };
        let maps: Vec<_> = names::ALL.into_iter().flat_map(copies).map(id).collect();
        let config = Config {
            packet_id: 0,
            ..*config
        };
        let all = (env!("SWARM_EBPF_OBJECT_HASH"), config, has_xdp, maps);
        Self {
            directory: bpffs.join(PIN_DIRECTORY),
            fingerprint: BuildHasherDefault::<DefaultHasher>::new().hash_one(all),
        }
    }

    fn pin(&self, name: &str) -> PathBuf {
        self.directory
            .join(format!("{PIN_PREFIX}{:016x}_{name}", self.fingerprint))
    }

    /// Has the verifier check each program, and pins them in place of any others.
    fn replace(&self, ebpf: &mut Ebpf, has_xdp: bool) -> Result<(), DataPathError> {
        let names = verify_all(ebpf, has_xdp)?;
        for name in bpffs::file_names(&self.directory)? {
            if name.starts_with(PIN_PREFIX) {
                bpffs::unpin(&self.directory.join(name))?;
            }
        }
        names.into_iter().try_for_each(|name| {
            let pin = self.pin(name);
            let pinned = program(ebpf, name)?.pin(&pin);
            pinned.map_err(|source| bpffs::failed("pin", &pin, io::Error::other(source)))
        })
    }

    pub(crate) fn classifier(&self, name: &'static str) -> Result<SchedClassifier, DataPathError> {
        SchedClassifier::from_pin(self.pin(name)).map_err(failed("open", name))
    }

    pub(crate) fn xdp(&self) -> Result<Xdp, DataPathError> {
        Xdp::from_pin(self.pin(XDP_INGRESS), XdpAttachType::Interface)
            .map_err(failed("open", XDP_INGRESS))
    }

    pub(crate) fn socket_tracker(&self) -> Result<SockOps, DataPathError> {
        SockOps::from_pin(self.pin(TRACK_SOCKETS)).map_err(failed("open", TRACK_SOCKETS))
    }

    /// One of [`CGROUP`].
    pub(crate) fn cgroup(
        &self,
        name: &'static str,
        call: Call,
    ) -> Result<CgroupSockAddr, DataPathError> {
        CgroupSockAddr::from_pin(self.pin(name), call).map_err(failed("open", name))
    }
}

/// Loads the programs, each in a thread of its own, and returns the names of those that are loaded.
fn verify_all(ebpf: &mut Ebpf, has_xdp: bool) -> Result<Vec<&'static str>, DataPathError> {
    let mut names = Vec::from_iter(has_xdp.then_some(XDP_INGRESS));
    names.extend([TASK_INGRESS, UNDERLAY_INGRESS, TUNNEL_INGRESS]);
    names.extend(CGROUP.map(|(name, _)| name));
    names.push(TRACK_SOCKETS);

    let mut programs: BTreeMap<&str, &mut Program> = ebpf.programs_mut().collect();
    thread::scope(|scope| {
        let threads = names.into_iter().map(|name| {
            let program = programs.remove(name).ok_or_else(|| missing_program(name));
            (name, scope.spawn(move || verify(program?, name)))
        });
        let mut loaded = Vec::new();
        for (name, thread) in threads.collect::<Vec<_>>() {
            match thread.join().unwrap_or_else(|panic| resume_unwind(panic)) {
                Ok(()) => loaded.push(name),
                // Without it, tc forwards the packets.
                Err(error) if name == XDP_INGRESS => {
                    tracing::warn!(%error, "cannot load the XDP program");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(loaded)
    })
}

/// Loads the programs with maps of their own, and unloads both.
pub(crate) fn try_load(config: &Config) -> Result<(), DataPathError> {
    let sizes = Sizes::smallest();
    let flows = FlowLayout::seeded(FlowLayout::sets_for(sizes.default_flows()), 0);
    let config = sizes.configure(&Config { flows, ..*config });
    verify_all(&mut load_object(sizes, &config, &[])?, false).map(drop)
}

/// Creates the maps. `pins` has the paths and names of those that are pinned.
fn load_object(
    sizes: Sizes,
    config: &Config,
    pins: &[(PathBuf, String)],
) -> Result<Ebpf, DataPathError> {
    let mut loader = EbpfLoader::new();
    loader.override_global(CONFIG_GLOBAL, config, true);
    let sized = sizes.maps(config.flows.sets);
    let sized = sized.flat_map(|(name, entries)| copies(name).map(move |name| (name, entries)));
    let sized: Vec<_> = sized.collect();
    for (name, entries) in &sized {
        loader.map_max_entries(name, *entries);
    }
    for (pin, name) in pins {
        loader.map_pin_path(name, pin.as_path());
        // A pinned map keeps its capacity, also after the host's memory has changed.
        if let Ok(pinned) = MapInfo::from_pin(pin) {
            loader.map_max_entries(name, pinned.max_entries());
        }
    }
    Ok(loader.load(OBJECT)?)
}

/// Creates and pins the maps that are not pinned yet.
fn create_maps(bpffs: &Path, sizes: Sizes, config: &Config) -> Result<Ebpf, DataPathError> {
    let has_table = FlowTable::pinned(bpffs).is_ok_and(|table| table.layout() == config.flows);
    let pin_of = |name: &str| {
        if !has_table && names::FLOW_TABLE.contains(&name) {
            bpffs::staged_pin(bpffs, name)
        } else {
            bpffs::pin_of(bpffs, name)
        }
    };
    let pinned = names::ALL.into_iter().flat_map(copies);
    let pins: Vec<_> = (pinned.map(|name| (pin_of(&name), name))).collect();
    let ebpf = load_object(sizes, config, &pins)?;
    link_tables(&ebpf)?;
    let layout = syscall::open_pinned(&bpffs::pin_of(bpffs, names::FLOW_LAYOUT));
    let written = layout.and_then(|map| syscall::update(map.as_fd(), &0_u32, &config.flows));
    written.map_err(io_failed(names::FLOW_LAYOUT, "write"))?;
    Ok(ebpf)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "aya's enum; the object has four kinds"
)]
fn verify(program: &mut Program, name: &'static str) -> Result<(), DataPathError> {
    let loaded = match program {
        Program::SchedClassifier(program) => program.load(),
        Program::CgroupSockAddr(program) => program.load(),
        Program::SockOps(program) => program.load(),
        Program::Xdp(program) => program.load(),
        _ => Err(ProgramError::UnexpectedProgramType),
    };
    loaded.map_err(failed("load", name))
}

/// The name of a map, and that of its alternate copy if it is a table.
fn copies(name: &str) -> impl Iterator<Item = String> + use<> {
    let alternate = (names::TABLES.contains(&name)).then(|| format!("{}{name}", names::ALTERNATE));
    std::iter::once(name.to_owned()).chain(alternate)
}

fn program<'a>(ebpf: &'a mut Ebpf, name: &'static str) -> Result<&'a mut Program, DataPathError> {
    ebpf.program_mut(name).ok_or_else(|| missing_program(name))
}

const fn missing_program(name: &'static str) -> DataPathError {
    DataPathError::MissingPart {
        kind: "program",
        name,
    }
}

/// Removes pinned maps that do not match the object, which aya would refuse. The name of the directory
/// already depends on the structs; this function detects another kind of map or another capacity.
fn discard_foreign_maps(bpffs: &Path) -> Result<(), DataPathError> {
    let (mut singles, mut others): (Vec<_>, Vec<_>) = names::ALL
        .into_iter()
        .partition(|name| bpffs::is_conntrack(name));
    singles.retain(|name| !names::FLOW_TABLE.contains(name));
    others.retain(|name| !names::SOCKETS.contains(name));
    if !names::ALL
        .iter()
        .any(|name| bpffs::pin_of(bpffs, name).exists())
    {
        return Ok(());
    }
    let object = Object::parse(OBJECT)?;
    let mut groups = singles.chunks(1).chain([&names::SOCKETS, &others[..]]);
    groups.try_for_each(|maps| discard_if_foreign(&object, bpffs, maps))
}

/// Unpins all of these maps when one of them does not fit.
fn discard_if_foreign(
    object: &Object,
    bpffs: &Path,
    maps: &[&'static str],
) -> Result<(), DataPathError> {
    let mut foreign = None;
    for name in maps.iter().copied() {
        let wanted = object
            .maps
            .get(name)
            .ok_or(DataPathError::MissingPart { kind: "map", name })?;
        let pin = bpffs::pin_of(bpffs, name);
        // Such a map keeps the capacity that the host's memory allowed when it was made.
        let is_sized_here = Sizes::has(name);
        if pin.exists() && !matches_pin(wanted, &pin, is_sized_here) {
            foreign = Some(name);
        }
    }
    let Some(name) = foreign else { return Ok(()) };
    tracing::info!(map = name, "replacing pinned maps of another build");
    let mut names = maps.iter().flat_map(|name| copies(name));
    names.try_for_each(|name| bpffs::unpin(&bpffs::pin_of(bpffs, &name)))
}

/// Pins those of [`INHERITED`] that another layout has, so that the old and the new programs share them.
fn inherit_maps(bpffs: &Path) -> Result<(), DataPathError> {
    let former = bpffs::former_layouts(bpffs)?;
    if former.is_empty() {
        return Ok(());
    }
    let maps = Object::parse(OBJECT)?.maps;
    for name in INHERITED {
        let fits = |old: &PathBuf| maps.get(name).is_some_and(|it| matches_pin(it, old, true));
        let mut candidates = former.iter().map(|layout| layout.join(name));
        let pin = bpffs::pin_of(bpffs, name);
        if let Some(old) = candidates.find(fits).filter(|_| !pin.exists()) {
            fs::hard_link(old, &pin).map_err(|source| bpffs::failed("pin", &pin, source))?;
        }
    }
    Ok(())
}

/// Unpins `edge_flows` and returns it, if it has another capacity.
fn unpin_edge_flows(bpffs: &Path, entries: u32) -> Result<Option<OwnedFd>, DataPathError> {
    let pin = bpffs::pin_of(bpffs, names::EDGE_FLOWS);
    if !MapInfo::from_pin(&pin).is_ok_and(|map| map.max_entries() != entries) {
        return Ok(None);
    }
    let map = syscall::open_pinned(&pin).map_err(io_failed(names::EDGE_FLOWS, "open"))?;
    bpffs::unpin(&pin).map(|()| Some(map))
}

/// Copies the most recent flows last, because a smaller map evicts. Those that begin before the programs
/// are replaced are in `policy_flows`.
fn copy_edge_flows(former: &OwnedFd, bpffs: &Path) -> io::Result<()> {
    let map = syscall::open_pinned(&bpffs::pin_of(bpffs, names::EDGE_FLOWS))?;
    let mut flows: Vec<(u64, [u32; size_of::<EdgeFlow>() / 4])> = Vec::new();
    syscall::for_each_entry(former.as_fd(), |key, flow| flows.push((key, flow)))?;
    flows.sort_unstable_by_key(|(_, words)| words[std::mem::offset_of!(EdgeFlow, seen_s) / 4]);
    flows
        .iter()
        .try_for_each(|(key, flow)| syscall::update(map.as_fd(), key, flow))
}

fn matches_pin(wanted: &aya_obj::Map, pin: &Path, any_capacity: bool) -> bool {
    // The object has the type of a ring buffer's records, and the kernel no size of values.
    let is_ring_buffer = wanted.map_type() == MapType::RingBuf as u32;
    MapInfo::from_pin(pin).is_ok_and(|info| {
        let same_type = info
            .map_type()
            .is_ok_and(|kind| kind as u32 == wanted.map_type());
        same_type
            && info.map_flags() == wanted.map_flags()
            && info.key_size() == wanted.key_size()
            && (is_ring_buffer || info.value_size() == wanted.value_size())
            && (any_capacity || info.max_entries() == wanted.max_entries())
    })
}

fn failed(
    action: &'static str,
    program: &'static str,
) -> impl FnOnce(ProgramError) -> DataPathError {
    move |source| DataPathError::Program {
        action,
        program,
        source,
    }
}
