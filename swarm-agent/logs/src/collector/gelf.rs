//! The Graylog Extended Log Format 1.1, with the fields of Docker's driver.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::time::Duration;

use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use serde_json::{Value, json};
use swarm_executor_base::sys::random::random;
use swarm_executor_base::sys::time;
use swarm_model::logs::driver::{Gelf, GelfCompression};

use super::protocol::{Failure, Line, Policy, Protocol, hostname};
use crate::LogSource;
use crate::forward::Origin;
use crate::stream::Stream;

/// The largest datagram, as in Docker. A chunk's header is the magic number, the message's
/// identifier, the chunk's number and the count of chunks.
const DATAGRAM_BYTES: usize = 1420;
const CHUNK_MAGIC: [u8; 2] = [0x1e, 0x0f];
const CHUNK_HEADER_BYTES: usize = 12;
const MAX_CHUNKS: u8 = 128;

pub(super) struct Client {
    options: Gelf,
    /// The fields that all messages have.
    template: Value,
    stream: Option<Stream>,
    socket: Option<UdpSocket>,
}

impl Client {
    pub(super) fn new(options: &Gelf, origin: &Origin) -> Self {
        let mut template = json!({
            "version": "1.1",
            "host": hostname(),
            "_container_id": origin.id,
            "_container_name": origin.name,
            "_image_id": origin.image_id,
            "_image_name": origin.image,
            "_command": origin.command,
            "_tag": origin.tag,
            "_created": time::rfc3339(origin.created_at),
        });
        for (name, value) in &origin.attributes {
            let name = format!("_{}", name.strip_prefix('_').unwrap_or(name));
            template[name] = value.as_str().into();
        }
        Self {
            options: options.clone(),
            template,
            stream: None,
            socket: None,
        }
    }

    fn message(&mut self, line: &Line) -> Vec<u8> {
        let time = line.since_epoch();
        let milliseconds = Duration::new(time.as_secs(), time.subsec_millis() * 1_000_000);
        self.template["short_message"] = line.text.as_str().into();
        self.template["timestamp"] = milliseconds.as_secs_f64().into();
        // The severities of syslog.
        self.template["level"] = match line.source {
            LogSource::Stdout => 6,
            LogSource::Stderr => 3,
        }
        .into();
        self.template.to_string().into_bytes()
    }

    fn send_over_tcp(&mut self, messages: &[Vec<u8>]) -> io::Result<()> {
        let kept = self.stream.take();
        let kept = kept.and_then(|mut stream| stream.is_open().then_some(stream));
        let mut stream = kept.map_or_else(|| Stream::connect(&self.options.address, None), Ok)?;
        let mut bytes = messages.join(&0);
        bytes.push(0);
        stream.send(&bytes)?;
        self.stream = Some(stream);
        Ok(())
    }

    /// A failure does not stop the other messages, and none is sent twice.
    fn send_over_udp(&mut self, server: &str, messages: Vec<Vec<u8>>) -> Result<(), Failure> {
        let socket = self.socket.take().map_or_else(|| udp_socket(server), Ok)?;
        let mut failure = None;
        for message in messages {
            match self.compress(message).and_then(chunks) {
                Ok(chunks) => {
                    for chunk in chunks {
                        // The error may be the refusal of an earlier datagram.
                        if let Err(error) = socket.send(&chunk) {
                            failure = Some(error);
                            drop(socket.send(&chunk));
                        }
                    }
                }
                Err(error) => failure = Some(error),
            }
        }
        // After a failure the name is resolved again.
        self.socket = failure.is_none().then_some(socket);
        failure.map_or(Ok(()), |error| Err(Failure::Final(error.to_string())))
    }

    fn compress(&self, message: Vec<u8>) -> io::Result<Vec<u8>> {
        let level = Compression::new(self.options.compression_level);
        match self.options.compression {
            GelfCompression::None => Ok(message),
            GelfCompression::Gzip => {
                let mut encoder = GzEncoder::new(Vec::new(), level);
                encoder.write_all(&message)?;
                encoder.finish()
            }
            GelfCompression::Zlib => {
                let mut encoder = ZlibEncoder::new(Vec::new(), level);
                encoder.write_all(&message)?;
                encoder.finish()
            }
        }
    }
}

/// A socket for the first address to which there is a route.
fn udp_socket(server: &str) -> io::Result<UdpSocket> {
    let mut opened = Err(io::ErrorKind::NotFound.into());
    for address in server.to_socket_addrs()? {
        opened = opened.or_else(|_: io::Error| {
            let own: SocketAddr = match address {
                SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
                SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
            };
            let socket = UdpSocket::bind(own)?;
            socket.connect(address).map(|()| socket)
        });
    }
    opened
}

/// The datagrams of a message.
fn chunks(message: Vec<u8>) -> io::Result<Vec<Vec<u8>>> {
    if message.len() <= DATAGRAM_BYTES {
        return Ok(vec![message]);
    }
    let pieces = message.chunks(DATAGRAM_BYTES - CHUNK_HEADER_BYTES);
    let count = u8::try_from(pieces.len()).ok();
    let count = count.filter(|count| *count <= MAX_CHUNKS);
    let count = count.ok_or_else(|| io::Error::other("a message is too large for UDP"))?;
    let id = random::<8>()?;
    let chunk = |(number, piece): (u8, &[u8])| {
        [&CHUNK_MAGIC[..], &id[..], &[number, count][..], piece].concat()
    };
    Ok((0..count).zip(pieces).map(chunk).collect())
}

impl Protocol for Client {
    fn policy(&self) -> Policy {
        Policy {
            pauses: (self.options.reconnect_delay, self.options.reconnect_delay),
            max_retries: self.options.max_reconnects,
            ..Policy::default()
        }
    }

    fn send(&mut self, lines: &[Line]) -> Result<(), Failure> {
        // A server refuses a message without text.
        let lines = lines.iter().filter(|line| !line.text.is_empty());
        let messages: Vec<Vec<u8>> = lines.map(|line| self.message(line)).collect();
        if messages.is_empty() {
            return Ok(());
        }
        match self.options.address.clone().strip_prefix("udp://") {
            Some(server) => self.send_over_udp(server, messages),
            None => Ok(self.send_over_tcp(&messages)?),
        }
    }
}
