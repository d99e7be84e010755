//! What runs all the time: connections that stay, connections that come and go, floods of single
//! datagrams.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    sync::{Arc, Mutex, PoisonError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use swarm_testkit::netns::Netns;

/// How long one step of a connection may take. A lost packet is repeated within it.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// A lost packet costs a new connection one second at least before it is sent again.
const REPEATED: Duration = Duration::from_millis(900);
/// The byte after which the server closes. Whoever closes first keeps the port for a minute, and
/// servers have one port only.
const LAST: u8 = b'q';
/// Threads that accept connections, or open them.
const THREADS: u32 = 16;

/// Sends every byte of every connection to a port back, until this process ends.
pub(crate) fn serve(netns: &Netns, port: u16) -> anyhow::Result<()> {
    let listener = netns.run(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?))?;
    for _ in 0..THREADS {
        let listener = listener.try_clone()?;
        thread::spawn(move || -> anyhow::Result<()> {
            loop {
                let (mut stream, _) = listener.accept()?;
                // Short connections are answered here, which saves a thread for each.
                if !matches!(echo_byte(&mut stream), Ok(true)) {
                    continue;
                }
                thread::spawn(move || while matches!(echo_byte(&mut stream), Ok(true)) {});
            }
        });
    }
    Ok(())
}

/// Whether the connection goes on.
fn echo_byte(stream: &mut TcpStream) -> anyhow::Result<bool> {
    let mut byte = [0];
    if stream.read(&mut byte)? == 0 {
        return Ok(false);
    }
    stream.write_all(&byte)?;
    Ok(byte != [LAST])
}

fn connect(to: SocketAddr) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&to, STEP_TIMEOUT)?;
    stream.set_read_timeout(Some(STEP_TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn exchange(stream: &mut TcpStream, word: u8) -> anyhow::Result<()> {
    let mut received = [0];
    stream.write_all(&[word])?;
    stream.read_exact(&mut received)?;
    ensure!(received == [word], "the reply to {word} was {received:?}");
    Ok(())
}

/// Connections that are opened once.
#[derive(Debug)]
pub(crate) struct Steady {
    name: &'static str,
    streams: Vec<TcpStream>,
}

impl Steady {
    pub(crate) fn open(
        name: &'static str,
        from: &Netns,
        to: SocketAddr,
        count: usize,
    ) -> anyhow::Result<Self> {
        let streams = from.run(|| (0..count).map(|_| connect(to)).collect());
        let streams = streams.with_context(|| format!("{name}: connections to {to}"))?;
        let mut steady = Self { name, streams };
        steady.check()?;
        Ok(steady)
    }

    /// Exchanges one byte on each connection.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        for (number, stream) in self.streams.iter_mut().enumerate() {
            exchange(stream, b'h')
                .with_context(|| format!("{}: connection {number} was lost", self.name))?;
        }
        Ok(())
    }

    pub(crate) fn count(&self) -> usize {
        self.streams.len()
    }

    /// Keeps the connections busy.
    pub(crate) fn use_until(mut self, end: Instant) -> JoinHandle<anyhow::Result<usize>> {
        thread::spawn(move || {
            while Instant::now() < end {
                self.check()?;
                thread::park_timeout(Duration::from_millis(100));
            }
            Ok(self.count())
        })
    }
}

/// What became of many short connections.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tally {
    pub(crate) opened: u64,
    pub(crate) failed: u64,
    /// How many have lost a packet.
    pub(crate) late: u64,
    pub(crate) slowest: Duration,
    pub(crate) first_error: Option<String>,
}

impl Tally {
    fn note(&mut self, outcome: &anyhow::Result<()>, took: Duration) {
        self.opened += 1;
        self.late += u64::from(took > REPEATED);
        self.slowest = self.slowest.max(took);
        if let Err(error) = outcome {
            self.failed += 1;
            self.first_error.get_or_insert_with(|| format!("{error:#}"));
        }
    }
}

/// Opens new connections at a steady rate, each for one request and its response.
pub(crate) fn churn(
    from: &Netns,
    to: SocketAddr,
    per_second: u32,
    end: Instant,
) -> JoinHandle<anyhow::Result<Tally>> {
    let from = from.clone();
    thread::spawn(move || {
        let tally = Arc::new(Mutex::new(Tally::default()));
        let pause = Duration::from_secs(1) * THREADS / per_second;
        let threads: Vec<_> = (0..THREADS)
            .map(|_| {
                let tally = Arc::clone(&tally);
                from.spawn(move || {
                    let mut next = Instant::now();
                    while next < end {
                        thread::park_timeout(next.saturating_duration_since(Instant::now()));
                        next += pause;
                        let begin = Instant::now();
                        let outcome = request_once(to);
                        let mut tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
                        tally.note(&outcome, begin.elapsed());
                    }
                    Ok(())
                })
            })
            .collect();
        for thread in threads {
            join(thread)?;
        }
        let tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(tally.clone())
    })
}

fn request_once(to: SocketAddr) -> anyhow::Result<()> {
    let mut stream = connect(to).with_context(|| format!("connecting to {to}"))?;
    exchange(&mut stream, LAST)?;
    if stream.read(&mut [0])? != 0 {
        bail!("more than one byte came from {to}");
    }
    Ok(())
}

/// Sends single datagrams, each from a port of its own and so a new flow, in bursts. Returns how
/// many.
pub(crate) fn flood(from: &Netns, to: SocketAddr, end: Instant) -> JoinHandle<anyhow::Result<u64>> {
    const BURST: u64 = 5_000;
    from.spawn(move || {
        let mut sent = 0;
        while Instant::now() < end {
            for _ in 0..BURST {
                let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
                // Refused when an error about an earlier one has arrived.
                sent += u64::from(socket.send_to(b"flood", to).is_ok());
            }
            thread::park_timeout(Duration::from_secs(1));
        }
        Ok(sent)
    })
}

pub(crate) fn join<T>(thread: JoinHandle<anyhow::Result<T>>) -> anyhow::Result<T> {
    match thread.join() {
        Ok(result) => result,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}
