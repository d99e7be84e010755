//! Commands to the driver of a NIC, through the ioctl of ethtool(8).

use std::ffi::CStr;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixDatagram;

use nix::errno::Errno;
use nix::libc;

/// The name of an interface's driver in the calling thread's namespace; empty if it has none.
pub(crate) fn driver_of(interface: &str) -> io::Result<String> {
    /// `ETHTOOL_GDRVINFO` (linux/ethtool.h).
    const DRIVER_INFO: u32 = 3;
    /// Size of `struct ethtool_drvinfo`, which starts with the command and the driver's name.
    const INFO_BYTES: usize = 196;
    const NAME: std::ops::Range<usize> = 4..36;
    let info = query::<INFO_BYTES>(interface, DRIVER_INFO)?;
    let name = info[NAME]
        .split(|byte| *byte == 0)
        .next()
        .unwrap_or_default();
    Ok(String::from_utf8_lossy(name).into_owned())
}

/// Whether a NIC spreads UDP over its queues by the addresses alone (RSS). All VXLAN of one peer then
/// lands on one CPU.
pub fn ignores_udp_ports(interface: &str) -> bool {
    /// `ETHTOOL_GRXFH`, `UDP_V4_FLOW` and `RXH_L4_B_0_1` (linux/ethtool.h).
    const GET_HASHED_FIELDS: u32 = 0x29;
    const UDP_V4: u32 = 2;
    const SOURCE_PORT: u64 = 1 << 6;
    /// The size of `struct ethtool_rxnfc`. The fields follow the command and the flow's type.
    const BYTES: usize = 192;

    let reply = call::<BYTES>(interface, &[GET_HASHED_FIELDS, UDP_V4]);
    let fields = reply.map_or(0, |reply| u64::from_ne_bytes(reply.as_chunks().0[1]));
    fields != 0 && fields & SOURCE_PORT == 0
}

/// Sends a command of ethtool to an interface's driver. `BYTES` must be the size of the command's
/// struct.
pub(super) fn query<const BYTES: usize>(interface: &str, command: u32) -> io::Result<[u8; BYTES]> {
    call(interface, &[command])
}

/// Sends a command whose struct is `ethtool_value`.
pub(super) fn set(interface: &str, command: u32, value: u32) -> io::Result<()> {
    call::<8>(interface, &[command, value]).map(drop)
}

/// Turns off those of the named features that the kernel knows. The names are those of `ethtool -k`.
pub(super) fn disable_features(interface: &str, names: &[&str]) -> io::Result<()> {
    /// `ETHTOOL_GSTRINGS`, `ETH_SS_FEATURES` and `ETHTOOL_SFEATURES` (linux/ethtool.h).
    const GET_STRINGS: u32 = 0x1b;
    const FEATURE_NAMES: u32 = 4;
    const SET_FEATURES: u32 = 0x3b;
    /// The kernel has at most 64, the bits of `netdev_features_t`.
    const MAX_FEATURES: usize = 256;
    /// The sizes of `struct ethtool_gstrings` and of each name behind it.
    const HEADER_BYTES: usize = 12;
    const NAME_BYTES: usize = 32;

    let listed = call::<{ HEADER_BYTES + MAX_FEATURES * NAME_BYTES }>(
        interface,
        &[GET_STRINGS, FEATURE_NAMES],
    )?;
    let count = u32::from_ne_bytes([listed[8], listed[9], listed[10], listed[11]]);

    // Each 32 features have a word with those to change, and one with their new values.
    let mut request = vec![0; 2 + 2 * MAX_FEATURES / 32];
    request[..2].copy_from_slice(&[SET_FEATURES, count.div_ceil(32)]);
    for (bit, padded) in listed[HEADER_BYTES..].chunks(NAME_BYTES).enumerate() {
        let name = CStr::from_bytes_until_nul(padded).unwrap_or_default();
        if name.to_str().is_ok_and(|name| names.contains(&name)) {
            request[2 + 2 * (bit / 32)] |= 1 << (bit % 32);
        }
    }
    call::<{ 8 + MAX_FEATURES / 4 }>(interface, &request).map(drop)
}

/// Sends a struct that begins with these words, and returns it with the kernel's changes.
#[expect(unsafe_code, reason = "no crate here wraps this call")]
fn call<const BYTES: usize>(interface: &str, words: &[u32]) -> io::Result<[u8; BYTES]> {
    /// `SIOCETHTOOL` (linux/sockios.h).
    const ETHTOOL: libc::c_ulong = 0x8946;
    let socket = UnixDatagram::unbound()?;
    let mut buffer = [0_u8; BYTES];
    for (place, word) in buffer.as_chunks_mut().0.iter_mut().zip(words) {
        *place = word.to_ne_bytes();
    }
    // SAFETY: integers and pointers, for which zero is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(interface.bytes()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    request.ifr_ifru.ifru_data = buffer.as_mut_ptr().cast();
    // SAFETY: the descriptor is open; the request and what it points to live longer than the call,
    // and the buffer has the size that the kernel writes.
    Errno::result(unsafe { libc::ioctl(socket.as_raw_fd(), ETHTOOL, &raw mut request) })?;
    Ok(buffer)
}
