//! Commands to the driver of a NIC, through the ioctl of ethtool(8).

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

/// Sends a command of ethtool to an interface's driver. `BYTES` must be the size of the command's
/// struct.
pub(super) fn query<const BYTES: usize>(interface: &str, command: u32) -> io::Result<[u8; BYTES]> {
    call(interface, command, 0)
}

/// Sends a command whose struct is `ethtool_value`.
pub(super) fn set(interface: &str, command: u32, value: u32) -> io::Result<()> {
    call::<8>(interface, command, value).map(drop)
}

#[expect(unsafe_code, reason = "no crate here wraps this call")]
fn call<const BYTES: usize>(interface: &str, command: u32, value: u32) -> io::Result<[u8; BYTES]> {
    /// `SIOCETHTOOL` (linux/sockios.h).
    const ETHTOOL: libc::c_ulong = 0x8946;
    let socket = UnixDatagram::unbound()?;
    let mut buffer = [0_u8; BYTES];
    buffer[..4].copy_from_slice(&command.to_ne_bytes());
    buffer[4..8].copy_from_slice(&value.to_ne_bytes());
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
