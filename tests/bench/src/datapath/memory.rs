//! The memory of the maps of an idle node with 1.5 GB. The agent sizes its maps by `/proc/meminfo`,
//! so a real one is started with the file of such a host. Per-CPU maps follow this machine's CPUs.

use std::{
    collections::BTreeSet,
    fs,
    os::fd::{AsFd as _, AsRawFd as _},
    path::PathBuf,
};

use anyhow::{Context as _, Result, ensure};
use aya::{maps::MapInfo, programs::ProgramInfo};
use nix::mount::{MsFlags, mount};
use swarm_abi::layout::{FLOW_PIN_DIRECTORY, PIN_DIRECTORY};
use swarm_testkit::{
    lab::{Host, Lab, Plan, Underlay},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::mounts::{NONE, privately};
use crate::table::{Median, Peer, Row, Wanted};

/// What the kernel leaves of 1.5 GB.
const MEM_TOTAL: &str = "MemTotal:        1480000 kB\n";
/// 53 MiB for netfilter's number of connections, and the rest for all other maps.
const TARGET_MIB: f64 = 80.0;

pub(crate) fn measure(agent: PathBuf, manager: PathBuf) -> Result<Vec<Row>> {
    let lab = Lab::start(&Plan {
        hosts: 1,
        underlay: Underlay::Switch,
        agent,
        manager,
    })?;
    let meminfo = lab.directory().join("meminfo");
    let real = fs::read_to_string("/proc/meminfo")?;
    let others: String = real
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("MemTotal:"))
        .collect();
    fs::write(&meminfo, [MEM_TOTAL, &others].concat())?;
    // The lab is taken down from the namespace in which it has made its mounts.
    let mut swarm = Swarm { lab };
    privately(|| {
        mount(
            Some(&meminfo),
            "/proc/meminfo",
            NONE,
            MsFlags::MS_BIND,
            NONE,
        )?;
        let host = swarm.lab.host_mut(1);
        host.set_variable("SWARM_CONNTRACK_MAX", ""); // the default, not the lab's
        host.spawn_agent()
    })?;
    let host = swarm.manager();
    swarm.run(&format!("swarm init --advertise-addr {}", host.ip()))?;
    // The agent replies when it has loaded the programs and written its first plan.
    wait::until("the maps", CONVERGE_TIMEOUT, || host.datapath(&["verify"]))?;
    let kib = u32::try_from(map_bytes(host)? / 1024)?;
    Ok(vec![Row {
        name: "idle maps of a 1.5 GB host",
        unit: "MiB",
        ours: Median::of(&[f64::from(kib) / 1024.0]),
        peers: vec![Peer {
            name: "target",
            value: Median::fixed(TARGET_MIB),
            target: Some((Wanted::AtMost, 1.0)),
        }],
    }])
}

/// The memory of all maps of a host.
pub(crate) fn map_bytes(host: &Host) -> Result<u64> {
    // The agent may have mounted the BPF file system in its own namespace.
    let agent = host.agent_pid().context("no agent runs")?;
    let maps = map_ids(&format!("/proc/{agent}/root{}", host.bpffs().display()))?;
    maps.into_iter().map(locked_bytes).sum()
}

/// The pinned maps, and those that only a pinned program holds.
fn map_ids(bpffs: &str) -> Result<BTreeSet<u32>> {
    let (mut pinned, mut used) = (BTreeSet::new(), BTreeSet::new());
    for directory in [PIN_DIRECTORY, FLOW_PIN_DIRECTORY] {
        for pin in fs::read_dir(format!("{bpffs}/{directory}"))? {
            let pin = pin?;
            if pin.file_name().to_string_lossy().starts_with("program_") {
                let ids = ProgramInfo::from_pin(pin.path())?.map_ids()?;
                used.extend(ids.context("the kernel lists no maps of a program")?);
            } else {
                pinned.insert(MapInfo::from_pin(pin.path())?.id());
            }
        }
    }
    ensure!(!used.is_empty(), "the agent has pinned no program");
    Ok(&pinned | &used)
}

/// The memory of a map, as `bpftool map show` has it.
fn locked_bytes(id: u32) -> Result<u64> {
    let map = MapInfo::from_id(id)?.fd()?;
    let text = fs::read_to_string(format!("/proc/self/fdinfo/{}", map.as_fd().as_raw_fd()))?;
    let value = text.lines().find_map(|line| line.strip_prefix("memlock:"));
    Ok(value.context("fdinfo has no memlock")?.trim().parse()?)
}
