//! A machine's ingress hook, and what it has forwarded.

use anyhow::Context as _;

use crate::{machine::Machine, manual};

/// `xdp` for a program in the driver, `xdpgeneric` for one behind it, nothing without a program.
pub(super) const XDP_MODE: &str = "ip link show eth0 | grep -ow 'xdp[a-z]*' | head -n 1";

/// Restarts the agent with this hook, as the manual does.
pub(super) fn set(machine: &Machine, hook: &str) -> anyhow::Result<()> {
    let block = manual::block("options")?.replace("=xdp", &format!("={hook}"));
    machine.sh(&block).map(drop)
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) packets: u64,
    pub(super) bytes: u64,
}

/// Packets of published ports whose tasks are on another node.
#[derive(Debug)]
pub(super) struct Forwarded {
    pub(super) xdp_requests: Count,
    pub(super) xdp_replies: Count,
    /// Those that XDP has left to the next program.
    pub(super) tc_requests: Count,
}

impl Forwarded {
    /// What `datapath counters` adds while `work` runs, and the result of that.
    pub(super) fn during<T>(
        machine: &Machine,
        work: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<(Self, T)> {
        const COUNTERS: &str = "swarm-agent datapath counters";
        let before = machine.sh(COUNTERS)?;
        let result = work()?;
        let after = machine.sh(COUNTERS)?;
        let added = |program, verdict| {
            let old = count(&before, program, verdict)?;
            let new = count(&after, program, verdict)?;
            anyhow::Ok(Count {
                packets: new.packets.saturating_sub(old.packets),
                bytes: new.bytes.saturating_sub(old.bytes),
            })
        };
        let forwarded = Self {
            xdp_requests: added("xdp_underlay_ingress", "published port forwarded")?,
            xdp_replies: added("xdp_underlay_ingress", "published reply sent")?,
            tc_requests: added("tc_underlay_ingress", "published port forwarded")?,
        };
        Ok((forwarded, result))
    }
}

/// A verdict that has not occurred has no line.
fn count(table: &str, program: &str, verdict: &str) -> anyhow::Result<Count> {
    let mut lines = table.lines();
    let Some(line) = lines.find(|line| line.starts_with(program) && line.contains(verdict)) else {
        return Ok(Count::default());
    };
    let mut numbers = line.split_whitespace().rev().map(|word| word.parse().ok());
    let (bytes, packets) = (numbers.next().flatten(), numbers.next().flatten());
    let (bytes, packets) = bytes.zip(packets).context(line.to_owned())?;
    Ok(Count { packets, bytes })
}
