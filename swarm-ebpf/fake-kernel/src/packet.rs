//! A packet's memory, and programs that run on it.

use core::net::Ipv4Addr;

use crate::bindings::__sk_buff;
use crate::bindings::tcx_action_base::TCX_REDIRECT;
use crate::kernel::{self, Redirect};

/// Length of an Ethernet header, which the kernel's drivers always deliver in the linear part.
pub(crate) const ETHERNET: usize = 14;
/// `PACKET_OTHERHOST` (linux/if_packet.h): a frame for another MAC address.
const OTHER_HOST: u32 = 3;

/// A packet that a program is to see.
#[derive(Debug, Clone)]
pub struct Frame {
    /// The packet, beginning with its Ethernet header.
    pub bytes: Vec<u8>,
    /// Interface it arrives on.
    pub ifindex: u32,
    /// How many of its bytes are linear; the program can pull in the others.
    pub linear_len: usize,
    /// Whether the sender has left the transport checksum to the hardware, as tasks do
    /// (`CHECKSUM_PARTIAL`): its field contains the sum of the pseudo header.
    pub has_partial_checksum: bool,
    /// What a program has given a copy that it has sent through the interface again.
    pub mark: u32,
    /// Payload bytes per segment if GRO has coalesced it, else 0.
    pub gso_size: u32,
    /// The VNI and the sender, if a VXLAN device has decapsulated it.
    pub tunnel: Option<(u32, Ipv4Addr)>,
}

impl Frame {
    /// The MAC address of every interface.
    pub const RECEIVER: [u8; 6] = [2, 0, 0, 0, 0, 1];

    /// Linear, with complete checksums.
    pub fn new(bytes: Vec<u8>, ifindex: u32) -> Self {
        Self {
            linear_len: bytes.len(),
            bytes,
            ifindex,
            has_partial_checksum: false,
            mark: 0,
            gso_size: 0,
            tunnel: None,
        }
    }
}

/// What a program has done with a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The program's result.
    pub action: i32,
    /// The packet afterwards.
    pub bytes: Vec<u8>,
    /// Where the kernel sends it, if the result says so.
    pub redirect: Option<Redirect>,
    /// Copies that the program has sent meanwhile.
    pub copies: Vec<Copied>,
}

/// A copy of a packet that enters or leaves an interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Copied {
    pub bytes: Vec<u8>,
    pub ifindex: u32,
    pub mark: u32,
    /// Whether it enters.
    pub is_ingress: bool,
}

/// Runs a program of a traffic control hook on one packet.
pub fn run(program: fn(*mut __sk_buff) -> i32, frame: Frame) -> Outcome {
    let mut packet = Packet::new(frame);
    // Programs reach the whole struct through the pointer to its first field.
    let action = program((&raw mut packet).cast());
    let redirect = kernel::end_program();
    Outcome {
        action,
        bytes: packet.bytes,
        redirect: redirect.filter(|_| action == TCX_REDIRECT),
        copies: packet.copies,
    }
}

/// The struct that helpers find behind a program's pointer.
#[repr(C)]
#[derive(Debug)]
pub(crate) struct Packet {
    pub(crate) context: __sk_buff,
    bytes: Vec<u8>,
    linear_len: usize,
    pub(crate) has_partial_checksum: bool,
    pub(crate) tunnel: Option<(u32, Ipv4Addr)>,
    copies: Vec<Copied>,
}

impl Packet {
    fn new(frame: Frame) -> Self {
        let ether_type = frame.bytes.get(12..14).map_or(0, |bytes| {
            u32::from(u16::from_ne_bytes([bytes[0], bytes[1]]))
        });
        let mut packet = Self {
            context: __sk_buff {
                pkt_type: if frame.bytes.starts_with(&Frame::RECEIVER) {
                    0
                } else {
                    OTHER_HOST
                },
                protocol: ether_type,
                mark: frame.mark,
                gso_size: frame.gso_size,
                ifindex: frame.ifindex,
                ingress_ifindex: frame.ifindex,
                __bindgen_anon_2: 1, // as in the kernel's test runs
                ..__sk_buff::default()
            },
            linear_len: frame.linear_len.max(ETHERNET).min(frame.bytes.len()),
            bytes: frame.bytes,
            has_partial_checksum: frame.has_partial_checksum,
            tunnel: frame.tunnel,
            copies: Vec::new(),
        };
        packet.settle();
        packet
    }

    /// Updates the program's pointers to the packet.
    fn settle(&mut self) {
        let start = self.bytes.as_mut_ptr().expose_provenance();
        self.context.len = u32::try_from(self.bytes.len()).unwrap_or(u32::MAX);
        self.context.data = start as u64;
        self.context.data_end = (start + self.linear_len) as u64;
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Some of its bytes, wherever they are.
    pub(crate) fn part(&self, offset: usize, len: usize) -> Option<&[u8]> {
        self.bytes.get(offset..offset + len)
    }

    /// Makes the beginning of the packet linear; `false` when the packet is shorter.
    pub(crate) fn pull(&mut self, bytes: usize) -> bool {
        if bytes > self.bytes.len() {
            return false;
        }
        self.linear_len = self.linear_len.max(bytes);
        self.settle();
        true
    }

    /// A word for a helper to change, in the linear part like everything that a helper has touched.
    pub(crate) fn word(&mut self, offset: usize) -> Option<&mut [u8; 2]> {
        if !self.pull(offset + 2) {
            return None;
        }
        self.bytes.get_mut(offset..)?.first_chunk_mut()
    }

    /// Overwrites bytes; `false` when the packet is shorter.
    pub(crate) fn write(&mut self, at: usize, bytes: &[u8]) -> bool {
        let fits = self.pull(at + bytes.len());
        if fits {
            self.bytes[at..at + bytes.len()].copy_from_slice(bytes);
        }
        fits
    }

    /// Inserts zeros; `false` when the packet is shorter than `at`.
    pub(crate) fn grow(&mut self, at: usize, bytes: usize) -> bool {
        if !self.pull(at) {
            return false;
        }
        let room = std::iter::repeat_n(0, bytes);
        drop(self.bytes.splice(at..at, room));
        self.linear_len += bytes;
        self.settle();
        true
    }

    /// Takes bytes out; `false` when the packet is shorter.
    pub(crate) fn shrink(&mut self, at: usize, bytes: usize) -> bool {
        if !self.pull(at + bytes) {
            return false;
        }
        drop(self.bytes.drain(at..at + bytes));
        self.linear_len -= bytes;
        self.settle();
        true
    }

    pub(crate) fn copy_to(&mut self, ifindex: u32, is_ingress: bool) {
        self.copies.push(Copied {
            bytes: self.bytes.clone(),
            ifindex,
            mark: self.context.mark,
            is_ingress,
        });
    }

    pub(crate) fn resize(&mut self, len: usize) {
        self.bytes.resize(len, 0);
        self.linear_len = self.linear_len.min(len);
        self.settle();
    }
}
