//! Segmentation offloads: TSO, which decides whether tasks use BIG TCP, and that of a task's own tunnels.

use std::io;

use crate::host::ethtool;
use crate::host::kernel_version::{is_at_least, release};

/// The default size limit of a GSO packet, in bytes (`GSO_LEGACY_MAX_SIZE`).
const GSO_LEGACY_MAX_SIZE: u32 = 65_536;
/// The limit with BIG TCP. More gains nothing: a packet has at most 17 page fragments of 32 KiB.
const BIG_TCP_MAX_SIZE: u32 = 3 * GSO_LEGACY_MAX_SIZE;
/// From this version on, Linux segments a GSO packet that is too long for a driver, also one that a
/// program has redirected (`gso_features_check`).
const SEGMENTS_BIG_TCP: (u32, u32) = (6, 7);

/// The GSO size limit of tasks, in bytes, when packets between nodes leave through this interface.
/// A NIC with TSO takes only the default size, and segments faster than the kernel.
pub fn gso_max_size(interface: &str) -> u32 {
    /// `ETHTOOL_GTSO` (linux/ethtool.h). Its `struct ethtool_value` has the command and the result.
    const SEGMENTS_TCP: u32 = 0x1e;
    let lacks_tso =
        ethtool::query::<8>(interface, SEGMENTS_TCP).is_ok_and(|buffer| buffer[4..] == [0; 4]);
    if lacks_tso && is_at_least(&release(), SEGMENTS_BIG_TCP) {
        BIG_TCP_MAX_SIZE
    } else {
        GSO_LEGACY_MAX_SIZE
    }
}

/// Has the kernel segment the packets of tunnels before they pass an interface of the calling thread's
/// namespace. The programs cannot encapsulate them for WireGuard otherwise.
pub fn disable_tunnel_segmentation(interface: &str) -> io::Result<()> {
    const FEATURES: [&str; 6] = [
        "tx-udp_tnl-segmentation",
        "tx-udp_tnl-csum-segmentation",
        "tx-gre-segmentation",
        "tx-gre-csum-segmentation",
        "tx-ipxip4-segmentation",
        "tx-ipxip6-segmentation",
    ];
    ethtool::disable_features(interface, &FEATURES)
}
