//! The verifier's statistics for each program: verified instructions and stack depth.
//!
//! aya requests the verifier's log only after a rejection. So aya creates the maps, and this module
//! links the programs against them and loads each one with `BPF_LOG_STATS`.
#![expect(unsafe_code, reason = "aya does not export the bpf system call")]

use std::collections::{BTreeMap, HashSet};
use std::ffi::CStr;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd};
use std::{io, mem};

use anyhow::{Context as _, Result, bail};
use aya::Ebpf;
use aya_obj::generated::{bpf_attach_type, bpf_attr, bpf_cmd, bpf_prog_type};
use aya_obj::{Function, Object, ProgramSection};
use nix::libc;
use swarm_abi::Addr;
use swarm_abi::config::{Config, ROUTE_WITH_SOURCE};
use swarm_agent_datapath::btf;

use crate::fixture::map_data;

/// The most instructions that the verifier processes for one program.
pub const INSTRUCTION_LIMIT: u32 = 1_000_000;
/// `BPF_LOG_STATS` (`linux/bpf_verifier.h`).
const LOG_STATS: u32 = 4;

/// What the verifier reports for one program.
#[derive(Debug, PartialEq, Eq)]
pub struct Stats {
    /// Instructions processed, over all paths.
    pub instructions: u32,
    /// Bytes of the program's own stack frame.
    pub frame: u32,
    /// Bytes of the deepest call chain. Older kernels do not report it.
    pub stack: Option<u32>,
}

impl Stats {
    /// Parses "processed 1234 insns", and the stack in either of the kernel's formats: "stack depth
    /// 120+40+0", or "stack depth max 176" with a line "subprog 0 ... stack 120".
    pub fn parse(log: &str) -> Option<Self> {
        let line = |start| log.lines().find_map(|line| line.strip_prefix(start));
        let number = |text: &str| text.split([' ', '+']).next()?.parse().ok();
        let frame = match line("subprog 0 ") {
            Some(main) => main.split_once(" stack ")?.1,
            None => line("stack depth ")?,
        };
        let max = line("stack depth ")?.split_once("max ");
        Some(Self {
            instructions: number(line("processed ")?)?,
            frame: number(frame)?,
            stack: max.and_then(|(_, max)| number(max)),
        })
    }
}

/// A node's configuration with every feature enabled: the verifier skips code that the
/// configuration makes unreachable.
pub fn full_config() -> Result<Config> {
    let addr = Addr::v4([192, 0, 2, 1]);
    Ok(Config {
        node_addr: addr,
        announced_addr: addr,
        host_netns_cookie: 1,
        route_flags: ROUTE_WITH_SOURCE,
        tunnel_ifindex: 2,
        decap_veth_ifindex: 3,
        decap_device_ifindex: 4,
        random_ports: 1,
        logs: 1,
        kept_ports_end: 32_768,
        prefers_high_ports: 1,
        has_xfrm: 1,
        reorders_loads: 1,
        flows_per_client: 1_000,
        skb: btf::skb_layout()?,
        ..Config::UNSET
    })
}

/// Has the verifier check every program of an object. `maps` is the same object, loaded by aya.
pub fn stats(bytes: &[u8], maps: &Ebpf) -> Result<BTreeMap<String, Stats>> {
    let mut object = Object::parse(bytes)?;
    let btf = load_btf(&mut object)?;
    link(&mut object, maps)?;
    let verify = |(name, program): (&String, &aya_obj::Program)| {
        let function = object.functions.get(&program.function_key());
        let function = function.with_context(|| format!("no code of {name}"))?;
        let log = load_program(function, &program.section, &object.license, &btf)
            .with_context(|| format!("program {name}"))?;
        let stats = Stats::parse(&log).with_context(|| format!("no statistics in {log:?}"))?;
        Ok((name.clone(), stats))
    };
    object.programs.iter().map(verify).collect()
}

fn load_btf(object: &mut Object) -> Result<OwnedFd> {
    let is_supported = |feature| aya::sys::is_btf_feature_supported(feature).unwrap_or(false);
    let btf = object.fixup_and_sanitize_btf(|| Some(is_supported))?;
    let bytes = btf.context("the object has no BTF")?.to_bytes();
    let mut attr = zeroed_attr();
    attr.__bindgen_anon_7.btf = bytes.as_ptr() as u64;
    attr.__bindgen_anon_7.btf_size = u32::try_from(bytes.len())?;
    // SAFETY: `bytes` outlives the call.
    unsafe { bpf(bpf_cmd::BPF_BTF_LOAD, &mut attr) }.context("cannot load the object's BTF")
}

/// Resolves the references to maps, and appends to each program the functions that it calls.
fn link(object: &mut Object, loaded: &Ebpf) -> Result<()> {
    let definitions: BTreeMap<_, _> = object.maps.drain().collect();
    let mut maps = Vec::new();
    for (name, definition) in &definitions {
        let fd = map_data(loaded, name)?.fd().as_fd().as_raw_fd();
        maps.push((name.as_str(), fd, definition));
    }
    let sections: HashSet<usize> = object.functions.keys().map(|key| key.0).collect();
    object.relocate_maps(maps.into_iter(), &sections)?;
    Ok(object.relocate_calls(&sections)?)
}

/// Loads a program, unloads it again, and returns the verifier's log.
fn load_program(
    function: &Function,
    section: &ProgramSection,
    license: &CStr,
    btf: &OwnedFd,
) -> Result<String> {
    let (program_type, attach_type) = types(section)?;
    let func_info = function.func_info.func_info_bytes();
    let mut log = vec![0_u8; 65_536];
    let mut attr = zeroed_attr();
    // SAFETY: every member of the union consists of integers.
    let load = unsafe { &mut attr.__bindgen_anon_3 };
    load.prog_type = program_type as u32;
    load.expected_attach_type = attach_type;
    load.insns = function.instructions.as_ptr() as u64;
    load.insn_cnt = u32::try_from(function.instructions.len())?;
    load.license = license.as_ptr() as u64;
    load.prog_btf_fd = btf.as_raw_fd().cast_unsigned();
    load.func_info = func_info.as_ptr() as u64;
    load.func_info_cnt = u32::try_from(function.func_info.len())?;
    load.func_info_rec_size = u32::try_from(function.func_info_rec_size)?;
    load.log_level = LOG_STATS;
    load.log_buf = log.as_mut_ptr() as u64;
    load.log_size = u32::try_from(log.len())?;
    // SAFETY: all buffers outlive the call, and have the given lengths.
    let loaded = unsafe { bpf(bpf_cmd::BPF_PROG_LOAD, &mut attr) };
    let log = CStr::from_bytes_until_nul(&log)?.to_string_lossy();
    loaded.with_context(|| format!("rejected by the verifier:\n{log}"))?;
    Ok(log.into_owned())
}

/// The program type and the expected attach type.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "aya's enum; the rest is an error"
)]
fn types(section: &ProgramSection) -> Result<(bpf_prog_type, u32)> {
    Ok(match section {
        ProgramSection::SchedClassifier => (bpf_prog_type::BPF_PROG_TYPE_SCHED_CLS, 0),
        ProgramSection::Xdp { .. } => (
            bpf_prog_type::BPF_PROG_TYPE_XDP,
            bpf_attach_type::BPF_XDP as u32,
        ),
        ProgramSection::CgroupSockAddr { attach_type } => (
            bpf_prog_type::BPF_PROG_TYPE_CGROUP_SOCK_ADDR,
            bpf_attach_type::from(*attach_type) as u32,
        ),
        ProgramSection::SockOps => (bpf_prog_type::BPF_PROG_TYPE_SOCK_OPS, 0),
        other => bail!("unexpected kind of program: {other:?}"),
    })
}

fn zeroed_attr() -> bpf_attr {
    // SAFETY: a union of integers.
    unsafe { mem::zeroed() }
}

/// A command that returns a file descriptor.
///
/// # Safety
/// The pointers in `attr` must be valid for the command.
unsafe fn bpf(command: bpf_cmd, attr: &mut bpf_attr) -> Result<OwnedFd> {
    let (attr, size) = (&raw mut *attr, size_of::<bpf_attr>());
    // SAFETY: the caller's promise.
    let fd = unsafe { libc::syscall(libc::SYS_bpf, command as u32, attr, size) };
    if fd < 0 {
        return Err(io::Error::last_os_error().into());
    }
    // SAFETY: a new descriptor that nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(i32::try_from(fd)?) })
}
