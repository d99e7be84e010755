//! A client process for the tests of the cgroup programs: sends one request over TCP and one over
//! unconnected UDP to the given address, and prints each reply with the address that the kernel
//! names as its sender. With the argument `datagrams` it only sends, in every way.

#![expect(clippy::print_stdout, reason = "the test that started it reads it")]

use std::{
    io::Read as _,
    net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};

const DEADLINE: Duration = Duration::from_secs(5);

fn main() -> Result<()> {
    let to: SocketAddr = std::env::args()
        .nth(1)
        .context("usage: swarm-bpf-client ADDRESS:PORT")?
        .parse()?;
    if std::env::args().nth(2).as_deref() == Some("datagrams") {
        return datagrams(to);
    }
    let mut stream = TcpStream::connect_timeout(&to, DEADLINE)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    let mut line = Vec::new();
    let mut byte = [0];
    while stream.read(&mut byte)? == 1 && byte[0] != b'\n' {
        line.push(byte[0]);
    }
    print_reply("tcp", &line, stream.peer_addr()?);
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_read_timeout(Some(DEADLINE))?;
    socket.send_to(b"who?", to)?;
    let mut buffer = [0; 256];
    let (length, from) = socket.recv_from(&mut buffer)?;
    print_reply("udp", buffer[..length].trim_ascii(), from);
    Ok(())
}

/// Sends datagrams in every way that a process has, and prints whether it may.
fn datagrams(to: SocketAddr) -> Result<()> {
    let SocketAddr::V4(v4) = to else {
        bail!("not an IPv4 address");
    };
    let mapped = SocketAddr::from((v4.ip().to_ipv6_mapped(), v4.port()));
    for (own, to) in [("0.0.0.0:0", to), ("[::]:0", mapped)] {
        let outcome = UdpSocket::bind(own)?.send_to(b"hello", to);
        println!("reply {:?}", outcome.map_err(|error| error.kind()));
        let outcome = UdpSocket::bind(own)?.connect(to);
        println!("reply {:?}", outcome.map_err(|error| error.kind()));
    }
    Ok(())
}

fn print_reply(kind: &str, line: &[u8], from: SocketAddr) {
    println!("reply {kind} {} from {from}", String::from_utf8_lossy(line));
}
