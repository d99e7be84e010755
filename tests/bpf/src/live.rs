//! Many packets one after the other, and programs that do the same with each.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use aya::programs::xdp::XdpLinkId;
use aya::programs::{ProgramInfo, Xdp, XdpMode, loaded_programs};
use aya_obj::programs::xdp::XdpAttachType;
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{setsockopt, sockopt};
use swarm_testkit::netns::{ip, run};

use crate::netns::Netns;
use crate::raw::{self, VirtioHeader, packet_socket};

/// What a program does with every packet: values of `enum xdp_action` (linux/bpf.h).
#[derive(Debug, Clone, Copy)]
pub enum Always {
    Drop = 1,
    Pass = 2,
    SendBack = 3,
}

/// Has an interface do the same with whatever arrives, before the kernel does any work for it,
/// until the program is dropped.
pub fn receive(netns: &Netns, interface: &str, action: Always) -> Result<Xdp> {
    let mut program = always(action)?;
    attach(netns, interface, &mut program)?;
    Ok(program)
}

/// Attaches an XDP program to an interface.
pub fn attach(netns: &Netns, interface: &str, program: &mut Xdp) -> Result<XdpLinkId> {
    let ifindex = netns.ifindex(interface)?;
    netns.run(|| Ok(program.attach(ifindex, XdpMode::Driver)?))
}

/// Sends `count` frames through an interface, the given ones in turn. Gives the time that each
/// took, with all that its receivers do for it on this core. The receiver is woken for each frame.
pub fn per_frame(
    netns: &Netns,
    interface: &str,
    frames: &[Vec<u8>],
    count: u32,
) -> Result<Duration> {
    per_message(netns, interface, raw::PLAIN, frames, count)
}

/// Frames that a driver takes from a busy NIC at once (`NAPI_POLL_WEIGHT`).
/// `BPF_F_TEST_XDP_LIVE_FRAMES` makes batches of the same size.
pub const BURST: u32 = 64;

/// Sends frames that differ, such as SYNs, so that the receiver finds a [`BURST`] each time it is
/// woken. The kernel segments one UDP datagram (GSO) into VXLAN packets, decapsulates all of them,
/// and bridges them to the interface.
#[derive(Debug)]
pub struct Bursts(UdpSocket);

impl Bursts {
    /// For frames to the MAC address `to`, through an interface that becomes a port of a new bridge.
    pub fn new(netns: &Netns, interface: &str, to: &str) -> Result<Self> {
        const PORT: u16 = 4790;
        for words in [
            "link add bursts up type bridge".to_owned(),
            format!(
                "link add bursts-in up master bursts type vxlan id 0 dstport {PORT} nolearning"
            ),
            format!("link set {interface} master bursts"),
        ] {
            ip(netns.name(), &words)?;
        }
        let entry = ["fdb", "replace", to, "dev", interface, "master", "static"];
        run(netns.command("bridge").args(entry))?;
        let socket = netns.run(|| Ok(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?))?;
        socket.connect((Ipv4Addr::LOCALHOST, PORT))?;
        Ok(Self(socket))
    }

    /// Sends frames of one length. Gives the time that each took, as [`per_frame`] does.
    pub fn per_frame(&self, frames: &[Vec<u8>]) -> Result<Duration> {
        /// With VNI 0 (RFC 7348, section 5).
        const VXLAN: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 0];
        let packets = frames.iter().map(|frame| [&VXLAN[..], frame].concat());
        let packets: Vec<_> = packets.collect();
        let size = i32::try_from(packets.first().context("no frames")?.len())?;
        setsockopt(&self.0, sockopt::UdpGsoSegment, &size)?;
        let bursts = packets.chunks(usize::try_from(BURST)?);
        let datagrams: Vec<_> = bursts.map(<[_]>::concat).collect();
        let start = Instant::now();
        for datagram in &datagrams {
            self.0.send(datagram)?;
        }
        Ok(start.elapsed() / u32::try_from(frames.len())?)
    }
}

#[expect(unsafe_code, reason = "no crate here sends many frames at once")]
fn per_message(
    netns: &Netns,
    interface: &str,
    header: VirtioHeader,
    frames: &[Vec<u8>],
    count: u32,
) -> Result<Duration> {
    const BATCH: usize = 64;
    let ifindex = netns.ifindex(interface)?;
    netns.run(|| {
        let socket = packet_socket(ifindex)?;
        let frames = frames
            .iter()
            .cycle()
            .take(frames.len().next_multiple_of(BATCH));
        let mut messages: Vec<_> = frames.map(|frame| [&header[..], frame].concat()).collect();
        let mut iovecs: Vec<_> = messages
            .iter_mut()
            .map(|message| io_vector(message))
            .collect();
        let mut all: Vec<_> = iovecs.iter_mut().map(message).collect();
        let mut sent = 0;
        let start = Instant::now();
        for first in (0..all.len()).step_by(BATCH).cycle() {
            if sent >= count {
                break;
            }
            // SAFETY: each of the messages names one buffer, which lives longer than the
            // loop.
            let code = unsafe {
                libc::sendmmsg(
                    socket.as_raw_fd(),
                    all[first..].as_mut_ptr(),
                    u32::try_from(BATCH)?,
                    0,
                )
            };
            match Errno::result(code) {
                Ok(frames) => sent += u32::try_from(frames)?,
                // The receiver has more than it can hold, and needs this core.
                Err(Errno::ENOBUFS) => std::thread::yield_now(),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(start.elapsed() / sent)
    })
}

fn io_vector(bytes: &mut [u8]) -> libc::iovec {
    libc::iovec {
        iov_base: bytes.as_mut_ptr().cast(),
        iov_len: bytes.len(),
    }
}

#[expect(unsafe_code, reason = "the struct has private fields")]
fn message(iovec: &mut libc::iovec) -> libc::mmsghdr {
    // SAFETY: all zero is an empty message.
    let mut message: libc::mmsghdr = unsafe { std::mem::zeroed() };
    message.msg_hdr.msg_iov = iovec;
    message.msg_hdr.msg_iovlen = 1;
    message
}

/// A program of two instructions.
#[expect(unsafe_code, reason = "aya loads programs from object files only")]
pub fn always(action: Always) -> Result<Xdp> {
    /// `BPF_PROG_LOAD` and `BPF_PROG_TYPE_XDP` (linux/bpf.h).
    const LOAD: libc::c_int = 5;
    const XDP: u32 = 6;
    /// `r0 = action; exit`, as `struct bpf_insn`: operation, registers, offset, value.
    const MOVE: u64 = 0xb7;
    const EXIT: u64 = 0x95;
    /// The beginning of `union bpf_attr` for this call.
    #[repr(C)]
    struct Attributes {
        kind: u32,
        instructions: u32,
        first: u64,
        license: u64,
        rest: [u64; 3],
    }
    let program = [MOVE | (action as u64) << 32, EXIT];
    let attributes = Attributes {
        kind: XDP,
        instructions: 2,
        first: program.as_ptr() as u64,
        license: c"GPL".as_ptr() as u64,
        rest: [0; 3],
    };
    let size = size_of::<Attributes>();
    // SAFETY: the attributes are as long as said, and what they point to lives until the call has
    // ended.
    let code = unsafe { libc::syscall(libc::SYS_bpf, LOAD, &raw const attributes, size) };
    if code < 0 {
        return Err(io::Error::last_os_error()).context("loading a program");
    }
    // SAFETY: a new descriptor that nothing else owns.
    let program = unsafe { OwnedFd::from_raw_fd(i32::try_from(code)?) };
    Ok(Xdp::from_program_info(
        info(&program)?,
        "always".into(),
        XdpAttachType::Interface,
    )?)
}

fn info(program: &OwnedFd) -> Result<ProgramInfo> {
    let text = fs::read_to_string(format!("/proc/self/fdinfo/{}", program.as_raw_fd()))?;
    let id = text.lines().find_map(|line| line.strip_prefix("prog_id:"));
    let id: u32 = id.context("no prog_id")?.trim().parse()?;
    let mut all = loaded_programs();
    all.find(|info| info.as_ref().is_ok_and(|info| info.id() == id))
        .context("the program is gone")?
        .context("reading about a program")
}
