//! A small process that holds a socket of the API open where systemd does not.
//!
//! An agent connects to `keeper.sock` and gets one byte: [`SOCKET`] with the descriptor, or
//! [`BUSY`]. It keeps the connection open for as long as it runs. The keeper outlives upgrades, so
//! this protocol must not change. It exits when the API socket's file is removed or replaced.

use std::{
    fs,
    io::{self, IoSlice, IoSliceMut, Read as _, Write as _},
    os::{
        fd::{AsFd as _, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd, RawFd},
        unix::{
            fs::{MetadataExt as _, PermissionsExt as _},
            net::{UnixListener, UnixStream},
        },
    },
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use nix::{
    poll::{PollFd, PollFlags, poll},
    sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg},
};
use tokio::{io::AsyncReadExt as _, process::Command, time::sleep};
use tracing::warn;

use crate::config::Options;

const SOCKET: u8 = b'S';
const BUSY: u8 = b'B';

/// Clients wait so long for the next agent, which is enough for a restart. Then they get an error.
const RESTART_TIME: Duration = Duration::from_secs(3);
/// Time between two checks of the socket's file, in milliseconds.
const POLL_INTERVAL_MS: u16 = 500;
/// How long the keeper waits for an agent's connection to close before it refuses another agent. A
/// child that a killed agent had just forked holds that connection until its `execve`.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an agent waits for the keeper.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the keeper waits for a client.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(200);
/// Pause before a keeper that has ended is replaced.
const RESPAWN_PAUSE: Duration = Duration::from_secs(1);

/// What an agent gets from the keeper.
#[derive(Debug)]
pub(super) enum Reply {
    /// The API socket, and the connection to keep open.
    Socket(UnixListener, UnixStream),
    /// Another agent runs.
    Busy,
    /// There is no keeper.
    Gone,
}

/// Where a keeper is.
#[derive(Clone, Debug)]
pub(super) struct Place {
    /// The directory of the socket that it holds, which is named as the API's.
    pub(super) directory: PathBuf,
    /// The socket on which it waits for an agent.
    pub(super) control: PathBuf,
}

impl Place {
    /// That of the API socket.
    pub(super) fn main(options: &Options) -> Self {
        Self {
            directory: options.run_dir.clone(),
            control: options.run_dir.join("keeper.sock"),
        }
    }
}

/// Asks the keeper for the API socket.
pub(super) fn request_socket(place: &Place) -> io::Result<Reply> {
    let Ok(keeper) = UnixStream::connect(&place.control) else {
        return Ok(Reply::Gone);
    };
    keeper.set_read_timeout(Some(REPLY_TIMEOUT))?;
    let mut byte = [0];
    let mut data = [IoSliceMut::new(&mut byte)];
    let mut space = nix::cmsg_space!(RawFd);
    let flags = MsgFlags::MSG_CMSG_CLOEXEC;
    let message = match recvmsg::<()>(keeper.as_raw_fd(), &mut data, Some(&mut space), flags) {
        Err(nix::Error::ECONNRESET) => return Ok(Reply::Gone),
        received => received?,
    };
    let passed = message.cmsgs()?.find_map(|control| {
        let ControlMessageOwned::ScmRights(descriptors) = control else {
            return None;
        };
        descriptors.first().copied()
    });
    let Some(descriptor) = passed else {
        return Ok(if message.bytes == 0 {
            Reply::Gone
        } else {
            Reply::Busy
        });
    };
    #[expect(unsafe_code, reason = "nix returns received descriptors as numbers")]
    // SAFETY: the kernel has just opened it for this process, and nothing else knows it.
    let descriptor = unsafe { OwnedFd::from_raw_fd(descriptor) };
    Ok(Reply::Socket(descriptor.into(), keeper))
}

/// Makes sure that a keeper runs for as long as this agent does.
pub(super) fn supervise(
    place: &Place,
    listener: &UnixListener,
    mut attached: Option<UnixStream>,
) -> io::Result<()> {
    let (place, listener) = (place.clone(), listener.try_clone()?);
    let mut keeper = attached.take().map_or_else(|| spawn(&place, &listener), Ok);
    swarm_loops::spawn("socket-keeper", async move {
        loop {
            let problem = match keeper {
                Ok(keeper) => closed(keeper).await,
                Err(problem) => problem,
            };
            warn!(%problem, "cannot reach the keeper of the API socket; starting another");
            sleep(RESPAWN_PAUSE).await;
            keeper = spawn(&place, &listener);
        }
    });
    Ok(())
}

/// Waits for the keeper's end.
async fn closed(keeper: UnixStream) -> io::Error {
    let ended = async {
        keeper.set_nonblocking(true)?;
        let mut keeper = tokio::net::UnixStream::from_std(keeper)?;
        // A descriptor that is read without room for it is closed.
        keeper.read_to_end(&mut Vec::new()).await
    };
    let error = ended.await.err();
    error.unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Starts a keeper with the two sockets as its standard input and output, and attaches to it.
fn spawn(place: &Place, listener: &UnixListener) -> io::Result<UnixStream> {
    let path = &place.control;
    swarm_disk::remove(path)?;
    let control = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    let attached = UnixStream::connect(path)?;
    Command::new(swarm_executor_base::sys::own_binary::path())
        .arg("--run-dir")
        .arg(&place.directory)
        .arg("keep-socket")
        .process_group(0) // or Ctrl-C in the agent's terminal would end it
        .stdin(OwnedFd::from(listener.try_clone()?))
        .stdout(OwnedFd::from(control))
        .stderr(Stdio::null())
        .spawn()?;
    Ok(attached)
}

/// The process itself.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let api = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let control = UnixListener::from(io::stdout().as_fd().try_clone_to_owned()?);
    let path = options.api_socket();
    let ours = inode(&path);
    let mut agent: Option<UnixStream> = None;
    let mut alone_since = Instant::now();
    loop {
        let refuses = agent.is_none() && alone_since.elapsed() >= RESTART_TIME;
        let other = agent.as_ref().map(UnixStream::as_fd);
        let [called, other] = readable([
            Some(control.as_fd()),
            other.or_else(|| refuses.then(|| api.as_fd())),
        ])?;
        if ours.is_none() || inode(&path) != ours {
            return Ok(());
        }
        // An agent never writes, so its connection is readable only when it has ended.
        if other && agent.take().is_some() {
            alone_since = Instant::now();
        } else if called {
            let (caller, _) = control.accept()?;
            agent = admit(caller, agent, &api)?;
        } else if other {
            drop(refuse(&api)); // the client may be gone
        }
    }
}

/// Passes the socket to a caller unless another agent runs. Returns the agent that has it now.
fn admit(
    mut caller: UnixStream,
    agent: Option<UnixStream>,
    api: &UnixListener,
) -> io::Result<Option<UnixStream>> {
    if let Some(agent) = agent {
        let since = Instant::now();
        while readable([Some(agent.as_fd()), None])? == [false; 2] {
            if since.elapsed() >= CLOSE_TIMEOUT {
                drop(caller.write_all(&[BUSY]));
                return Ok(Some(agent));
            }
        }
    }
    Ok(pass(&caller, api).is_ok().then_some(caller))
}

fn inode(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

/// Waits a while for these descriptors, and says which can be read.
fn readable(descriptors: [Option<BorrowedFd<'_>>; 2]) -> io::Result<[bool; 2]> {
    let given = descriptors.iter().flatten();
    let mut given: Vec<_> = given
        .map(|it| PollFd::new(*it, PollFlags::POLLIN))
        .collect();
    match poll(&mut given, POLL_INTERVAL_MS) {
        Ok(_) | Err(nix::Error::EINTR) => {}
        Err(error) => return Err(error.into()),
    }
    let mut events = given.iter().map(|it| it.any() == Some(true));
    Ok(descriptors.map(|it| it.is_some() && events.next() == Some(true)))
}

fn pass(agent: &UnixStream, api: &UnixListener) -> nix::Result<usize> {
    let descriptors = [api.as_raw_fd()];
    let rights = [ControlMessage::ScmRights(&descriptors)];
    let data = [IoSlice::new(&[SOCKET])];
    sendmsg::<()>(
        agent.as_raw_fd(),
        &data,
        &rights,
        MsgFlags::MSG_NOSIGNAL,
        None,
    )
}

/// Responds to one client that no agent runs, instead of letting it wait for ever.
fn refuse(api: &UnixListener) -> io::Result<()> {
    const BODY: &str = r#"{"message":"Cannot connect to the swarm agent: it is not running"}"#;
    let (mut client, _) = api.accept()?;
    client.set_read_timeout(Some(CLIENT_TIMEOUT))?;
    // Closing with an unread request would reset the connection before the reply is read.
    let _request_bytes = client.read(&mut [0; 8192])?;
    let headers = "Content-Type: application/json\r\nConnection: close";
    let length = BODY.len();
    let reply = format!(
        "HTTP/1.1 503 Service Unavailable\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{BODY}"
    );
    client.write_all(reply.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_closes_after_the_next_agent_has_called_does_not_refuse_it() {
        let directory = tempfile::tempdir().unwrap();
        let api = UnixListener::bind(directory.path().join("api")).unwrap();
        for (has_ended, expected) in [(true, SOCKET), (false, BUSY)] {
            let (old, kept) = UnixStream::pair().unwrap();
            let (mut new, caller) = UnixStream::pair().unwrap();
            let _running = (!has_ended).then_some(old);
            assert!(admit(caller, Some(kept), &api).unwrap().is_some());
            let mut reply = [0];
            new.read_exact(&mut reply).unwrap();
            assert_eq!(reply, [expected]);
        }
    }
}
