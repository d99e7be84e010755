//! Passes resolvers' sockets between processes. Each message is a packet of a Unix socket with the
//! name of a namespace. Two descriptors come with it, or none if its resolver has ended.

use std::{
    collections::BTreeMap,
    io::{self, IoSlice, IoSliceMut},
    os::fd::{AsFd, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd, RawFd},
    path::Path,
};

use nix::{
    errno::Errno,
    sys::{
        socket::{
            self, AddressFamily, Backlog, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag,
            SockType, UnixAddr, setsockopt, sockopt,
        },
        time::TimeVal,
    },
};
use swarm_agent_net::dns::Descriptors;

/// How long a process waits for another one that is stuck.
const TIMEOUT: TimeVal = TimeVal::new(2, 0);
const KIND: SockType = SockType::SeqPacket;

/// Sockets that were received, by the name of their namespace.
pub(super) type Inherited = BTreeMap<String, Descriptors>;

/// A connected pair: the end that sends, and the end that receives.
pub(super) fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let ends = socket::socketpair(AddressFamily::Unix, KIND, None, SockFlag::SOCK_CLOEXEC)?;
    setsockopt(&ends.0, sockopt::SendTimeout, &TIMEOUT)?;
    Ok(ends)
}

/// Replaces whatever listens at `path`. The listener does not block.
pub(super) fn listen(path: &Path) -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let listener = socket::socket(AddressFamily::Unix, KIND, flags, None)?;
    swarm_disk::remove(path)?;
    socket::bind(listener.as_raw_fd(), &UnixAddr::new(path)?)?;
    socket::listen(&listener, Backlog::MAXCONN)?;
    Ok(listener)
}

/// What the process at `path` passes on; nothing if there is none.
pub(super) fn fetch(path: &Path) -> io::Result<Inherited> {
    let channel = socket::socket(AddressFamily::Unix, KIND, SockFlag::SOCK_CLOEXEC, None)?;
    setsockopt(&channel, sockopt::ReceiveTimeout, &TIMEOUT)?;
    match socket::connect(channel.as_raw_fd(), &UnixAddr::new(path)?) {
        Ok(()) => Ok(receive_all(channel)),
        Err(Errno::ENOENT | Errno::ECONNREFUSED) => Ok(Inherited::new()),
        Err(error) => Err(error.into()),
    }
}

/// Passes the sockets of a namespace, or with none says that they are closed.
pub(super) fn send(channel: impl AsFd, name: &str, sockets: &[BorrowedFd<'_>]) -> io::Result<()> {
    let descriptors: Vec<RawFd> = sockets.iter().map(BorrowedFd::as_raw_fd).collect();
    let rights = [ControlMessage::ScmRights(&descriptors)];
    let (channel, data) = (channel.as_fd().as_raw_fd(), [IoSlice::new(name.as_bytes())]);
    socket::sendmsg::<()>(channel, &data, &rights, MsgFlags::MSG_NOSIGNAL, None)?;
    Ok(())
}

/// Receives until the other end is closed, or cannot be read from.
pub(super) fn receive_all(channel: impl AsFd) -> Inherited {
    let mut all = Inherited::new();
    loop {
        match receive(channel.as_fd()) {
            Ok((name, _)) if name.is_empty() => return all,
            Ok((name, Some(sockets))) => drop(all.insert(name, sockets)),
            Ok((name, None)) => drop(all.remove(&name)),
            // `ENOBUFS`: this process has no room for further descriptors.
            Err(Errno::EINTR | Errno::ENOBUFS) => {}
            Err(_) => return all,
        }
    }
}

fn receive(channel: BorrowedFd<'_>) -> nix::Result<(String, Option<Descriptors>)> {
    let (mut name, mut space) = ([0; 256], nix::cmsg_space!([RawFd; 2]));
    let mut data = [IoSliceMut::new(&mut name)];
    let flags = MsgFlags::MSG_CMSG_CLOEXEC;
    let message = socket::recvmsg::<()>(channel.as_raw_fd(), &mut data, Some(&mut space), flags)?;
    let mut sockets = Vec::new();
    for control in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(descriptors) = control {
            #[expect(unsafe_code, reason = "nix returns received descriptors as numbers")]
            // SAFETY: the kernel has just opened them for this process, and nothing else knows them.
            let own = |descriptor| unsafe { OwnedFd::from_raw_fd(descriptor) };
            sockets.extend(descriptors.into_iter().map(own));
        }
    }
    let length = message.bytes;
    let name = String::from_utf8_lossy(name.get(..length).unwrap_or_default());
    Ok((name.into_owned(), sockets.try_into().ok()))
}
