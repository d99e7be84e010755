//! A server inside a namespace that replies with its name and the client's address.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};

use anyhow::Result;

use crate::netns::Netns;
use swarm_testkit::connection::DEADLINE;

/// Replies to every TCP connection and every datagram with one line "name client-address"; whatever
/// else a connection sends is read and forgotten. Ends with the process.
pub fn serve(netns: &Netns, port: u16, name: &'static str) -> Result<()> {
    serve_at(netns, (Ipv4Addr::UNSPECIFIED, port).into(), name)
}

/// The same at one address.
pub fn serve_at(netns: &Netns, at: SocketAddr, name: &'static str) -> Result<()> {
    let listener = netns.run(move || Ok(TcpListener::bind(at)?))?;
    let udp = netns.run(move || Ok(UdpSocket::bind(at)?))?;
    std::thread::spawn(move || -> Result<()> {
        loop {
            let (mut stream, peer) = listener.accept()?;
            std::thread::spawn(move || -> Result<()> {
                writeln!(stream, "{name} {}", peer.ip())?;
                let mut buffer = vec![0; 1 << 18];
                while stream.read(&mut buffer)? > 0 {}
                Ok(())
            });
        }
    });
    std::thread::spawn(move || -> Result<()> {
        let mut buffer = [0; 2048];
        loop {
            let (_, peer) = udp.recv_from(&mut buffer)?;
            udp.send_to(format!("{name} {}\n", peer.ip()).as_bytes(), peer)?;
        }
    });
    Ok(())
}

/// Connects and returns the server's line.
pub fn ask(netns: &Netns, to: SocketAddr) -> Result<String> {
    netns.run(move || {
        let mut stream = TcpStream::connect_timeout(&to, DEADLINE)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        let mut line = String::new();
        let mut byte = [0];
        while stream.read(&mut byte)? == 1 && byte[0] != b'\n' {
            line.push(char::from(byte[0]));
        }
        Ok(line)
    })
}
