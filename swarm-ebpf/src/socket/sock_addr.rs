//! The address that a process passes to a socket call, as the cgroup programs see it.

use aya_ebpf::bindings::{bpf_sock, bpf_sock_addr};
use aya_ebpf::helpers::{bpf_get_netns_cookie, bpf_get_socket_cookie};
use core::ffi::c_void;
use core::hint::black_box;
use swarm_abi::Addr;

use crate::shared::{Shared, field, load};
use crate::{config, ip};

/// A socket address a program may rewrite.
#[derive(Clone, Copy)]
pub struct SockAddr {
    context: *mut bpf_sock_addr,
    is_v6: bool,
}

impl SockAddr {
    /// Of an IPv4 socket.
    #[inline(always)]
    pub fn v4(context: *mut bpf_sock_addr) -> Self {
        let is_v6 = false;
        Self { context, is_v6 }
    }

    /// Of an IPv6 socket.
    #[inline(always)]
    pub fn v6(context: *mut bpf_sock_addr) -> Self {
        let is_v6 = true;
        Self { context, is_v6 }
    }

    #[inline(always)]
    pub fn addr(self) -> Addr {
        if !self.is_v6 {
            // SAFETY: the kernel passes a valid context.
            return Addr::from_be32(unsafe { (*self.context).user_ip4 });
        }
        Addr {
            words_be: [self.word(0), self.word(1), self.word(2), self.word(3)],
        }
    }

    /// A word of an IPv6 address.
    ///
    /// The verifier allows a context to be read and written only at constant offsets from its
    /// beginning. `black_box` keeps the compiler from computing the address of the whole array
    /// first.
    #[inline(always)]
    fn word(self, index: usize) -> u32 {
        // SAFETY: the kernel passes a valid context.
        unsafe { (*black_box(self.context)).user_ip6[index] }
    }

    #[inline(always)]
    fn set_word(self, index: usize, word_be: u32) {
        // SAFETY: the kernel passes a valid context whose address is writable.
        unsafe { (*black_box(self.context)).user_ip6[index] = word_be };
    }

    #[inline(always)]
    pub fn port_be(self) -> u16 {
        // SAFETY: the kernel passes a valid context; the port is in the lower half.
        (unsafe { (*self.context).user_port }) as u16
    }

    #[inline(always)]
    pub fn proto(self) -> u8 {
        // SAFETY: the kernel passes a valid context.
        (unsafe { (*self.context).protocol }) as u8
    }

    #[inline(always)]
    pub fn set(self, addr: Addr, port_be: u16) {
        if self.is_v6 {
            let [first, second, third, fourth] = addr.words_be;
            self.set_word(0, first);
            self.set_word(1, second);
            self.set_word(2, third);
            self.set_word(3, fourth);
        } else {
            // SAFETY: as above.
            unsafe { (*self.context).user_ip4 = ip::name(&addr) };
        }
        self.set_port(port_be);
    }

    #[inline(always)]
    pub fn set_port(self, port_be: u16) {
        // SAFETY: the kernel passes a valid context whose port is writable.
        unsafe { (*self.context).user_port = u32::from(port_be) };
    }

    #[inline(always)]
    pub fn context(self) -> *mut c_void {
        self.context.cast()
    }

    #[inline(always)]
    pub fn cookie(self) -> u64 {
        // SAFETY: valid context.
        unsafe { bpf_get_socket_cookie(self.context.cast()) }
    }

    #[inline(always)]
    pub fn socket(self) -> Option<&'static Shared<bpf_sock>> {
        // SAFETY: the kernel passes a valid context.
        let place = unsafe { &raw const (*self.context).__bindgen_anon_1 };
        // SAFETY: as above; this pointer is all that the union has, and it is null or valid while
        // the program runs.
        unsafe { *place.cast::<Option<&Shared<bpf_sock>>>() }
    }

    /// Whether the process has bound its socket to an address.
    #[inline(always)]
    pub fn has_source(self) -> bool {
        match self.socket() {
            Some(socket) if self.is_v6 => {
                (0..4).any(|word| field!(socket.src_ip6).at(word).get() != 0)
            }
            Some(socket) => load!(socket.src_ip4) != 0,
            None => false,
        }
    }

    /// Whether a datagram socket takes replies from any address, and is not itself a server on the
    /// port that it names.
    #[inline(always)]
    pub fn is_open_client(self) -> bool {
        let port = u16::from_be(self.port_be());
        self.socket().is_some_and(|socket| {
            load!(socket.dst_ip4) == 0 && load!(socket.src_port) != port.into()
        })
    }

    /// Cookie of the socket's network namespace.
    #[inline(always)]
    pub fn netns(self) -> u64 {
        // SAFETY: valid context.
        unsafe { bpf_get_netns_cookie(self.context.cast()) }
    }

    #[inline(always)]
    pub fn is_in_host_netns(self) -> bool {
        self.netns() == config::host_netns_cookie()
    }
}
