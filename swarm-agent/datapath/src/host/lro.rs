//! Keeps LRO off on the NICs that have our programs, as the kernel does for a router. A packet that
//! the NIC has coalesced is longer than the MTU and, unlike one of GRO, cannot be segmented again.
//!
//! A file lists the interfaces that have lost LRO, so that a later agent can restore it.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use nix::net::if_::if_nameindex;

use crate::host::ethtool;

/// `ETHTOOL_GFLAGS`, `ETHTOOL_SFLAGS` and `ETH_FLAG_LRO` (linux/ethtool.h).
const GET_FLAGS: u32 = 0x25;
const SET_FLAGS: u32 = 0x26;
const LRO: u32 = 1 << 15;

fn flags(interface: &str) -> io::Result<u32> {
    let [.., a, b, c, d] = ethtool::query::<8>(interface, GET_FLAGS)?;
    Ok(u32::from_ne_bytes([a, b, c, d]))
}

/// Whether LRO is on.
pub fn has_large_receive_offload(interface: &str) -> bool {
    flags(interface).is_ok_and(|it| it & LRO != 0)
}

fn recorded(record: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(record).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Records every interface with LRO first, because the ports of a bond lose it with the bond.
pub(crate) fn turn_off(interface: &str, record: &Path) -> io::Result<()> {
    if !has_large_receive_offload(interface) {
        return Ok(());
    }
    let (all, mut names) = (if_nameindex()?, recorded(record));
    let present = all
        .iter()
        .map(|it| it.name().to_string_lossy().into_owned());
    names.extend(present.filter(|it| has_large_receive_offload(it)));
    fs::write(record, Vec::from_iter(names).join("\n"))?;
    ethtool::set(interface, SET_FLAGS, flags(interface)? & !LRO)?;
    if has_large_receive_offload(interface) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    tracing::info!(interface, "LRO is off while the programs are attached");
    Ok(())
}

/// Turns LRO on again, except where the host forwards packets itself by now.
pub fn restore_large_receive_offload(record: &Path) {
    for interface in recorded(record) {
        let forwarding =
            fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{interface}/forwarding"));
        let turn_on = |it| ethtool::set(&interface, SET_FLAGS, it | LRO);
        if forwarding.is_ok_and(|it| it.trim() == "0")
            && let Err(error) = flags(&interface).and_then(turn_on)
        {
            tracing::warn!(%error, interface, "cannot restore LRO; use ethtool -K");
        }
    }
    let _was_never_written = fs::remove_file(record);
}
