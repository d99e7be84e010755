//! What depends on the drivers of network cards: which of them run the XDP program, and how much TCP tasks may send at once. The XDP program forwards
//! packets that only pass this node, and `tc_underlay_ingress` does the same more slowly.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::str::FromStr;

use nix::errno::Errno;
use nix::libc;
use nix::net::if_::if_nameindex;

use crate::host::feature_probe::{is_at_least, release};

/// What Linux sends in one piece by default, in bytes (`GSO_LEGACY_MAX_SIZE`).
const USUAL_SEND: u32 = 65_536;
/// Three times as much. More gains nothing: a piece has at most 17 parts of 32 KiB.
const LONG_SEND: u32 = 3 * USUAL_SEND;
/// From this version on, Linux cuts a piece that is too long for a driver, also one that a program has redirected (`gso_features_check`).
const CUTS_LONG_SENDS: (u32, u32) = (6, 7);

/// Where packets for published ports are forwarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IngressHook {
    /// In the driver, where that is faster.
    Auto,
    /// In the driver of every interface whose driver can do it.
    Xdp,
    /// In the kernel's traffic control.
    #[default]
    Tc,
}

impl FromStr for IngressHook {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            "xdp" => Ok(Self::Xdp),
            "tc" => Ok(Self::Tc),
            _ => Err("must be auto, xdp or tc"),
        }
    }
}

/// Drivers of real network cards that run XDP programs. Not among them are those of virtual machines, such as `virtio_net`: they receive packets of up to
/// 64 KiB, but only frames of the wire's length once a program is there. A driver that is missing here is used with `--ingress-hook xdp`.
const FAST: [&str; 21] = [
    "atlantic",
    "bnxt_en",
    "ena",
    "fsl_dpaa2_eth",
    "fsl_enetc",
    "gve",
    "i40e",
    "ice",
    "igb",
    "igc",
    "ixgbe",
    "ixgbevf",
    "mana",
    "mlx4_en",
    "mlx5_core",
    "mvneta",
    "mvpp2",
    "nfp",
    "qede",
    "sfc",
    "st_gmac",
];

impl IngressHook {
    /// Whether an interface with this driver gets the program.
    pub(crate) fn uses(self, driver: &str) -> bool {
        match self {
            Self::Tc => false,
            // These get their packets from another interface, and cannot run the program.
            Self::Xdp => !["bridge", "wireguard"].contains(&driver),
            Self::Auto => FAST.contains(&driver),
        }
    }
}

/// How many bytes of TCP a task may send in one piece when packets between nodes leave through this interface. A card that cuts TCP into frames takes
/// only the usual length, and is faster than the kernel.
pub fn longest_send(interface: &str) -> u32 {
    /// `ETHTOOL_GTSO` (linux/ethtool.h). Its `struct ethtool_value` has the command and the answer.
    const SEGMENTS_TCP: u32 = 0x1e;
    let leaves_it_to_kernel =
        ask::<8>(interface, SEGMENTS_TCP).is_ok_and(|answer| answer[4..] == [0; 4]);
    if leaves_it_to_kernel && is_at_least(&release(), CUTS_LONG_SENDS) {
        LONG_SEND
    } else {
        USUAL_SEND
    }
}

/// Whether the NIC joins received segments by itself. The result may be longer than the MTU and,
/// unlike that of GRO, cannot always be segmented again.
pub fn has_large_receive_offload(interface: &str) -> bool {
    /// `ETHTOOL_GFLAGS` and `ETH_FLAG_LRO` (linux/ethtool.h).
    const FLAGS: (u32, u32) = (0x25, 1 << 15);
    ask::<8>(interface, FLAGS.0)
        .is_ok_and(|[.., a, b, c, d]| u32::from_ne_bytes([a, b, c, d]) & FLAGS.1 != 0)
}

/// The name of an interface's driver in the calling thread's namespace; empty if it has none.
pub(crate) fn driver_of(interface: &str) -> io::Result<String> {
    /// `ETHTOOL_GDRVINFO` (linux/ethtool.h).
    const DRIVER_INFO: u32 = 3;
    /// Size of `struct ethtool_drvinfo`, which starts with the command and the driver's name.
    const INFO_BYTES: usize = 196;
    const NAME: std::ops::Range<usize> = 4..36;
    let info = ask::<INFO_BYTES>(interface, DRIVER_INFO)?;
    let name = info[NAME]
        .split(|byte| *byte == 0)
        .next()
        .unwrap_or_default();
    Ok(String::from_utf8_lossy(name).into_owned())
}

/// Sends a command of ethtool to an interface's driver. `BYTES` must be the size of the command's struct.
#[expect(unsafe_code, reason = "no crate here wraps this call")]
fn ask<const BYTES: usize>(interface: &str, command: u32) -> io::Result<[u8; BYTES]> {
    /// `SIOCETHTOOL` (linux/sockios.h).
    const ETHTOOL: libc::c_ulong = 0x8946;
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut answer = [0_u8; BYTES];
    answer[..4].copy_from_slice(&command.to_ne_bytes());
    // SAFETY: integers and pointers, for which zero is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(interface.bytes()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    request.ifr_ifru.ifru_data = answer.as_mut_ptr().cast();
    // SAFETY: the descriptor is open; the request and what it points to live longer than the call, and the answer has the size that the kernel writes.
    Errno::result(unsafe { libc::ioctl(socket.as_raw_fd(), ETHTOOL, &raw mut request) })?;
    Ok(answer)
}

/// The names of the interfaces whose drivers get the program, each with its driver's name.
pub fn cards(hook: IngressHook) -> Vec<(String, String)> {
    let interfaces = if_nameindex().into_iter();
    let names = interfaces.flat_map(|all| {
        let names = all
            .iter()
            .map(|one| one.name().to_string_lossy().into_owned());
        names.collect::<Vec<_>>()
    });
    let cards = names.filter_map(|name| driver_of(&name).ok().map(|driver| (name, driver)));
    cards.filter(|(_, driver)| hook.uses(driver)).collect()
}

/// The NICs whose drivers get the program, as text. The tasks' veths are none.
pub(crate) fn fast_cards(hook: IngressHook) -> Vec<String> {
    let cards = cards(hook).into_iter();
    cards
        .filter(|(name, driver)| !(driver == "veth" && name.starts_with("sw")) && driver != "vxlan")
        .map(|(name, driver)| format!("{name} ({driver})"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_runs_where_a_driver_gains_by_it() {
        use IngressHook::{Auto, Tc, Xdp};
        for (hook, driver, expected) in [
            (Auto, "mlx5_core", true),
            (Auto, "virtio_net", false),
            (Auto, "veth", false),
            (Xdp, "veth", true),
            (Xdp, "bridge", false),
            (Tc, "mlx5_core", false),
        ] {
            assert_eq!(hook.uses(driver), expected, "{hook:?} {driver}");
        }
    }
}
