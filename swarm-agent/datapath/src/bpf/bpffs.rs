//! The directory for pinned maps and links. It must be on a BPF file system. If it is not, one is
//! mounted there.

use std::fs;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use aya::maps::{MapInfo, MapType};
use nix::mount::{MsFlags, mount};
use nix::sys::statfs::{BPF_FS_MAGIC, statfs};
use swarm_abi::conntrack::table::FlowLayout;
use swarm_abi::layout::{FLOW_PIN_DIRECTORY, PIN_DIRECTORY};
use swarm_abi::maps::names;
use swarm_model::floor::TooOld;

use crate::bpf::syscall;
use crate::error::DataPathError;

/// Where distributions mount the BPF file system; sysfs has this directory for the purpose.
const USUAL_MOUNT: &str = "/sys/fs/bpf";

/// Makes sure `directory` exists on a BPF file system.
///
/// Below `/sys/fs/bpf` the file system is mounted at that place (directories cannot be made in
/// sysfs), elsewhere at `directory` itself.
pub(crate) fn ensure(directory: &Path) -> Result<(), DataPathError> {
    if !nearest_is_bpffs(directory)? {
        let usual = Path::new(USUAL_MOUNT);
        let target = if directory.starts_with(usual) {
            usual
        } else {
            directory
        };
        create(target)?;
        mount(
            Some("bpf"),
            target,
            Some("bpf"),
            MsFlags::empty(),
            Some("mode=0700"),
        )
        .map_err(|errno| failed("mount a BPF file system on", target, errno.into()))?;
    }
    create(directory)
}

/// Path of a pinned map. The conntrack maps and those of the sockets have a directory of their own,
/// so that connections survive an upgrade that changes the layout of other maps. A staged flow table takes
/// precedence over the one that it will replace.
pub(crate) fn pin_of(directory: &Path, map: &str) -> PathBuf {
    let is_staged = |map| staged_pin(directory, map).exists();
    if names::FLOW_TABLE.contains(&map) && is_staged(names::FLOW_LAYOUT) && is_staged(map) {
        return staged_pin(directory, map);
    }
    committed_pin(directory, map)
}

/// Path of a map of a new flow table until that has all flows. A rollback removes this directory, and
/// finds its own table in place.
pub(crate) fn staged_pin(directory: &Path, map: &str) -> PathBuf {
    directory.join(PIN_DIRECTORY).join(format!("next_{map}"))
}

/// Path of a pinned map, whether or not a successor is staged.
pub(crate) fn committed_pin(directory: &Path, map: &str) -> PathBuf {
    let layout = if is_conntrack(map) || names::SOCKETS.contains(&map) {
        FLOW_PIN_DIRECTORY
    } else {
        PIN_DIRECTORY
    };
    directory.join(layout).join(map)
}

/// Opens a pinned map that any release may have made, if its values have the size of `V`.
pub(crate) fn open_map_of<V>(pin: &Path) -> io::Result<OwnedFd> {
    let map = syscall::open_pinned(pin)?;
    let info = MapInfo::from_pin(pin).map_err(io::Error::other)?;
    if info.value_size() as usize != size_of::<V>() {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(map)
}

/// Whether a map outlives an upgrade that changes the layout of other maps: the flow table, its
/// counters, and what the programs have learnt about tasks.
pub(crate) fn is_conntrack(map: &str) -> bool {
    names::FLOW_TABLE.contains(&map)
        || [names::EVICTIONS, names::HINTS, names::VIP_CLIENTS].contains(&map)
}

/// Fails if the data path that is pinned in a directory is of a release below the floor, whose flows
/// today's programs cannot take over. Changes nothing.
pub fn check_pins(directory: &Path) -> Result<(), DataPathError> {
    if !directory.exists() {
        return Ok(());
    }
    let mut layouts = layouts(directory)?.into_iter();
    if layouts.any(|layout| is_below_floor(&directory.join(layout))) {
        return Err(TooOld::of_unknown_release("the data path of this host").into());
    }
    Ok(())
}

/// Whether the directory of a layout has the flows of 0.1.0 (one map), of 0.2.0 to 0.4.0 (hash
/// maps), or of 0.5.0 (a table with other shares).
fn is_below_floor(layout: &Path) -> bool {
    let has_one_map = layout.join("conntrack").exists();

    let map_type = MapInfo::from_pin(layout.join(names::NAT_FLOWS)).and_then(|map| map.map_type());
    let has_hash_maps = map_type.is_ok_and(|map_type| map_type != MapType::Array);

    let table = open_map_of::<FlowLayout>(&layout.join(names::FLOW_LAYOUT))
        .and_then(|map| syscall::lookup::<_, FlowLayout>(map.as_fd(), &0_u32));
    let has_other_shares = matches!(table, Ok(Some(table)) if table.former_sets != 0);

    has_one_map || has_hash_maps || has_other_shares
}

/// Whether `path` is on a BPF file system.
pub(crate) fn is_bpffs(path: &Path) -> io::Result<bool> {
    Ok(statfs(path)?.filesystem_type() == BPF_FS_MAGIC)
}

pub(crate) fn create(directory: &Path) -> Result<(), DataPathError> {
    fs::create_dir_all(directory).map_err(|source| failed("create", directory, source))
}

pub(crate) fn failed(action: &'static str, path: &Path, source: io::Error) -> DataPathError {
    DataPathError::Bpffs {
        action,
        path: path.to_owned(),
        source,
    }
}

/// Checks the closest ancestor that exists, which is where new directories would be made.
fn nearest_is_bpffs(directory: &Path) -> Result<bool, DataPathError> {
    let existing = directory
        .ancestors()
        .find(|path| path.exists())
        .unwrap_or_else(|| Path::new("/"));
    is_bpffs(existing).map_err(|source| failed("inspect", existing, source))
}

/// Removes the maps of all layouts, and the host's directory unless it is a mount point.
pub(crate) fn remove_maps(bpffs: &Path) -> Result<(), DataPathError> {
    for layout in layouts(bpffs)? {
        remove_pins(&bpffs.join(layout))?;
    }
    match fs::remove_dir(bpffs) {
        // The directory is the mount point itself: not ours to unmount.
        Err(error) if error.raw_os_error() == Some(nix::libc::EBUSY) => Ok(()),
        Err(error) => Err(failed("remove", bpffs, error)),
        Ok(()) => Ok(()),
    }
}

/// Where this version pins its maps.
pub(crate) const LAYOUTS: [&str; 2] = [PIN_DIRECTORY, FLOW_PIN_DIRECTORY];

/// The directories of other versions' maps.
pub(crate) fn former_layouts(bpffs: &Path) -> Result<Vec<PathBuf>, DataPathError> {
    let all = layouts(bpffs)?.into_iter();
    let former = all.filter(|name| !LAYOUTS.contains(&name.as_str()));
    Ok(former.map(|name| bpffs.join(name)).collect())
}

/// Directories of map layouts of any version: `v`, or `f` for conntrack, and sixteen hexadecimal
/// digits.
fn layouts(bpffs: &Path) -> Result<Vec<String>, DataPathError> {
    let is_layout = |name: &String| {
        name.len() == PIN_DIRECTORY.len()
            && name
                .strip_prefix(['v', 'f'])
                .is_some_and(|hex| hex.bytes().all(|b| b.is_ascii_hexdigit()))
    };
    Ok(file_names(bpffs)?.into_iter().filter(is_layout).collect())
}

/// Unpins everything in a directory and removes it.
pub(crate) fn remove_pins(directory: &Path) -> Result<(), DataPathError> {
    for name in file_names(directory)? {
        unpin(&directory.join(name))?;
    }
    remove_directory(directory)
}

/// Removes a pin; a missing one is fine.
pub(crate) fn unpin(pin: &Path) -> Result<(), DataPathError> {
    match fs::remove_file(pin) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("unpin", pin, error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Removes an empty directory; a missing one is fine.
pub(crate) fn remove_directory(directory: &Path) -> Result<(), DataPathError> {
    match fs::remove_dir(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(failed("remove", directory, error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The names in a directory, sorted.
pub(crate) fn file_names(directory: &Path) -> Result<Vec<String>, DataPathError> {
    let failed = |source| failed("list", directory, source);
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        names.extend(entry.map_err(failed)?.file_name().into_string().ok());
    }
    names.sort();
    Ok(names)
}
