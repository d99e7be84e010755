//! Forwards requests as raw bytes: to the host's own DNS servers from the host's namespace, and to
//! those that a task was given from the task's. A query can carry data, so the host's servers get
//! none from a task that has no route out, or whose policy forbids the outside.
//!
//! Follows Docker's rules: at most three servers are queried, with four seconds for each. The next
//! one is tried if a server does not reply, fails or refuses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::path::PathBuf;
use std::time::Duration;

use nix::net::if_::if_nametoindex;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::timeout;

use super::reply::Transport;
use super::{DNS_PORT, RESOLVER_ADDRESS};
use crate::dns::etc_files::ResolvConf;
use crate::netlink::Netlink;
use crate::netns::Netns;

const MAX_SERVERS: usize = 3;
const SERVER_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximal number of concurrent requests of all tasks. Further ones are refused, so that a flood
/// cannot use up the host's ports, of which Linux has 28,000. Each task has a limit of its own
/// (`server`), which keeps a few of them from using up this one.
const MAX_PENDING: usize = 8192;
/// The response codes after which Docker tries the next server.
const SERVFAIL: u8 = 2;
const REFUSED: u8 = 5;
/// Addresses for documentation (RFC 5737, RFC 3849), to which only a default route leads.
const OUTSIDE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 53)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0x53, 0x53, 0, 0, 0, 0x53)),
];

/// Where requests for unknown names go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Servers {
    /// Those that the host's resolv.conf names at the time of a request. They are queried from the
    /// host's namespace.
    OfHost(PathBuf),
    /// Those of `--dns`, or none. They are queried from the task's namespace.
    OfTask(Vec<SocketAddr>),
}

/// Forwards the requests of one task.
#[derive(Debug)]
pub(super) struct Upstreams {
    servers: Servers,
    /// The task's namespace; `None`: that of this process.
    task: Option<Netns>,
    /// For the task's routes, from the first query to a server of the host on.
    netlink: OnceCell<Netlink>,
}

/// The requests of all tasks that wait for a server.
static PENDING: Semaphore = Semaphore::const_new(MAX_PENDING);

impl Servers {
    /// The first three, in order. The file is read each time, which costs less than the socket.
    fn addresses(&self) -> Vec<SocketAddr> {
        let mut all = match self {
            Self::OfHost(file) => upstream_addresses(&ResolvConf::read(file).nameservers),
            Self::OfTask(servers) => servers.clone(),
        };
        all.truncate(MAX_SERVERS);
        all
    }

    /// The servers that a service names; `None` if it names no other than the resolver itself.
    pub fn of_task(nameservers: &[String]) -> Option<Self> {
        let servers = upstream_addresses(nameservers);
        (!servers.is_empty()).then_some(Self::OfTask(servers))
    }
}

/// Port 53 of each name server. The resolver's own address would cause a loop.
fn upstream_addresses(nameservers: &[String]) -> Vec<SocketAddr> {
    let address = |text: &String| match text.split_once('%') {
        None => Some(SocketAddr::new(text.parse().ok()?, DNS_PORT)),
        Some((address, zone)) => {
            let zone = zone.parse().ok().or_else(|| if_nametoindex(zone).ok())?;
            Some(SocketAddrV6::new(address.parse().ok()?, DNS_PORT, 0, zone).into())
        }
    };
    let all = nameservers.iter().filter_map(address);
    all.filter(|server| server.ip() != RESOLVER_ADDRESS)
        .collect()
}

/// The task needs a route to one of these addresses before the host queries a server for it. A
/// default route stands in where the task could not query the server itself: on the host's
/// loopback interface or link, or in an IP family that the task may lack.
fn needed_routes(server: IpAddr) -> impl Iterator<Item = IpAddr> {
    let is_of_host = server.is_loopback()
        || server.is_unspecified()
        || matches!(server, IpAddr::V6(it) if it.is_unicast_link_local());
    OUTSIDE.into_iter().map(move |outside| {
        let is_direct = !is_of_host && outside.is_ipv4() == server.is_ipv4();
        if is_direct { server } else { outside }
    })
}

impl Upstreams {
    /// For the task in this namespace.
    pub(super) fn new(servers: Servers, task: Netns) -> Self {
        Self {
            servers,
            task: Some(task),
            netlink: OnceCell::new(),
        }
    }

    /// Whether the queries leave from the host's namespace, past the task's routes and policy.
    pub(super) const fn are_of_host(&self) -> bool {
        matches!(self.servers, Servers::OfHost(_))
    }

    /// Whether the task's routes of this moment permit a query. A VPN client changes them.
    async fn is_routed(&self, server: IpAddr) -> bool {
        let Some(task) = self.task.as_ref().filter(|_| self.are_of_host()) else {
            return true;
        };
        let opened = self.netlink.get_or_try_init(|| Netlink::open_in(task));
        let netlink = match opened.await {
            Ok(netlink) => netlink,
            Err(error) => {
                tracing::debug!(%error, "cannot read a task's routes; its query is not forwarded");
                return false;
            }
        };
        for address in needed_routes(server) {
            if netlink.has_route_to(address).await {
                return true;
            }
        }
        false
    }

    /// Queries the servers in turn. `None` if none of them replies.
    pub(super) async fn query(&self, request: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let _permit = PENDING.try_acquire().ok()?;
        let mut refusal = None;
        for server in &self.servers.addresses() {
            if !self.is_routed(server.ip()).await {
                continue;
            }
            let exchange = async {
                match transport {
                    Transport::Udp => self.query_udp(*server, request).await,
                    Transport::Tcp => self.query_tcp(*server, request).await,
                }
            };
            match timeout(SERVER_TIMEOUT, exchange).await {
                Ok(Ok(reply)) if !is_refusal(&reply) => return Some(reply),
                Ok(Ok(reply)) => refusal = Some(reply),
                Ok(Err(error)) => tracing::debug!(%server, %error, "an upstream DNS server failed"),
                Err(_) => tracing::debug!(%server, "an upstream DNS server timed out"),
            }
        }
        refusal
    }

    /// Opens a socket where the servers are queried from.
    async fn open<T: Send + 'static>(
        &self,
        open: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let Some(from) = self.task.as_ref().filter(|_| !self.are_of_host()) else {
            return open();
        };
        let runtime = tokio::runtime::Handle::current();
        let opened = from.run_in_async(move || {
            let _entered = runtime.enter();
            open()
        });
        opened.await.map_err(io::Error::other)?
    }

    /// Sends a request over UDP. The connected socket has a new port and accepts datagrams only
    /// from this server, and the identifier must match, too. An attacker who cannot see the request
    /// would have to guess both.
    async fn query_udp(&self, server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
        let any: IpAddr = match server {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let bind = move || {
            let socket = std::net::UdpSocket::bind((any, 0))?;
            socket.set_nonblocking(true)?;
            UdpSocket::from_std(socket)
        };
        let socket = self.open(bind).await?;
        socket.connect(server).await?;
        socket.send(request).await?;
        loop {
            // Thousands of requests may wait here, none of them with a buffer.
            socket.readable().await?;
            let mut reply = Vec::with_capacity(usize::from(u16::MAX));
            match socket.try_recv_buf(&mut reply) {
                Ok(_) if reply.len() >= 12 && reply.get(..2) == request.get(..2) => {
                    reply.shrink_to_fit();
                    return Ok(reply);
                }
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn query_tcp(&self, server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
        let new = move || match server {
            SocketAddr::V4(_) => TcpSocket::new_v4(),
            SocketAddr::V6(_) => TcpSocket::new_v6(),
        };
        let mut stream = self.open(new).await?.connect(server).await?;
        write_frame(&mut stream, request).await?;
        read_frame(&mut stream).await
    }
}

fn is_refusal(reply: &[u8]) -> bool {
    reply
        .get(3)
        .is_some_and(|flags| matches!(flags & 0x0f, SERVFAIL | REFUSED))
}

/// Reads one message with its two-byte length (RFC 1035 section 4.2.2).
pub(super) async fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut message = vec![0; usize::from(length)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes one message with its two-byte length in one segment.
pub(super) async fn write_frame(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    let mut frame = Vec::with_capacity(message.len() + 2);
    frame.extend(length.to_be_bytes());
    frame.extend(message);
    stream.write_all(&frame).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_server_is_tried_only_after_a_failure_or_refusal() {
        for (flags, refusal) in [(0x80, false), (0x82, true), (0x83, false), (0x85, true)] {
            assert_eq!(is_refusal(&[0, 0, 0x81, flags]), refusal, "{flags:#x}");
        }
    }

    #[test]
    fn at_most_three_servers_are_used_and_never_the_resolver_itself() {
        let list = [
            "127.0.0.11",
            "10.0.0.1",
            "fe80::1%lo",
            "x",
            "::1",
            "10.0.0.4",
        ];
        let servers = Servers::of_task(&list.map(String::from)).unwrap();
        let shown: Vec<_> = servers
            .addresses()
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(shown, ["10.0.0.1:53", "[fe80::1%1]:53", "[::1]:53"]);
        assert_eq!(Servers::of_task(&["127.0.0.11".to_owned()]), None);
    }

    #[test]
    fn a_default_route_stands_in_where_a_task_cannot_query_the_server_itself() {
        let needed = |server: &str| needed_routes(server.parse().unwrap()).collect::<Vec<_>>();
        let [v4, v6]: [IpAddr; 2] = ["10.0.0.1", "fd00::1"].map(|it| it.parse().unwrap());
        assert_eq!(needed("10.0.0.1"), [v4, OUTSIDE[1]]);
        assert_eq!(needed("fd00::1"), [OUTSIDE[0], v6]);
        for server in ["127.0.0.53", "::1", "fe80::1", "0.0.0.0"] {
            assert_eq!(needed(server), OUTSIDE);
        }
    }

    #[test]
    fn the_hosts_servers_follow_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("resolv.conf");
        let servers = Servers::OfHost(file.clone());
        assert_eq!(servers.addresses(), []);
        for address in ["192.0.2.1", "192.0.2.2"] {
            std::fs::write(&file, format!("nameserver {address}\n")).unwrap();
            assert_eq!(
                servers.addresses(),
                [format!("{address}:53").parse().unwrap()]
            );
        }
    }

    /// Some tasks of a node look up names whose servers never reply. Each task may have 128 such
    /// queries.
    #[tokio::test]
    async fn a_thousand_queries_without_a_reply_block_no_other_query() {
        const SILENT: &[u8] = &[0; 12];
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let upstreams = std::sync::Arc::new(Upstreams {
            servers: Servers::OfTask(vec![server.local_addr().unwrap()]),
            task: None,
            netlink: OnceCell::new(),
        });
        let silent = (0..1500).map(|_| {
            let upstreams = upstreams.clone();
            tokio::spawn(async move { upstreams.query(SILENT, Transport::Udp).await })
        });
        let silent: Vec<_> = silent.collect();
        let serve = async {
            let mut request = [0; 512];
            loop {
                let (length, client) = server.recv_from(&mut request).await.unwrap();
                if &request[..length] != SILENT {
                    server.send_to(&request[..length], client).await.unwrap();
                }
            }
        };
        let request = [1; 12];
        tokio::select! {
            () = serve => {}
            reply = upstreams.query(&request, Transport::Udp) => assert_eq!(reply.unwrap(), request),
        }
        silent.iter().for_each(tokio::task::JoinHandle::abort);
    }
}
