//! The ways in which a host is sick or dead.

use swarm_testkit::{
    lab::{Disk, Lab},
    netns::run,
};

use super::HOSTS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    PowerCut,
    Reboot,
    Unplugged,
    DeadAgent,
    DeadContainerd,
    HungContainerd,
    BrokenRunc,
    FrozenDisk,
    BlockedVxlan,
}

impl Fault {
    pub(super) const ALL: [Self; 9] = [
        Self::PowerCut,
        Self::Reboot,
        Self::Unplugged,
        Self::DeadAgent,
        Self::DeadContainerd,
        Self::HungContainerd,
        Self::BrokenRunc,
        Self::FrozenDisk,
        Self::BlockedVxlan,
    ];

    pub(super) const fn ends_host(self) -> bool {
        matches!(self, Self::PowerCut | Self::Reboot)
    }

    /// The hosts that may get it. The first one's daemons run for the whole soak, so a leak shows.
    pub(super) fn hosts(self) -> &'static [usize] {
        &HOSTS[usize::from(self.ends_host() || self == Self::DeadAgent)..]
    }

    /// The kind of problem that must name the host. A broken runc shows only when a task starts.
    pub(super) const fn problem(self) -> Option<&'static str> {
        match self {
            Self::PowerCut | Self::Reboot | Self::Unplugged | Self::DeadAgent => Some("node-down"),
            Self::DeadContainerd | Self::HungContainerd | Self::FrozenDisk => Some("node-sick"),
            Self::BlockedVxlan => Some("cut-off"),
            Self::BrokenRunc => None,
        }
    }

    /// `disk` has the host's state directory.
    pub(super) fn begin(self, lab: &mut Lab, host: usize, disk: &Disk) -> anyhow::Result<()> {
        match self {
            Self::PowerCut => {
                // The killed processes' FINs must not reach their peers.
                lab.set_connected(host, false)?;
                lab.host_mut(host).cut_power()
            }
            Self::Reboot => {
                run(&mut lab.host(host).agent_command(&["shutdown"]))?;
                Self::PowerCut.begin(lab, host, disk)
            }
            Self::Unplugged => lab.set_connected(host, false),
            Self::DeadAgent => lab.host_mut(host).kill_agent(),
            Self::DeadContainerd => lab.host_mut(host).containerd()?.kill(),
            Self::HungContainerd => lab.host_mut(host).containerd()?.set_hung(true),
            Self::BrokenRunc => lab.host_mut(host).containerd()?.break_runc(),
            Self::FrozenDisk => disk.set_frozen(true),
            Self::BlockedVxlan => (HOSTS.iter().filter(|it| **it != host))
                .try_for_each(|other| lab.drop_matching(*other, host, "udp dport 4789")),
        }
    }

    pub(super) fn end(self, lab: &mut Lab, host: usize, disk: &Disk) -> anyhow::Result<()> {
        match self {
            Self::PowerCut | Self::Reboot => {
                disk.mount()?;
                lab.set_connected(host, true)?;
                lab.host_mut(host).containerd()?.spawn()?;
                lab.host_mut(host).spawn_agent()
            }
            Self::Unplugged => lab.set_connected(host, true),
            Self::DeadAgent => lab.host_mut(host).spawn_agent(),
            Self::DeadContainerd => lab.host_mut(host).containerd()?.spawn(),
            Self::HungContainerd => lab.host_mut(host).containerd()?.set_hung(false),
            Self::BrokenRunc => lab.host_mut(host).containerd()?.repair_runc(),
            Self::FrozenDisk => disk.set_frozen(false),
            Self::BlockedVxlan => lab.heal(),
        }
    }
}
