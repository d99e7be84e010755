//! The same containers and published ports twice: in a swarm of two hosts, and behind one host
//! with netfilter's NAT.

use std::{
    net::{Ipv4Addr, SocketAddrV4, UdpSocket},
    ops::Range,
};

use anyhow::{Result, ensure};
use swarm_testkit::{
    lab::Lab,
    netns::{ip, run},
};

use super::wire::{OUTSIDE_SUBNET, View, Wire, outside_address};
use crate::Swarm;

/// The index of the namespace outside. Those of the tasks follow.
const OUTSIDE: usize = 0;
/// The tasks on the first host.
pub(super) const LOCAL_TASKS: [usize; 3] = [1, 3, 5];
/// The port of every server.
const TARGET: u16 = 80;

#[derive(Debug)]
pub(super) struct Service {
    name: &'static str,
    published: u16,
    tasks: Range<usize>,
    flags: &'static str,
}

pub(super) const LOCAL: usize = 0;
pub(super) const REMOTE: usize = 1;
pub(super) static SERVICES: [Service; 4] = [
    Service {
        name: "local",
        published: 8081,
        tasks: 1..2,
        flags: "--constraint=node.hostname==host1",
    },
    Service {
        name: "remote",
        published: 8082,
        tasks: 2..3,
        flags: "--constraint=node.hostname==host2",
    },
    Service {
        name: "spread",
        published: 8083,
        tasks: 3..5,
        flags: "--replicas-max-per-node=1",
    },
    Service {
        name: "dsr",
        published: 8084,
        tasks: 5..7,
        flags: "--replicas-max-per-node=1 --label=swarm.traffic.return=direct",
    },
];

/// The two parties of a conversation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Route {
    Outbound { task: usize, server: u16 },
    Published { client: u16, service: usize },
}

/// A host that translates, with its containers and the outside.
#[derive(Debug)]
pub struct Site {
    pub(super) wire: Wire,
    host: Ipv4Addr,
    /// The tasks' image listens only for TCP.
    _udp_servers: Vec<UdpSocket>,
}

impl Site {
    /// Creates the services in a swarm of two hosts. Clients connect to the first.
    pub fn ours(swarm: &Swarm) -> Result<Self> {
        let gateway = swarm.lab.client_ip().to_string();
        for host in swarm.lab.hosts() {
            host.exec("ip", &["route", "add", OUTSIDE_SUBNET, "via", &gateway])?;
        }
        let (mut namespaces, mut udp_servers) = (vec![swarm.lab.client()], Vec::new());
        for service in &SERVICES {
            let publish = format!("--publish={}:{TARGET}", service.published);
            let flags = format!("--detach {publish} {publish}/udp {}", service.flags);
            let flags: Vec<_> = flags.split(' ').collect();
            for task in swarm.create(service.name, service.tasks.len(), &flags)? {
                let netns = task.netns();
                if !namespaces.contains(&netns) {
                    let is_local = LOCAL_TASKS.contains(&namespaces.len());
                    ensure!(is_local == (task.host == 1), "misplaced: {task:?}");
                    udp_servers.push(netns.run(|| Ok(UdpSocket::bind(("0.0.0.0", TARGET))?))?);
                    namespaces.push(netns);
                }
            }
        }
        for service in &SERVICES {
            swarm.until_serving(service.name, service.tasks.len())?;
        }
        Ok(Self {
            wire: Wire::between(&namespaces)?,
            host: swarm.manager().ip(),
            _udp_servers: udp_servers,
        })
    }

    /// Makes a host with `masquerade` and `dnat`. Its table has the size of this machine's.
    pub fn netfilter(lab: &Lab) -> Result<Self> {
        let (host, netns) = lab.namespace("netfilter")?;
        let mut namespaces = Vec::new();
        for end in 0..SERVICES[SERVICES.len() - 1].tasks.end {
            let (name, netns) = lab.namespace(&format!("netfilter-{end}"))?;
            let pair = format!("type veth peer name eth0 netns {name}");
            ip(&host, &format!("link add port{end} up {pair}"))?;
            ip(&host, &format!("addr add 10.78.{end}.1/24 dev port{end}"))?;
            ip(&name, &format!("addr add 10.78.{end}.2/24 dev eth0"))?;
            ip(&name, "link set eth0 up")?;
            ip(&name, &format!("route add default via 10.78.{end}.1"))?;
            namespaces.push(netns);
        }
        ip(&host, &format!("route add {OUTSIDE_SUBNET} via 10.78.0.2"))?;
        run(netns.command("sysctl").arg("net.ipv4.ip_forward=1"))?;
        run(netns.command("nft").arg(
            "add table ip nat; \
             add chain ip nat in { type nat hook prerouting priority -100; }; \
             add chain ip nat out { type nat hook postrouting priority 100; }; \
             add rule ip nat out oifname port0 masquerade",
        ))?;
        for service in &SERVICES {
            run(netns.command("nft").arg(format!(
                "add rule ip nat in iifname port0 meta l4proto {{ tcp, udp }} th dport {} \
                 dnat to 10.78.{}.2:{TARGET}",
                service.published, service.tasks.start
            )))?;
        }
        Ok(Self {
            wire: Wire::between(&namespaces)?,
            host: Ipv4Addr::new(10, 78, 0, 1),
            _udp_servers: Vec::new(),
        })
    }

    /// The view of a client with this source port.
    pub(super) fn client(&self, route: Route, port: u16) -> View {
        match route {
            Route::Outbound { task, server } => View {
                end: task,
                local: SocketAddrV4::new(self.wire.address(task), port),
                remote: SocketAddrV4::new(outside_address(server), TARGET),
            },
            Route::Published { client, service } => View {
                end: OUTSIDE,
                local: SocketAddrV4::new(outside_address(client), port),
                remote: SocketAddrV4::new(self.host, SERVICES[service].published),
            },
        }
    }

    /// Whether a client's first packet may arrive so. The host chooses the source port, and one of
    /// the service's tasks.
    pub(super) fn is_server(&self, route: Route, view: View) -> bool {
        let (ends, local, remote) = match route {
            Route::Outbound { server, .. } => (&(OUTSIDE..1), outside_address(server), self.host),
            Route::Published { client, service } => (
                &SERVICES[service].tasks,
                self.wire.address(view.end),
                outside_address(client),
            ),
        };
        ends.contains(&view.end)
            && view.local == SocketAddrV4::new(local, TARGET)
            && *view.remote.ip() == remote
    }
}
