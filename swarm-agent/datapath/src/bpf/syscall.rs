//! What aya does not offer: for links, opening a pinned one, replacing the program behind it in
//! place, and detaching it at once; for maps, access by descriptor, reading or removing thousands of
//! entries with one call, and waiting for their readers. And the programs' clock.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr;
use std::time::Duration;

use aya::Pod;
use nix::libc;

const BPF_MAP_CREATE: libc::c_long = 0;
const BPF_MAP_LOOKUP_ELEM: libc::c_long = 1;
const BPF_MAP_UPDATE_ELEM: libc::c_long = 2;
const BPF_MAP_DELETE_ELEM: libc::c_long = 3;
const BPF_MAP_GET_NEXT_KEY: libc::c_long = 4;
const BPF_OBJ_PIN: libc::c_long = 6;
const BPF_OBJ_GET: libc::c_long = 7;
const BPF_OBJ_GET_INFO_BY_FD: libc::c_long = 15;
const BPF_MAP_LOOKUP_AND_DELETE_ELEM: libc::c_long = 21;
const BPF_MAP_LOOKUP_BATCH: libc::c_long = 24;
const BPF_MAP_DELETE_BATCH: libc::c_long = 27;
const BPF_LINK_UPDATE: libc::c_long = 29;
const BPF_LINK_DETACH: libc::c_long = 34;

/// The head of `union bpf_attr` for `BPF_MAP_CREATE` (linux/bpf.h).
#[repr(C)]
struct MapCreate {
    map_type: u32,
    key_size: u32,
    value_size: u32,
    max_entries: u32,
    map_flags: u32,
    inner_map_fd: u32,
}

/// `union bpf_attr` for the commands on one entry (linux/bpf.h).
#[repr(C)]
struct Entry {
    map_fd: u64,
    key: u64,
    /// Or the next key.
    value: u64,
    flags: u64,
}

/// `union bpf_attr` for `BPF_OBJ_GET_INFO_BY_FD` (linux/bpf.h).
#[repr(C)]
struct ObjInfo {
    bpf_fd: u32,
    info_len: u32,
    info: u64,
}

/// The head of `union bpf_attr` for `BPF_OBJ_PIN` and `BPF_OBJ_GET` (linux/bpf.h).
#[repr(C)]
struct ObjGet {
    pathname: u64,
    bpf_fd: u32,
    file_flags: u32,
}

/// The head of `union bpf_attr` for `BPF_LINK_UPDATE` (linux/bpf.h).
#[repr(C)]
struct LinkUpdate {
    link_fd: u32,
    new_prog_fd: u32,
    flags: u32,
    old_prog_fd: u32,
}

/// `union bpf_attr` for `BPF_LINK_DETACH` (linux/bpf.h).
#[repr(C)]
struct LinkDetach {
    link_fd: u32,
}

/// `union bpf_attr` for `BPF_MAP_LOOKUP_BATCH` and `BPF_MAP_DELETE_BATCH` (linux/bpf.h).
#[repr(C)]
struct Entries {
    in_batch: u64,
    out_batch: u64,
    keys: u64,
    values: u64,
    count: u32,
    map_fd: u32,
    elem_flags: u64,
    flags: u64,
}

/// Returns `false` if there is no such entry. `key` and `value` must have the map's sizes.
fn on_entry<K, V>(
    command: libc::c_long,
    map: BorrowedFd<'_>,
    key: *const K,
    value: *const V,
) -> io::Result<bool> {
    let attributes = Entry {
        map_fd: as_u32(map).into(),
        key: key as u64,
        value: value as u64,
        flags: 0,
    };
    match bpf(command, &attributes) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        result => result.map(|_| true),
    }
}

/// A command that returns a key or a value.
fn read<K: Pod, V: Pod>(
    command: libc::c_long,
    map: BorrowedFd<'_>,
    key: Option<&K>,
) -> io::Result<Option<V>> {
    #[expect(unsafe_code, reason = "`Pod` has no constructor")]
    // SAFETY: `Pod` accepts every content.
    let mut place: V = unsafe { std::mem::zeroed() };
    let key = key.map_or(ptr::null(), ptr::from_ref);
    let is_found = on_entry(command, map, key, (&raw mut place).cast_const())?;
    Ok(is_found.then_some(place))
}

/// The value of a key.
pub(crate) fn lookup<K: Pod, V: Pod>(map: BorrowedFd<'_>, key: &K) -> io::Result<Option<V>> {
    read(BPF_MAP_LOOKUP_ELEM, map, Some(key))
}

/// Writes an entry, new or not.
pub(crate) fn update<K: Pod, V: Pod>(map: BorrowedFd<'_>, key: &K, value: &V) -> io::Result<()> {
    on_entry(BPF_MAP_UPDATE_ELEM, map, key, value).map(drop)
}

/// Removes an entry; a missing one is fine.
pub(crate) fn delete<K: Pod>(map: BorrowedFd<'_>, key: &K) -> io::Result<()> {
    on_entry(BPF_MAP_DELETE_ELEM, map, key, ptr::null::<()>()).map(drop)
}

/// Removes an entry of a per-CPU hash map, and returns the value that it had on each CPU at that
/// moment. Those of a missing entry are the default. Kernel 5.14.
pub(crate) fn take_per_cpu<K: Pod, V: Pod + Default>(
    map: BorrowedFd<'_>,
    key: &K,
) -> io::Result<Vec<V>> {
    // The kernel rounds the size of each value up to 8 bytes.
    const { assert!(size_of::<V>().is_multiple_of(8)) };
    let cpus = aya::util::nr_cpus().map_err(|(_, error)| error)?;
    let mut values = vec![V::default(); cpus.get() as usize];
    let place = values.as_mut_ptr().cast_const();
    on_entry(BPF_MAP_LOOKUP_AND_DELETE_ELEM, map, key, place)?;
    Ok(values)
}

/// Whether a hash map or a trie has no entry.
pub(crate) fn is_empty<K: Pod>(map: BorrowedFd<'_>) -> io::Result<bool> {
    Ok(read::<K, K>(BPF_MAP_GET_NEXT_KEY, map, None)?.is_none())
}

/// All entries of a hash map or a trie, one by one.
pub(crate) fn entries<K: Pod, V: Pod>(map: BorrowedFd<'_>) -> io::Result<Vec<(K, V)>> {
    let (mut all, mut last) = (Vec::new(), None);
    while let Some(key) = read::<K, K>(BPF_MAP_GET_NEXT_KEY, map, last.as_ref())? {
        all.extend(lookup(map, &key)?.map(|value| (key, value)));
        last = Some(key);
    }
    Ok(all)
}

/// Waits until every program has returned that runs now: an RCU grace period. The kernel does that
/// after each update of a map of maps (`maybe_wait_bpf_programs`, kernel/bpf/syscall.c). `any` is a
/// map that can be put into one.
pub(crate) fn wait_for_programs(any: BorrowedFd<'_>) -> io::Result<()> {
    const ARRAY_OF_MAPS: u32 = 12;
    let attributes = MapCreate {
        map_type: ARRAY_OF_MAPS,
        key_size: 4,
        value_size: 4,
        max_entries: 1,
        map_flags: 0,
        inner_map_fd: as_u32(any),
    };
    let outer = owned(bpf(BPF_MAP_CREATE, &attributes)?)?;
    update(outer.as_fd(), &0_u32, &as_u32(any))
}

/// Visits every entry of a hash map, thousands with each call. Kernel 5.6.
pub(crate) fn for_each_entry<K: Pod + Default, V: Pod + Default>(
    map: BorrowedFd<'_>,
    mut visit: impl FnMut(K, V),
) -> io::Result<()> {
    /// More than any bucket of the map holds, which the kernel does not split.
    const BATCH_SIZE: u32 = 4096;
    let mut keys = vec![K::default(); BATCH_SIZE as usize];
    let mut values = vec![V::default(); BATCH_SIZE as usize];
    let mut position: Option<u32> = None;
    loop {
        let mut next = 0_u32;
        let mut attributes = Entries {
            in_batch: position.as_ref().map_or(0, |at| ptr::from_ref(at) as u64),
            out_batch: ptr::from_mut(&mut next) as u64,
            keys: keys.as_mut_ptr() as u64,
            values: values.as_mut_ptr() as u64,
            count: BATCH_SIZE,
            map_fd: as_u32(map),
            elem_flags: 0,
            flags: 0,
        };
        let is_end = match batch(BPF_MAP_LOOKUP_BATCH, &mut attributes) {
            Ok(()) => false,
            Err(error) if error.kind() == io::ErrorKind::NotFound => true,
            Err(error) => return Err(error),
        };
        let found = keys.iter().zip(&values).take(attributes.count as usize);
        found.for_each(|(key, value)| visit(*key, *value));
        if is_end {
            return Ok(());
        }
        position = Some(next);
    }
}

/// Removes entries of a hash map with one call, and one more for each that is not there. Returns
/// how many were there. Kernel 5.6.
pub(crate) fn remove_entries<K: Pod>(map: BorrowedFd<'_>, keys: &[K]) -> io::Result<usize> {
    let mut rest = keys;
    let mut removed = 0;
    while !rest.is_empty() {
        let mut attributes = Entries {
            in_batch: 0,
            out_batch: 0,
            keys: rest.as_ptr() as u64,
            values: 0,
            count: u32::try_from(rest.len()).unwrap_or(u32::MAX),
            map_fd: as_u32(map),
            elem_flags: 0,
            flags: 0,
        };
        let is_absent = match batch(BPF_MAP_DELETE_BATCH, &mut attributes) {
            Ok(()) => false,
            Err(error) if error.kind() == io::ErrorKind::NotFound => true,
            Err(error) => return Err(error),
        };
        removed += attributes.count as usize;
        let done = attributes.count as usize + usize::from(is_absent);
        rest = rest.get(done..).unwrap_or_default();
    }
    Ok(removed)
}

/// A call that works on many entries and says in `count` how many it has done.
fn batch(command: libc::c_long, attributes: &mut Entries) -> io::Result<()> {
    #[expect(unsafe_code, reason = "aya works on entries one by one")]
    // SAFETY: the callers' buffers have room for `count` keys and values of the map's sizes, `Pod`
    // accepts every content, and all of it outlives the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_bpf,
            command,
            ptr::from_mut(attributes),
            size_of::<Entries>(),
        )
    };
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

/// Seconds of the clock that programs read (`CLOCK_MONOTONIC`).
pub(crate) fn monotonic_s() -> u32 {
    u32::try_from(monotonic().as_secs()).unwrap_or_default()
}

/// Its milliseconds, modulo 2³².
pub(crate) fn monotonic_ms() -> u32 {
    u32::try_from(monotonic().as_millis() & u128::from(u32::MAX)).unwrap_or_default()
}

/// The time of that clock.
pub(crate) fn monotonic() -> Duration {
    let mut now = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    #[expect(unsafe_code, reason = "std's clock has no beginning to count from")]
    // SAFETY: `now` is writable. The call cannot fail for this clock.
    unsafe {
        libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut now);
    }
    let seconds = now.tv_sec.try_into().unwrap_or_default();
    Duration::new(seconds, now.tv_nsec.try_into().unwrap_or_default())
}

/// Replaces the program behind the link pinned at `path`. The switch is atomic: every packet
/// meets either the old or the new program. Kernel 5.7 for cgroup links, 6.6 for tcx links.
pub(crate) fn replace_program(path: &Path, program: BorrowedFd<'_>) -> io::Result<()> {
    let link = open_pinned(path)?;
    let attributes = LinkUpdate {
        link_fd: as_u32(link.as_fd()),
        new_prog_fd: as_u32(program),
        flags: 0,
        old_prog_fd: 0,
    };
    bpf(BPF_LINK_UPDATE, &attributes).map(drop)
}

/// Takes the program behind the link pinned at `path` off its hook before this returns. Without
/// it the kernel does so in a work queue, some time after the last reference is gone. Kernel 5.9
/// for cgroup links, 6.6 for tcx links.
pub(crate) fn detach_link(path: &Path) -> io::Result<()> {
    let link = open_pinned(path)?;
    let attributes = LinkDetach {
        link_fd: as_u32(link.as_fd()),
    };
    bpf(BPF_LINK_DETACH, &attributes).map(drop)
}

/// Whether the link pinned at `path` is on its hook. `bpftool link detach` leaves the pin.
pub(crate) fn is_link_attached(path: &Path) -> io::Result<bool> {
    let link = open_pinned(path)?;
    // The head of `struct bpf_link_info`. Its fifth word is the interface of a tcx or XDP link, or
    // the lower half of a cgroup's ID.
    let mut info = [0_u32; 6];
    let mut attributes = ObjInfo {
        bpf_fd: as_u32(link.as_fd()),
        info_len: 24,
        info: info.as_mut_ptr() as u64,
    };
    #[expect(unsafe_code, reason = "aya shows no link's target")]
    // SAFETY: the kernel writes at most `info_len` bytes to `info`, and their number to `attributes`.
    let result = unsafe {
        libc::syscall(
            libc::SYS_bpf,
            BPF_OBJ_GET_INFO_BY_FD,
            &raw mut attributes,
            size_of::<ObjInfo>(),
        )
    };
    nix::errno::Errno::result(result)?;
    Ok(info[4] != 0)
}

/// Pins a map or a program at `path`.
pub(crate) fn pin(object: BorrowedFd<'_>, path: &Path) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let attributes = ObjGet {
        pathname: path.as_ptr() as u64,
        bpf_fd: as_u32(object),
        file_flags: 0,
    };
    bpf(BPF_OBJ_PIN, &attributes).map(drop)
}

/// Opens the object pinned at `path`.
pub(crate) fn open_pinned(path: &Path) -> io::Result<OwnedFd> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let attributes = ObjGet {
        pathname: path.as_ptr() as u64,
        bpf_fd: 0,
        file_flags: 0,
    };
    owned(bpf(BPF_OBJ_GET, &attributes)?)
}

/// Takes over a descriptor that bpf(2) has just returned.
fn owned(descriptor: libc::c_long) -> io::Result<OwnedFd> {
    let descriptor = i32::try_from(descriptor).map_err(io::Error::other)?;
    #[expect(unsafe_code, reason = "bpf(2) returns a bare descriptor")]
    // SAFETY: the kernel has just returned this descriptor to us, so it is open and has no other
    // owner.
    let owned = unsafe { OwnedFd::from_raw_fd(descriptor) };
    Ok(owned)
}

fn bpf<T>(command: libc::c_long, attributes: &T) -> io::Result<libc::c_long> {
    #[expect(unsafe_code, reason = "neither nix nor aya offers these commands")]
    // SAFETY: `attributes` is one of the structs above: repr(C) without padding, as large as
    // the size passed along, alive during the call; the kernel only reads it. A path inside is a
    // NUL-terminated string, and a key or value has the map's size; they outlive the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_bpf,
            command,
            ptr::from_ref(attributes),
            size_of::<T>(),
        )
    };
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}

/// Descriptors of an open file are never negative.
fn as_u32(descriptor: BorrowedFd<'_>) -> u32 {
    descriptor.as_raw_fd().unsigned_abs()
}
