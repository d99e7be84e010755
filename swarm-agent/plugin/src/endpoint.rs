//! Where a plugin listens, and how it is connected to.

use std::{
    fmt,
    fs::{File, OpenOptions},
    io::{self, ErrorKind},
    os::{
        fd::AsRawFd as _,
        unix::{fs::OpenOptionsExt as _, net::UnixDatagram},
    },
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustls::ClientConfig;
use swarm_http::{Socket, connect};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long a plugin that restarts may refuse connections before a call fails.
const RESTART_TIME: Duration = Duration::from_secs(3);
/// The pause between two attempts to reach a plugin.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The longest path in a `sockaddr_un`, see unix(7).
const MAX_SOCKET_PATH: usize = 107;

#[derive(Clone, Debug)]
pub(crate) enum Endpoint {
    Unix(PathBuf),
    Tcp {
        /// An IPv6 address is in brackets.
        host: String,
        port: u16,
        tls: Option<Arc<ClientConfig>>,
    },
}

impl Endpoint {
    /// The header `Host`, as dockerd sends it.
    pub(crate) fn authority(&self) -> String {
        match self {
            Self::Unix(_) => String::from("plugin.moby.localhost"),
            Self::Tcp { .. } => self.to_string(),
        }
    }

    pub(crate) async fn connect(&self, deadline: Instant) -> io::Result<Socket> {
        let last_attempt = deadline.min(Instant::now() + RESTART_TIME);
        loop {
            let error = match timeout_at(deadline, self.connect_once()).await? {
                Ok(socket) => return Ok(socket),
                Err(error) => error,
            };
            // A unix socket with a full backlog gives EAGAIN.
            let may_pass = matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::ConnectionRefused | ErrorKind::WouldBlock
            );
            if !may_pass || Instant::now() + RETRY_PAUSE >= last_attempt {
                return Err(error);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Whether nothing listens there any more. It sends no request.
    pub(crate) async fn is_gone(&self) -> bool {
        match self {
            Self::Unix(path) => {
                // A stream socket that is open gives EPROTOTYPE, and its process notices nothing.
                let probe = shortened(path)
                    .and_then(|(_open, short)| UnixDatagram::unbound()?.connect(short));
                probe.is_err_and(|it| {
                    matches!(
                        it.kind(),
                        ErrorKind::NotFound | ErrorKind::ConnectionRefused
                    )
                })
            }
            Self::Tcp { .. } => {
                !matches!(timeout(RESTART_TIME, self.connect_once()).await, Ok(Ok(_)))
            }
        }
    }

    async fn connect_once(&self) -> io::Result<Socket> {
        match self {
            Self::Unix(path) if path.as_os_str().len() > MAX_SOCKET_PATH => {
                let (_open, short) = shortened(path)?;
                connect::unix(&short).await
            }
            Self::Unix(path) => connect::unix(path).await,
            Self::Tcp { host, port, tls } => {
                connect::tcp(host.trim_matches(['[', ']']), *port, tls.as_ref()).await
            }
        }
    }
}

/// A managed plugin's directory has its ID, which leaves little room for the rest of the path. The
/// short one is valid while the file is open.
fn shortened(path: &Path) -> io::Result<(File, PathBuf)> {
    let socket = OpenOptions::new()
        .read(true)
        .custom_flags(nix::libc::O_PATH)
        .open(path)?;
    let short = PathBuf::from(format!("/proc/self/fd/{}", socket.as_raw_fd()));
    Ok((socket, short))
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "{}", path.display()),
            Self::Tcp { host, port, .. } => write!(f, "{host}:{port}"),
        }
    }
}
