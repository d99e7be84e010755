//! What the kernel hands to each kind of program.

use std::{ffi::c_void, ptr::NonNull};

use crate::bindings::{__sk_buff, bpf_sock_addr};

/// A context that has the kernel's pointer.
pub trait EbpfContext {
    fn as_ptr(&self) -> *mut c_void;
}

/// Of a program at a traffic control hook.
#[derive(Debug)]
pub struct TcContext {
    skb: NonNull<__sk_buff>,
}

impl TcContext {
    pub const fn new(skb: NonNull<__sk_buff>) -> Self {
        Self { skb }
    }
}

impl EbpfContext for TcContext {
    fn as_ptr(&self) -> *mut c_void {
        self.skb.as_ptr().cast()
    }
}

/// Of a program that sees the address a socket connects or sends to.
#[derive(Debug)]
pub struct SockAddrContext {
    pub sock_addr: *mut bpf_sock_addr,
}

impl SockAddrContext {
    pub const fn new(sock_addr: *mut bpf_sock_addr) -> Self {
        Self { sock_addr }
    }
}
