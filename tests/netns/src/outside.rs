//! The lab's own outside: a name server, and servers at every address that it hands out.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket},
    sync::{Arc, Mutex, PoisonError},
    thread,
};

use anyhow::Result;
use swarm_testkit::{
    lab::{Host, Lab, ipv6_of},
    netns::run,
};

use crate::CONVERGE_TIMEOUT;

/// A link-local address that the lab's client has.
pub const LINK_LOCAL: Ipv4Addr = Ipv4Addr::new(169, 254, 77, 7);
const SUBNETS: [&str; 3] = ["198.18.0.0/15", "169.254.77.7/32", "2001:db8:88::/64"];

/// A name server on the host's loopback interface, where tasks cannot reach it themselves.
pub fn name_server(host: &Host, last: u8) -> Result<UdpSocket> {
    let address = Ipv4Addr::new(127, 0, 0, last);
    let server = host.netns().run(|| Ok(UdpSocket::bind((address, 53))?))?;
    server.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
    let file = format!("nameserver {address}\nsearch zone{last}.test\noptions timeout:{last}\n");
    fs::write(host.resolv_conf(), file)?;
    Ok(server)
}

/// The names for which the hosts' name servers were asked.
#[derive(Debug, Default)]
pub struct Outside(Arc<Mutex<BTreeSet<String>>>);

impl Outside {
    /// Ports 443 and 80 close each connection. A name such as `at-192-0-2-7.example.org` has that
    /// address, and `v6.example.org` has one of IPv6. A single label does not exist, with the search
    /// domain or without. Every other name gets a new address for each query. A query with a cookie
    /// (RFC 7873) gets one of the server.
    pub fn start(lab: &Lab) -> Result<Self> {
        lab.add_ipv6()?;
        let client = lab.client();
        for subnet in SUBNETS {
            let via = match lab.client_ip() {
                address if subnet.contains(':') => ipv6_of(address).to_string(),
                address => address.to_string(),
            };
            run((client.command("ip")).args(["route", "add", "local", subnet, "dev", "lo"]))?;
            for host in lab.hosts() {
                host.exec("ip", &["route", "add", subnet, "via", &via])?;
            }
        }
        for port in [443, 80] {
            let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
            let listener = client.run(|| Ok(TcpListener::bind(any)?))?;
            thread::spawn(move || listener.incoming().for_each(drop));
        }
        let outside = Self::default();
        for host in lab.hosts() {
            let (server, asked) = (name_server(host, 4)?, Arc::clone(&outside.0));
            server.set_read_timeout(None)?;
            thread::spawn(move || serve(&server, &asked));
        }
        Ok(outside)
    }

    pub fn take_asked(&self) -> Vec<String> {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Vec::from_iter(std::mem::take(&mut *asked))
    }
}

fn serve(server: &UdpSocket, asked: &Mutex<BTreeSet<String>>) -> Result<()> {
    let (mut query, mut next) = ([0; 512], Ipv4Addr::new(198, 18, 0, 0).to_bits());
    loop {
        let (length, client) = server.recv_from(&mut query)?;
        next += 1;
        let (name, reply) = reply(&query[..length], next.into())?;
        (asked.lock().unwrap_or_else(PoisonError::into_inner)).insert(name);
        server.send_to(&reply, client)?;
    }
}

/// The name in a query, and a reply that leads to its address through an alias. All TTLs are 0,
/// except that of the alias of a name that begins with `cached`.
fn reply(query: &[u8], fresh: Ipv4Addr) -> Result<(String, Vec<u8>)> {
    let (mut labels, mut at) = (Vec::new(), 12);
    while query[at] != 0 {
        let end = at + 1 + usize::from(query[at]);
        labels.push(String::from_utf8_lossy(&query[at + 1..end]).to_lowercase());
        at = end;
    }
    let name = labels.join(".");
    let first = labels.first().map_or("", String::as_str);
    let fixed = first.strip_prefix("at-").map(|it| it.replace('-', "."));
    let address: IpAddr = match fixed {
        Some(address) => address.parse()?,
        None if first == "v6" => "2001:db8:88::7".parse()?,
        None => fresh.into(),
    };
    let (kind, data) = match address {
        IpAddr::V4(it) => (1, it.octets().to_vec()),
        IpAddr::V6(it) => (28, it.octets().to_vec()),
    };
    let mut reply = query[..at + 5].to_vec();
    reply[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0]);
    if !name.trim_end_matches(".zone4.test").contains('.') {
        const NXDOMAIN: u8 = 3;
        reply[3] |= NXDOMAIN;
    } else if query[at + 2] == kind {
        const ALIAS: &[u8] = b"\x03cdn\x04test\0";
        let alias_ttl = if first == "cached" { 250 } else { 0 };
        let records = [
            (&b"\xc0\x0c"[..], 5, alias_ttl, ALIAS),
            (ALIAS, kind, 0, &data),
        ];
        for &(owner, kind, ttl, data) in &records[usize::from(name == "cdn.test")..] {
            let length = u8::try_from(data.len())?;
            reply.extend([owner, &[0, kind, 0, 1, 0, 0, 0, ttl, 0, length], data].concat());
            reply[7] += 1;
        }
    }

    if let Some(cookie) = client_cookie(&query[at + 5..]) {
        const OPT: &[u8] = &[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 20, 0, 10, 0, 16];
        reply.extend([OPT, cookie, b"a server"].concat());
        reply[11] = 1;
    }
    Ok((name, reply))
}

/// The client's cookie, if that is the first option of the record after the question.
fn client_cookie(additional: &[u8]) -> Option<&[u8]> {
    let option = additional.strip_prefix(&[0, 0, 41])?.get(8..)?;
    option.strip_prefix(&[0, 10])?.get(2..10)
}
