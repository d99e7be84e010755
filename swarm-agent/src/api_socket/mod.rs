//! The socket of the Engine API, which outlives the agent.
//!
//! A container that has the socket mounted keeps the file's inode, and a new socket cannot be
//! bound to an old inode. So some process must hold the listening socket between two agents:
//! systemd if it has passed one (`swarm-agent.socket`), and otherwise the [`keeper`].

mod docker_link;
mod keeper;
mod read_only;

use std::{
    io,
    os::{
        fd::{FromRawFd as _, OwnedFd, RawFd},
        unix::{
            fs::{MetadataExt as _, chown},
            net::{UnixListener, UnixStream},
        },
    },
};

use anyhow::{Context as _, bail, ensure};
pub(crate) use keeper::run as keep;
use nix::unistd::Group;
use swarm_agent_engine_api::ServeError;

use self::keeper::{Place, Reply};
use crate::config::Options;

/// The group that the package makes for operators.
const DEFAULT_GROUP: &str = "swarm";

/// This agent's right to serve the API. Taking it changes nothing on the host.
#[derive(Debug)]
pub(crate) struct Claim {
    source: Source,
    group: Option<u32>,
}

#[derive(Debug)]
enum Source {
    Systemd(UnixListener),
    /// With the connection that tells the keeper that an agent runs.
    Keeper(UnixListener, UnixStream),
    /// There is no socket yet.
    Nowhere,
}

impl Claim {
    /// Fails if another agent runs with this run directory.
    pub(crate) fn take(options: &Options) -> anyhow::Result<Self> {
        let path = options.api_socket();
        let source = match activated(options)? {
            Some(listener) => Source::Systemd(listener),
            None => match keeper::request_socket(&Place::main(options))
                .context("asking for the API socket")?
            {
                Reply::Socket(listener, attached) => Source::Keeper(listener, attached),
                Reply::Gone if UnixStream::connect(&path).is_err() => Source::Nowhere,
                Reply::Gone | Reply::Busy => return Err(ServeError::InUse { path }.into()),
            },
        };
        let group = match (&options.api_group, &source) {
            (Some(name), _) => Some(group_id(name).with_context(|| {
                format!(
                    "group {name:?} does not exist: create it, or name another with --api-group"
                )
            })?),
            (None, Source::Systemd(_)) => None, // the unit names it
            (None, Source::Keeper(..) | Source::Nowhere) => group_id(DEFAULT_GROUP).or(Some(0)),
        };
        Ok(Self { source, group })
    }

    /// The listening sockets. Clients wait in their queues until they are served.
    pub(crate) async fn open(self, options: &Options) -> anyhow::Result<Sockets> {
        let path = options.api_socket();
        let listener = match self.source {
            Source::Systemd(listener) => listener,
            Source::Keeper(listener, attached) => {
                keeper::supervise(&Place::main(options), &listener, Some(attached))?;
                listener
            }
            Source::Nowhere => {
                let listener = swarm_agent_engine_api::bind(&path).await?.into_std()?;
                keeper::supervise(&Place::main(options), &listener, None)?;
                listener
            }
        };
        chown(&path, None, self.group)
            .with_context(|| format!("cannot set the group of {}", path.display()))?;
        if let Some(link) = options
            .docker_socket
            .as_ref()
            .filter(|link| !link.is_empty())
        {
            docker_link::provide(link.as_ref(), &path);
        }
        let read_only = read_only::open(options, path.metadata()?.gid());
        Ok(Sockets {
            main: for_tokio(listener)?,
            read_only: for_tokio(read_only.context("cannot open the read-only socket")?)?,
        })
    }
}

#[derive(Debug)]
pub(crate) struct Sockets {
    pub(crate) main: tokio::net::UnixListener,
    pub(crate) read_only: tokio::net::UnixListener,
}

fn for_tokio(listener: UnixListener) -> io::Result<tokio::net::UnixListener> {
    listener.set_nonblocking(true)?;
    tokio::net::UnixListener::from_std(listener)
}

pub(crate) fn group_id(name: &str) -> Option<u32> {
    let found = Group::from_name(name).ok().flatten();
    found
        .map(|group| group.gid.as_raw())
        .or_else(|| name.parse().ok())
}

/// Whether systemd has passed the socket to this process.
pub(crate) fn is_activated() -> bool {
    passed().is_ok_and(|descriptors| !descriptors.is_empty())
}

/// The descriptors of socket activation (sd_listen_fds(3)). Children do not inherit them.
fn passed() -> io::Result<Vec<RawFd>> {
    Ok(sd_notify::listen_fds()?.collect())
}

fn activated(options: &Options) -> anyhow::Result<Option<UnixListener>> {
    let descriptor = match passed().context("reading LISTEN_FDS")?[..] {
        [] => return Ok(None),
        [only] => only,
        _ => bail!("swarm-agent.socket must have exactly one ListenStream="),
    };
    #[expect(unsafe_code, reason = "an inherited descriptor has no owner yet")]
    // SAFETY: the service manager has opened it for this process, and it is taken only once. It
    // is never closed, so that its number keeps its meaning.
    let inherited = std::mem::ManuallyDrop::new(unsafe { OwnedFd::from_raw_fd(descriptor) });
    let listener = UnixListener::from(inherited.try_clone()?);
    let (bound, wanted) = (listener.local_addr().ok(), options.api_socket());
    ensure!(
        bound.is_some_and(|bound| bound.as_pathname() == Some(&wanted)),
        "swarm-agent.socket must have ListenStream={}, to match --run-dir",
        wanted.display()
    );
    Ok(Some(listener))
}
