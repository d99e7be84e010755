//! A VPN between two namespaces: a point-to-point interface without Ethernet on each side, as of
//! WireGuard or Tailscale. This process carries the packets.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    os::fd::AsRawFd as _,
    thread,
};

use anyhow::Context as _;
use nix::{errno::Errno, libc};

use crate::netns::Netns;

/// Longest packet of either interface.
const MTU: usize = 1500;
/// Names a new interface (linux/if_tun.h).
const TUNSETIFF: libc::Ioctl = 0x4004_54ca;

/// Makes an interface in each namespace and connects them until one of the namespaces is gone.
pub fn connect(name: &str, one: &Netns, other: &Netns) -> anyhow::Result<()> {
    let ends = [one, other].map(|netns| netns.run(|| open(name)));
    let [one, other] = ends;
    let (one, other) = (one?, other?);
    for (from, to) in [(one.try_clone()?, other.try_clone()?), (other, one)] {
        thread::spawn(move || carry(from, to));
    }
    Ok(())
}

fn carry(mut from: File, mut to: File) {
    let mut packet = [0; MTU];
    while let Ok(length) = from.read(&mut packet) {
        // The other end may be down, and then the packet is lost.
        let _lost = to.write(&packet[..length]);
    }
}

/// `struct ifreq` for `TUNSETIFF` (linux/if.h).
#[repr(C)]
struct Request {
    name: [u8; libc::IFNAMSIZ],
    flags: libc::c_short,
    rest: [u8; 22],
}

/// A new interface in the namespace of the calling thread.
fn open(name: &str) -> anyhow::Result<File> {
    const DEVICE: &str = "/dev/net/tun";
    let device = File::options().read(true).write(true).open(DEVICE);
    let device = device.context(DEVICE)?;
    let mut request = Request {
        name: [0; libc::IFNAMSIZ],
        flags: libc::c_short::try_from(libc::IFF_TUN | libc::IFF_NO_PI)?,
        rest: [0; 22],
    };
    let room = request.name.get_mut(..name.len()).context("a short name")?;
    room.copy_from_slice(name.as_bytes());
    #[expect(unsafe_code, reason = "nix does not know this request")]
    // SAFETY: the request is as long as the kernel's struct, and outlives the call.
    let code = unsafe { libc::ioctl(device.as_raw_fd(), TUNSETIFF, &raw mut request) };
    Errno::result(code).context("TUNSETIFF")?;
    Ok(device)
}
