//! Loads the embedded eBPF object into the kernel, with the node's configuration and with pinned
//! maps. `links` attaches the programs.

use std::fs;
use std::path::Path;

use aya::maps::MapInfo;
use aya::programs::{CgroupSockAddr, Program, ProgramError, SchedClassifier, SockOps, Xdp};
use aya::{Ebpf, EbpfLoader};
use aya_obj::Object;
use swarm_abi::config::{CONFIG_GLOBAL, Config};
use swarm_abi::maps::names;

use crate::bpf::bpffs;
use crate::error::DataPathError;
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
pub(crate) const CGROUP: [&str; 8] = [
    "getpeername4",
    "getpeername6",
    "recvmsg4",
    "recvmsg6",
    "sendmsg4",
    "sendmsg6",
    "connect4",
    "connect6",
];

/// Loads the programs and pins the maps below `bpffs`, re-using maps that are pinned there.
pub(crate) fn load(bpffs: &Path, config: &Config) -> Result<Ebpf, DataPathError> {
    discard_foreign_maps(bpffs)?;
    let mut loader = EbpfLoader::new();
    let sizes = Sizes::of_host();
    let config = sizes.configure(config);
    loader.override_global(CONFIG_GLOBAL, &config, true);
    let sized = sizes.maps();
    let sized = sized.flat_map(|(name, entries)| copies(name).map(move |name| (name, entries)));
    let sized: Vec<_> = sized.collect();
    for (name, entries) in &sized {
        loader.map_max_entries(name, *entries);
    }
    let pinned = names::ALL.into_iter().flat_map(copies);
    let pins: Vec<_> = (pinned.map(|name| (bpffs::pin_of(bpffs, &name), name))).collect();
    for (pin, name) in &pins {
        loader.map_pin_path(name, pin.as_path());
    }
    let mut ebpf = loader.load(OBJECT)?;
    link_tables(&ebpf)?;
    for name in [TASK_INGRESS, UNDERLAY_INGRESS, TUNNEL_INGRESS] {
        classifier(&mut ebpf, name)?
            .load()
            .map_err(load_failed(name))?;
    }
    for name in CGROUP {
        cgroup_program(&mut ebpf, name)?
            .load()
            .map_err(load_failed(name))?;
    }
    socket_tracker(&mut ebpf)?
        .load()
        .map_err(load_failed(TRACK_SOCKETS))?;
    Ok(ebpf)
}

/// The name of a map, and that of its alternate copy if it is a table.
fn copies(name: &str) -> impl Iterator<Item = String> + use<> {
    let alternate = (names::TABLES.contains(&name)).then(|| format!("{}{name}", names::ALTERNATE));
    std::iter::once(name.to_owned()).chain(alternate)
}

pub(crate) fn socket_tracker(ebpf: &mut Ebpf) -> Result<&mut SockOps, DataPathError> {
    let name = TRACK_SOCKETS;
    program(ebpf, name)?.try_into().map_err(load_failed(name))
}

pub(crate) fn classifier<'a>(
    ebpf: &'a mut Ebpf,
    name: &'static str,
) -> Result<&'a mut SchedClassifier, DataPathError> {
    program(ebpf, name)?.try_into().map_err(load_failed(name))
}

/// Loads the program for drivers, which kernels before 5.18 do not take.
pub(crate) fn xdp_program(ebpf: &mut Ebpf) -> Result<&mut Xdp, DataPathError> {
    let xdp: &mut Xdp = program(ebpf, XDP_INGRESS)?
        .try_into()
        .map_err(load_failed(XDP_INGRESS))?;
    match xdp.load() {
        Ok(()) | Err(ProgramError::AlreadyLoaded) => Ok(xdp),
        Err(error) => Err(load_failed(XDP_INGRESS)(error)),
    }
}

pub(crate) fn cgroup_program<'a>(
    ebpf: &'a mut Ebpf,
    name: &'static str,
) -> Result<&'a mut CgroupSockAddr, DataPathError> {
    program(ebpf, name)?.try_into().map_err(load_failed(name))
}

fn program<'a>(ebpf: &'a mut Ebpf, name: &'static str) -> Result<&'a mut Program, DataPathError> {
    ebpf.program_mut(name).ok_or(DataPathError::MissingPart {
        kind: "program",
        name,
    })
}

/// Removes pinned maps that do not match the object. aya 0.14 re-uses a pinned map without
/// comparing type and sizes, and would read beyond the end of its values. The name of the directory
/// already depends on the structs; this function detects another kind of map or another capacity.
fn discard_foreign_maps(bpffs: &Path) -> Result<(), DataPathError> {
    let (flows, mut others): (Vec<_>, Vec<_>) = names::ALL
        .into_iter()
        .partition(|name| bpffs::is_conntrack(name));
    others.retain(|name| !names::SOCKETS.contains(name));
    let object = Object::parse(OBJECT)?;
    discard_if_foreign(&object, bpffs, &flows)?;
    discard_if_foreign(&object, bpffs, &names::SOCKETS)?;
    discard_if_foreign(&object, bpffs, &others)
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
    tracing::warn!(map = name, "replacing pinned maps of another build");
    for name in maps.iter().flat_map(|name| copies(name)) {
        let pin = bpffs::pin_of(bpffs, &name);
        if pin.exists() {
            fs::remove_file(&pin).map_err(|source| bpffs::failed("unpin", &pin, source))?;
        }
    }
    Ok(())
}

fn matches_pin(wanted: &aya_obj::Map, pin: &Path, any_capacity: bool) -> bool {
    MapInfo::from_pin(pin).is_ok_and(|info| {
        let same_type = info
            .map_type()
            .is_ok_and(|kind| kind as u32 == wanted.map_type());
        same_type
            && info.key_size() == wanted.key_size()
            && info.value_size() == wanted.value_size()
            && (any_capacity || info.max_entries() == wanted.max_entries())
    })
}

fn load_failed(program: &'static str) -> impl FnOnce(ProgramError) -> DataPathError {
    move |source| DataPathError::Program {
        action: "load",
        program,
        source,
    }
}
