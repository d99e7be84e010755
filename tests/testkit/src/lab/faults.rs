//! Faults of the power and of the network between hosts. The switch drops the packets, so the
//! hosts' interfaces stay up, as with a broken switch.

use std::{fs, process::Command};

use super::{Lab, teardown};
use crate::netns::run;

/// nftables' table in the switch's namespace.
const TABLE: &str = "faults";

impl Lab {
    /// Drops everything that host `from` sends to host `to`; the other direction keeps working.
    pub fn drop_packets(&self, from: usize, to: usize) -> anyhow::Result<()> {
        self.drop_matching(from, to, "")
    }

    /// The same for the packets that also match an expression of nftables, as `udp dport 53`.
    pub fn drop_matching(&self, from: usize, to: usize, matches: &str) -> anyhow::Result<()> {
        let (from, to) = (self.host(from).ip(), self.host(to).ip());
        self.nft(&format!(
            "add table bridge {TABLE}; \
             add chain bridge {TABLE} between {{ type filter hook forward priority 0; }}; \
             add rule bridge {TABLE} between ip saddr {from} ip daddr {to} {matches} drop"
        ))
    }

    /// Drops everything between two groups of hosts, in both directions.
    pub fn partition(&self, these: &[usize], those: &[usize]) -> anyhow::Result<()> {
        for one in these {
            for other in those {
                self.drop_packets(*one, *other)?;
                self.drop_packets(*other, *one)?;
            }
        }
        Ok(())
    }

    /// Ends all these faults.
    pub fn heal(&self) -> anyhow::Result<()> {
        self.nft(&format!("delete table bridge {TABLE}"))
    }

    /// Switches all hosts of a swarm off and on again. Afterwards containerd runs, and no agent.
    pub fn cut_power(&mut self) -> anyhow::Result<()> {
        for host in self.hosts_mut() {
            host.kill_agent()?;
        }
        self.kill_containerd()?;
        let containerd = self.directory().join("containerd");
        teardown::stop(&containerd)?;
        for host in self.hosts() {
            host.power_off()?;
        }
        fs::remove_dir_all(containerd.join("state"))?;
        self.start_containerd()
    }

    /// Takes a host off the switch, or puts it back. It keeps its carrier.
    pub fn set_connected(&self, host: usize, is_connected: bool) -> anyhow::Result<()> {
        self.set_port(
            host,
            if is_connected {
                "master switch"
            } else {
                "nomaster"
            },
        )
    }

    /// Pulls a host's cable, or plugs it in.
    pub fn set_carrier(&self, host: usize, has_carrier: bool) -> anyhow::Result<()> {
        self.set_port(host, if has_carrier { "up" } else { "down" })
    }

    fn set_port(&self, host: usize, setting: &str) -> anyhow::Result<()> {
        let words = format!("link set port{} {setting}", host - 1);
        run(self.switch().command("ip").args(words.split(' '))).map(drop)
    }

    fn nft(&self, rules: &str) -> anyhow::Result<()> {
        let mut nft: Command = self.switch().command("nft");
        run(nft.arg(rules)).map(drop)
    }
}
