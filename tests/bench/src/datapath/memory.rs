//! The memory of the maps of an idle node with 1.5 GB. The agent sizes its maps by `/proc/meminfo`,
//! so a real one is started with the file of such a host. Per-CPU maps follow this machine's CPUs.

use std::{collections::BTreeMap, fs, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use nix::mount::{MsFlags, mount};
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::mounts::{NONE, privately};
use crate::table::{Median, Peer, Row, Wanted};

/// What the kernel leaves of 1.5 GB.
const MEMINFO: &str = "MemTotal:        1480000 kB\n";
const TARGET_MIB: f64 = 32.0;

pub(crate) fn measure(agent: PathBuf, manager: PathBuf) -> Result<Vec<Row>> {
    let lab = Lab::start(&Plan {
        hosts: 1,
        underlay: Underlay::Switch,
        agent,
        manager,
    })?;
    let meminfo = lab.directory().join("meminfo");
    fs::write(&meminfo, MEMINFO)?;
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
        swarm.lab.host_mut(1).spawn_agent()
    })?;
    let host = swarm.manager();
    swarm.run(&format!("swarm init --advertise-addr {}", host.ip()))?;
    // The agent replies when it has loaded the programs and written its first plan.
    wait::until("the maps", CONVERGE_TIMEOUT, || host.datapath(&["verify"]))?;
    let kib = locked_kib(host.agent_pid().context("no agent runs")?)?;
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

/// The memory of all maps that a process has open, pinned or not, as `bpftool map show` has it.
fn locked_kib(pid: u32) -> Result<u32> {
    let mut maps = BTreeMap::new();
    for file in fs::read_dir(format!("/proc/{pid}/fdinfo"))? {
        // A connection may have closed since the directory was read.
        let text = fs::read_to_string(file?.path()).unwrap_or_default();
        let field = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name))?;
            value.trim().parse::<u64>().ok()
        };
        maps.extend(field("map_id:").zip(field("memlock:")));
    }
    ensure!(!maps.is_empty(), "the agent has no maps");
    Ok(u32::try_from(maps.values().sum::<u64>() / 1024)?)
}
