//! The system calls that the standard library lacks. The constants are those of x86-64.

#![expect(unsafe_code, reason = "this binary is compiled without crates")]

use std::{
    fs::File,
    io,
    net::{TcpListener, TcpStream},
    ops::Range,
    os::fd::{AsRawFd as _, FromRawFd as _},
    ptr::null_mut,
    slice,
};

use crate::Result;

unsafe extern "C" {
    pub(crate) safe fn alarm(seconds: u32) -> u32;
    safe fn setns(fd: i32, kind: i32) -> i32;
    fn accept4(fd: i32, address: *mut u8, length: *mut u32, flags: i32) -> i32;
    fn sendfile(to: i32, from: i32, offset: *mut usize, count: usize) -> isize;
    fn recv(fd: i32, buffer: *mut u8, length: usize, flags: i32) -> isize;
    fn mmap(at: *mut u8, length: usize, access: i32, flags: i32, fd: i32, offset: i64) -> *mut u64;
    fn ioctl(fd: i32, request: u64, ...) -> i32;
    fn syscall(number: i64, ...) -> i64;
}

fn checked<T: Default + PartialOrd>(code: T) -> io::Result<T> {
    if code < T::default() {
        return Err(io::Error::last_os_error());
    }
    Ok(code)
}

/// Enters a network namespace of `ip netns`.
pub(crate) fn enter(name: &str) -> io::Result<()> {
    let file = File::open(format!("/run/netns/{name}"))?;
    checked(setns(file.as_raw_fd(), 0)).map(drop)
}

/// Accepts a connection without asking for the peer's address.
pub(crate) fn accept(listener: &TcpListener) -> io::Result<TcpStream> {
    // SAFETY: both pointers may be null.
    let fd = checked(unsafe { accept4(listener.as_raw_fd(), null_mut(), null_mut(), 0) })?;
    // SAFETY: a new descriptor that nothing else owns.
    Ok(unsafe { TcpStream::from_raw_fd(fd) })
}

pub(crate) fn send_file(to: &TcpStream, file: &File, part: Range<usize>) -> io::Result<usize> {
    let mut offset = part.start;
    // SAFETY: the offset is as wide as `off_t`, and outlives the call.
    let sent = unsafe {
        sendfile(
            to.as_raw_fd(),
            file.as_raw_fd(),
            &raw mut offset,
            part.len(),
        )
    };
    checked(sent).map(isize::cast_unsigned)
}

/// Receives bytes without copying them.
pub(crate) fn discard(from: &TcpStream, most: usize) -> io::Result<usize> {
    const MSG_TRUNC: i32 = 0x20;
    // SAFETY: with this flag, TCP does not use the buffer.
    match checked(unsafe { recv(from.as_raw_fd(), null_mut(), most, MSG_TRUNC) })? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        received => Ok(received.cast_unsigned()),
    }
}

/// Executes so many instructions, rounded up to the next even number.
pub(crate) fn spin(instructions: u64) {
    let turns = instructions / 2 + 1;
    #[cfg(target_arch = "x86_64")]
    // SAFETY: the loop changes only its register and the flags.
    unsafe {
        std::arch::asm!("2: dec {0}", "jnz 2b", inout(reg) turns => _);
    }
    #[cfg(not(target_arch = "x86_64"))]
    (0..turns).for_each(|_| std::hint::spin_loop());
}

/// A perf event that samples the kernel's call chains on CPU 0. It lasts as long as the process.
pub(crate) struct Sampler {
    fd: i32,
    ring: *const u64,
}

impl Sampler {
    const PAGE: usize = 4096;
    const RING: usize = 4 << 20;

    /// `period` is the number of instructions between two samples.
    pub(crate) fn open(period: u64) -> Result<Self> {
        const PERF_EVENT_OPEN: i64 = 298;
        const READ_WRITE: i32 = 3;
        const MAP_SHARED: i32 = 1;
        // `struct perf_event_attr`, whose `config` of 0 is the CPU clock.
        let mut attributes = [0_u64; 14];
        attributes[0] = 1 | (112 << 32); // PERF_TYPE_SOFTWARE, size
        attributes[2] = period;
        attributes[3] = 1 << 5; // PERF_SAMPLE_CALLCHAIN
        attributes[5] = 1 | (1 << 22); // disabled, exclude_callchain_user
        attributes[13] = 10; // sample_max_stack
        // SAFETY: the attributes are as long as they say, and contain no pointer.
        let fd = unsafe { syscall(PERF_EVENT_OPEN, attributes.as_ptr(), -1, 0, -1, 0_u64) };
        let fd = i32::try_from(checked(fd)?)?;
        // SAFETY: a new mapping at an address of the kernel's choice.
        let ring = unsafe {
            mmap(
                null_mut(),
                Self::PAGE + Self::RING,
                READ_WRITE,
                MAP_SHARED,
                fd,
                0,
            )
        };
        checked(ring.addr().cast_signed())?;
        Ok(Self { fd, ring })
    }

    /// Takes samples during `work`.
    pub(crate) fn sample(&mut self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        const ENABLE: u64 = 0x2400;
        const DISABLE: u64 = 0x2401;
        // SAFETY: neither request takes a pointer.
        let switch = |request| checked(unsafe { ioctl(self.fd, request, 0_u64) });
        switch(ENABLE)?;
        let result = work();
        switch(DISABLE)?;
        result
    }

    /// All records so far. None is consumed, so the ring never wraps.
    pub(crate) fn records(&self) -> &[u64] {
        const DATA_HEAD: usize = 1024;
        let head = self.ring.wrapping_byte_add(DATA_HEAD).cast::<usize>();
        // SAFETY: the field is in the mapping's first page.
        let bytes = unsafe { head.read_volatile() }.min(Self::RING);
        // SAFETY: the kernel has written these bytes, and writes only behind them.
        unsafe { slice::from_raw_parts(self.ring.wrapping_byte_add(Self::PAGE), bytes / 8) }
    }
}
