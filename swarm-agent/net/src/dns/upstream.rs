//! Forwards requests as raw bytes: to the host's own DNS servers from the host's namespace, and to
//! those that a task was given from the task's. A query can carry data, so the host's servers get
//! none from a task that has no route out, or whose policy forbids the outside. A task that the host's
//! rules send another way, as through a VPN, queries them from its own namespace.
//!
//! Follows Docker's rules: at most three servers are queried, with four seconds for each. The next
//! one is tried if a server does not reply, fails or refuses. Unlike in Docker, dead servers come
//! last (`health`).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use nix::net::if_::if_nametoindex;
use serde::{Deserialize, Serialize};
use tokio::sync::{OnceCell, Semaphore};

use super::client::Client;
use super::health::Health;
use super::reply::Transport;
use super::{DNS_PORT, RESOLVER_ADDRESS};
use crate::dns::etc_files::ResolvConf;
use crate::error::NetError;
use crate::netlink::Netlink;
use crate::netns::Netns;

const MAX_SERVERS: usize = 3;
/// The size of each pool of concurrent requests. Further ones fail, so that a flood cannot use up
/// the host's ports, of which Linux has 28,000.
const MAX_PENDING: usize = 8192;
/// A task's quota in the pool [`PENDING`].
const QUOTA: usize = 128;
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
    task: Option<Arc<Netns>>,
    health: Arc<Health>,
    quota: Semaphore,
    /// For the task's routes and the host's rules, from the first query to a server of the host on.
    netlink: OnceCell<(Netlink, Netlink)>,
}

/// The requests of all tasks that wait for a server.
static PENDING: Semaphore = Semaphore::const_new(MAX_PENDING);
/// The requests beyond their tasks' quotas. A few busy tasks can use up only this pool.
static OVERFLOW: Semaphore = Semaphore::const_new(MAX_PENDING);
/// The health of the host's servers. That of `--dns` servers depends on a task's routes and policy.
static HOST_HEALTH: LazyLock<Arc<Health>> = LazyLock::new(Arc::default);

/// The host's name servers that have failed a task's query, and reply to no probe.
pub fn dead_name_servers() -> Vec<IpAddr> {
    HOST_HEALTH.dead().iter().map(SocketAddr::ip).collect()
}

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
            health: match servers {
                Servers::OfHost(_) => Arc::clone(&HOST_HEALTH),
                Servers::OfTask(_) => Arc::default(),
            },
            servers,
            task: Some(Arc::new(task)),
            quota: Semaphore::new(QUOTA),
            netlink: OnceCell::new(),
        }
    }

    /// Whether the queries leave from the host's namespace, past the task's routes and policy.
    pub(super) const fn are_of_host(&self) -> bool {
        matches!(self.servers, Servers::OfHost(_))
    }

    /// The host's search domains, if its servers are queried.
    pub(super) fn search(&self) -> Vec<String> {
        match &self.servers {
            Servers::OfHost(file) => ResolvConf::read(file).search,
            Servers::OfTask(_) => Vec::new(),
        }
    }

    /// The namespace from which a server is queried, by the routes and rules of this moment. A VPN
    /// client changes them. `None` if they permit no query.
    async fn client_for(&self, server: IpAddr) -> Option<Client> {
        let of_task = Client(self.task.clone());
        let Some(task) = self.task.as_ref().filter(|_| self.are_of_host()) else {
            return Some(of_task);
        };
        let open = async || Ok::<_, NetError>((Netlink::open_in(task).await?, Netlink::open()?));
        let (own, host) = match self.netlink.get_or_try_init(open).await {
            Ok(sockets) => sockets,
            Err(error) => {
                tracing::debug!(%error, "cannot read a task's routes; its query is not forwarded");
                return None;
            }
        };

        let rules = host.rules().await;
        let mut is_routed = false;
        for address in needed_routes(server) {
            let Some(source) = own.source_for(address).await else {
                continue;
            };
            if rules.iter().any(|rule| rule.diverts(source, address)) {
                return needed_routes(server)
                    .any(|needed| needed == server)
                    .then_some(of_task);
            }
            is_routed = true;
        }
        is_routed.then_some(Client(None))
    }

    /// Queries the servers in turn. `None` if none of them replies.
    pub(super) async fn query(&self, request: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let quota = self.quota.try_acquire();
        let pool = if quota.is_ok() { &PENDING } else { &OVERFLOW };
        let _permit = pool.try_acquire().ok()?;
        let mut refusal = None;
        for (server, limit) in self.health.attempts(self.servers.addresses()) {
            let Some(client) = self.client_for(server.ip()).await else {
                continue;
            };
            match client.query(server, request, transport, limit).await {
                Ok(reply) => {
                    self.health.clear(server);
                    if !is_refusal(&reply) {
                        return Some(reply);
                    }
                    refusal = Some(reply);
                }
                Err(error) => {
                    tracing::debug!(%server, %error, "an upstream DNS server failed");
                    // One task's route says nothing about a server that all tasks share.
                    if client.0.is_some() && self.are_of_host() {
                        continue;
                    }
                    let servers = self.servers.clone();
                    let is_configured = move || servers.addresses().contains(&server);
                    self.health.suspect(server, client, is_configured);
                }
            }
        }
        refusal
    }
}

fn is_refusal(reply: &[u8]) -> bool {
    reply
        .get(3)
        .is_some_and(|flags| matches!(flags & 0x0f, SERVFAIL | REFUSED))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{
        net::UdpSocket,
        sync::watch,
        time::{interval, timeout},
    };

    use super::*;

    const SHORT: Duration = Duration::from_millis(400);
    const DEADLINE: Duration = Duration::from_secs(20);
    /// Requests for names in two zones.
    const INTERNAL: &[u8] = &[1; 12];
    const BROKEN: &[u8] = &[4; 12];

    /// Selects the requests that a server replies to.
    type Filter = fn(&[u8]) -> bool;

    fn upstreams(servers: Vec<SocketAddr>, limit: Duration) -> Upstreams {
        Upstreams {
            servers: Servers::OfTask(servers),
            task: None,
            health: Arc::new(Health::with_timeout(limit)),
            quota: Semaphore::new(QUOTA),
            netlink: OnceCell::new(),
        }
    }

    /// A server that returns requests with its number appended.
    async fn server(number: u8, filter: Filter) -> (SocketAddr, watch::Sender<Filter>) {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let (address, (sender, filter)) = (socket.local_addr().unwrap(), watch::channel(filter));
        tokio::spawn(async move {
            let mut request = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut request).await {
                if filter.borrow()(&request[..length]) {
                    request[length] = number;
                    socket.send_to(&request[..=length], client).await.unwrap();
                }
            }
        });
        (address, sender)
    }

    /// The number of the server whose reply is returned.
    async fn replier(upstreams: &Upstreams, request: &[u8]) -> u8 {
        upstreams.query(request, Transport::Udp).await.unwrap()[request.len()]
    }

    async fn until(condition: impl AsyncFn() -> bool) {
        let mut polls = interval(Duration::from_millis(10));
        let wait = async {
            while !condition().await {
                polls.tick().await;
            }
        };
        timeout(DEADLINE, wait).await.unwrap();
    }

    #[tokio::test]
    async fn a_dead_server_comes_last_until_it_replies_to_a_probe_or_for_its_own_zone() {
        let ((first, filter), (second, _)) =
            (server(1, |_| false).await, server(2, |_| true).await);
        let both = upstreams(vec![first, second], SHORT);
        let is_last =
            async || both.health.attempts(vec![first, second]) == [(second, SHORT), (first, SHORT)];
        assert_eq!(replier(&both, INTERNAL).await, 2);
        until(is_last).await;
        assert_eq!(both.health.dead(), [first]);
        filter.send_replace(|request| hickory_proto::op::Message::from_vec(request).is_ok());
        until(async || both.health.dead().is_empty()).await;

        filter.send_replace(|request| request == INTERNAL);
        assert_eq!(replier(&both, BROKEN).await, 2);
        until(is_last).await;
        until(async || replier(&both, INTERNAL).await == 1).await;
        assert_eq!(both.health.dead(), []);
    }

    #[tokio::test]
    async fn a_server_with_one_silent_zone_keeps_its_turn() {
        let ((first, _), (second, _)) = (
            server(1, |it| it != BROKEN).await,
            server(2, |_| true).await,
        );
        let both = upstreams(vec![first, second], SHORT);
        for _ in 0..3 {
            assert_eq!(replier(&both, BROKEN).await, 2);
            assert_eq!(both.health.dead(), []);
        }
        assert_eq!(replier(&both, INTERNAL).await, 1);
    }

    #[tokio::test]
    async fn a_closed_port_costs_no_timeout() {
        // A connected socket keeps its port, and the kernel refuses all other senders.
        let (closed, (second, _)) = (
            UdpSocket::bind("127.0.0.1:0").await.unwrap(),
            server(2, |_| true).await,
        );
        closed.connect(second).await.unwrap();
        let both = upstreams(vec![closed.local_addr().unwrap(), second], 2 * DEADLINE);
        assert_eq!(timeout(DEADLINE, replier(&both, INTERNAL)).await, Ok(2));
    }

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

    /// Some tasks of a node look up names whose servers never reply.
    #[tokio::test]
    async fn a_thousand_queries_without_a_reply_block_no_other_query() {
        const SILENT: &[u8] = &[0; 12];
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let upstreams = Arc::new(upstreams(vec![server.local_addr().unwrap()], DEADLINE));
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
