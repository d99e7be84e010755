//! The lab's own outside: a name server, and servers at every address that it hands out.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    sync::{Arc, Mutex},
    thread,
};

use anyhow::Result;
use swarm_testkit::{
    lab::{Lab, ipv6_of},
    netns::run,
};

use crate::dns::resolv_conf::name_server;

/// A link-local address that the lab's client has.
pub(super) const LINK_LOCAL: Ipv4Addr = Ipv4Addr::new(169, 254, 77, 7);
const SUBNETS: [&str; 3] = ["198.18.0.0/15", "169.254.77.7/32", "2001:db8:88::/64"];

/// The names for which the first host's name server was asked.
pub(super) struct Outside(Arc<Mutex<BTreeSet<String>>>);

impl Outside {
    /// Ports 443 and 80 close each connection. A name such as `at-192-0-2-7.example.org` has that
    /// address, `v6.example.org` has one of IPv6, and every other gets a new one for each query.
    pub(super) fn start(lab: &Lab) -> Result<Self> {
        lab.add_ipv6()?;
        let client = lab.client();
        for subnet in SUBNETS {
            let via = match lab.client_ip() {
                address if subnet.contains(':') => ipv6_of(address).to_string(),
                address => address.to_string(),
            };
            run((client.command("ip")).args(["route", "add", "local", subnet, "dev", "lo"]))?;
            lab.host(1)
                .exec("ip", &["route", "add", subnet, "via", &via])?;
        }
        for port in [443, 80] {
            let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
            let listener = client.run(|| Ok(TcpListener::bind(any)?))?;
            thread::spawn(move || listener.incoming().for_each(drop));
        }
        let (server, asked) = (
            name_server(lab.host(1), 4),
            Arc::<Mutex<BTreeSet<_>>>::default(),
        );
        server.set_read_timeout(None)?;
        let record = Arc::clone(&asked);
        thread::spawn(move || {
            let (mut query, mut next) = ([0; 512], Ipv4Addr::new(198, 18, 0, 0).to_bits());
            while let Ok((_, client)) = server.recv_from(&mut query) {
                next += 1;
                let (name, reply) = reply(&query, next.into());
                record.lock().unwrap().insert(name);
                server.send_to(&reply, client).unwrap();
            }
        });
        Ok(Self(asked))
    }

    pub(super) fn take_asked(&self) -> Vec<String> {
        Vec::from_iter(std::mem::take(&mut *self.0.lock().unwrap()))
    }
}

/// The name in a query, and a reply that leads to its address through an alias. All TTLs are 0.
fn reply(query: &[u8], fresh: Ipv4Addr) -> (String, Vec<u8>) {
    let (mut labels, mut at) = (Vec::new(), 12);
    while query[at] != 0 {
        let end = at + 1 + usize::from(query[at]);
        labels.push(String::from_utf8_lossy(&query[at + 1..end]).to_lowercase());
        at = end;
    }
    let fixed = labels[0].strip_prefix("at-").map(|it| it.replace('-', "."));
    let address: IpAddr = match fixed {
        Some(address) => address.parse().unwrap(),
        None if labels[0] == "v6" => "2001:db8:88::7".parse().unwrap(),
        None => fresh.into(),
    };
    let (kind, data) = match address {
        IpAddr::V4(it) => (1, it.octets().to_vec()),
        IpAddr::V6(it) => (28, it.octets().to_vec()),
    };
    let mut reply = query[..at + 5].to_vec();
    reply[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0]);
    if query[at + 2] == kind {
        const ALIAS: &[u8] = b"\x03cdn\x04test\0";
        reply[7] = 2;
        for (owner, kind, data) in [(&b"\xc0\x0c"[..], 5, ALIAS), (ALIAS, kind, &data)] {
            let length = u8::try_from(data.len()).unwrap();
            reply.extend([owner, &[0, kind, 0, 1, 0, 0, 0, 0, 0, length], data].concat());
        }
    }
    (labels.join("."), reply)
}
