//! The administrative state of an interface. A dump of all links costs far more than these calls.

use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixDatagram;

use nix::errno::Errno;
use nix::libc;

/// `SIOCGIFFLAGS` and `SIOCSIFFLAGS` (linux/sockios.h).
const GET_FLAGS: libc::c_ulong = 0x8913;
const SET_FLAGS: libc::c_ulong = 0x8914;
/// `IFF_UP` (linux/if.h).
const UP: libc::c_short = 1;

/// Sets an interface up. Returns whether it was down. Its carrier does not count.
#[expect(unsafe_code, reason = "no crate here wraps these calls")]
pub(crate) fn raise(interface: &str) -> io::Result<bool> {
    let socket = UnixDatagram::unbound()?;
    // SAFETY: integers and pointers, for which zero is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(interface.bytes()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }

    // SAFETY: the descriptor is open, and the request lives longer than the call.
    Errno::result(unsafe { libc::ioctl(socket.as_raw_fd(), GET_FLAGS, &raw mut request) })?;
    // SAFETY: the call has written this member.
    let flags = unsafe { request.ifr_ifru.ifru_flags };
    if flags & UP != 0 {
        return Ok(false);
    }

    request.ifr_ifru.ifru_flags = flags | UP;
    // SAFETY: as above.
    Errno::result(unsafe { libc::ioctl(socket.as_raw_fd(), SET_FLAGS, &raw mut request) })?;
    Ok(true)
}
