//! What a test decides for the kernel: time, random numbers, sockets.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::mem;
use std::net::{IpAddr, SocketAddr};

/// Ticks of the clock that `bpf_jiffies64` reads, as in Debian's kernels (CONFIG_HZ=250).
const TICK_NS: u64 = 4_000_000;

/// A socket of the node or of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Socket {
    /// IP protocol.
    pub proto: u8,
    /// The identifier of a task's namespace; `None` for the node's.
    pub netns: Option<u32>,
    /// With the unspecified address it listens on every address of that family.
    pub local: SocketAddr,
    /// The other end of a connection.
    pub peer: Option<SocketAddr>,
}

/// Where a program has redirected a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redirect {
    /// Out of an interface as it is.
    Interface(u32),
    /// Into an interface, as if it had arrived there.
    Arrival(u32),
    /// Into the namespace of a veth's other end.
    Peer(u32),
    /// Out of an interface with the MAC address of the next hop: this address, or what the routes
    /// say.
    Neighbour(u32, Option<IpAddr>),
}

/// Everything but the maps.
#[derive(Debug)]
pub(crate) struct State {
    now_ns: u64,
    random: u64,
    sockets: BTreeSet<Socket>,
    redirect: Option<Redirect>,
    netns_cookie: u64,
    socket_cookie: u64,
    hash_operations: u64,
    /// Map elements that the running program has removed. The kernel frees them after the program
    /// has ended as well.
    removed: Vec<Box<dyn Any>>,
}

impl State {
    /// The clock begins at 1,000 seconds.
    pub(crate) const fn new() -> Self {
        Self {
            now_ns: 1_000 * 1_000_000_000,
            random: 1,
            sockets: BTreeSet::new(),
            redirect: None,
            netns_cookie: 0,
            socket_cookie: 0,
            hash_operations: 0,
            removed: Vec::new(),
        }
    }
}

thread_local! {
    static STATE: RefCell<State> = const { RefCell::new(State::new()) };
}

pub(crate) fn with<R>(function: impl FnOnce(&mut State) -> R) -> R {
    STATE.with_borrow_mut(function)
}

/// Sets the clock, in nanoseconds since the machine has started.
pub fn set_time_ns(now_ns: u64) {
    with(|state| state.now_ns = now_ns);
}

/// Determines the random numbers that follow.
pub fn set_seed(seed: u64) {
    with(|state| state.random = seed | 1);
}

/// Opens a socket.
pub fn open(socket: Socket) {
    with(|state| state.sockets.insert(socket));
}

/// Closes a socket.
pub fn close(socket: Socket) {
    with(|state| state.sockets.remove(&socket));
}

/// Says which socket the next calls of a process are about: cookies of its network namespace and of
/// the socket.
pub fn set_cookies(netns: u64, socket: u64) {
    with(|state| (state.netns_cookie, state.socket_cookie) = (netns, socket));
}

/// How many lookups, updates and deletions the hash maps and tries have seen.
pub fn hash_operations() -> u64 {
    with(|state| state.hash_operations)
}

pub(crate) fn count_hash_operation() {
    with(|state| state.hash_operations += 1);
}

pub(crate) fn time_ns() -> u64 {
    with(|state| state.now_ns)
}

pub(crate) fn ticks() -> u64 {
    time_ns() / TICK_NS
}

/// Marsaglia's xorshift64*.
pub(crate) fn random() -> u32 {
    with(|state| {
        state.random ^= state.random >> 12;
        state.random ^= state.random << 25;
        state.random ^= state.random >> 27;
        let high = state.random.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 32;
        u32::try_from(high).unwrap_or_default()
    })
}

pub(crate) fn netns_cookie() -> u64 {
    with(|state| state.netns_cookie)
}

pub(crate) fn socket_cookie() -> u64 {
    with(|state| state.socket_cookie)
}

/// Whether a socket receives what comes from `from` and goes to `to`.
pub(crate) fn has_socket(proto: u8, netns: Option<u32>, from: SocketAddr, to: SocketAddr) -> bool {
    let receives = |socket: &Socket| {
        let own = socket.local.ip();
        (socket.proto, socket.netns, socket.local.port()) == (proto, netns, to.port())
            && (own == to.ip() || (own.is_unspecified() && own.is_ipv6() == to.is_ipv6()))
            && socket.peer.is_none_or(|peer| peer == from)
    };
    with(|state| state.sockets.iter().any(receives))
}

pub(crate) fn set_redirect(redirect: Redirect) {
    with(|state| state.redirect = Some(redirect));
}

/// Ends a program: what it has removed is freed.
pub(crate) fn end_program() -> Option<Redirect> {
    let (redirect, removed) = with(|state| (state.redirect.take(), mem::take(&mut state.removed)));
    drop(removed);
    redirect
}

/// Keeps an element until the program has ended, because the program may still hold a pointer to
/// it.
pub(crate) fn free_later(element: Box<dyn Any>) {
    with(|state| state.removed.push(element));
}
