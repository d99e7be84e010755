//! Opens connections. The caller sets the timeout.

use std::{io, path::Path, sync::Arc};

use nix::sys::socket::{setsockopt, sockopt};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use crate::Socket;

/// A silent stream, such as `events`, is probed after this time, so that a NAT keeps it.
const KEEPALIVE_SECONDS: u32 = 30;

/// Connects to a unix socket.
pub async fn unix(path: &Path) -> io::Result<Socket> {
    Ok(Box::new(UnixStream::connect(path).await?))
}

/// Connects to a name or an IP address, and completes the TLS handshake if `tls` is given.
pub async fn tcp(host: &str, port: u16, tls: Option<&Arc<ClientConfig>>) -> io::Result<Socket> {
    let socket = TcpStream::connect((host, port)).await?;
    socket.set_nodelay(true)?;
    setsockopt(&socket, sockopt::KeepAlive, &true)?;
    setsockopt(&socket, sockopt::TcpKeepIdle, &KEEPALIVE_SECONDS)?;
    let Some(config) = tls else {
        return Ok(Box::new(socket));
    };
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::clone(config));
    Ok(Box::new(Box::pin(connector.connect(name, socket)).await?))
}
