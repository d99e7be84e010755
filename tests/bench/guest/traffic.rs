//! The operations that are counted. One thread is both client and server, so no count includes the
//! scheduler.

use std::{
    fs::{self, File},
    io::{ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use crate::{Result, sys};

pub(crate) const SERVER: (Ipv4Addr, u16) = (Ipv4Addr::UNSPECIFIED, 7000);
const MESSAGE: [u8; 64] = [0; 64];
const MIB: usize = 1 << 20;
const MANY: usize = 10_000;
const SILENCE: Duration = Duration::from_millis(300);

type Operation = Box<dyn FnMut() -> Result<()>>;

pub(crate) struct Traffic {
    operation: Operation,
    batch: u64,
    is_quiet: bool,
}

impl Traffic {
    /// Opens the sockets of a mode. The thread stays in the client's namespace.
    pub(crate) fn open(mode: &str, client: &str, server: &str, target: SocketAddr) -> Result<Self> {
        sys::enter(server)?;
        let (listener, socket) = (TcpListener::bind(SERVER)?, UdpSocket::bind(SERVER)?);
        sys::enter(client)?;
        let route = Route { listener, target };
        // Most batches span several timer ticks, at which the kernel does its deferred work.
        let (mut operation, batch) = match mode {
            "request" => (route.requests(1)?, 200),
            "quiet" => (route.requests(50)?, 50),
            "many" => (route.requests(MANY)?, 1000),
            "connection" => (route.connections(), 100),
            "download" => (route.downloads()?, 8),
            "datagram" => (datagrams(socket, target)?, 200),
            _ => return Err(format!("unknown mode {mode}").into()),
        };
        if mode == "many" {
            // The batches that warm up reach only some of these connections.
            (0..MANY).try_for_each(|_| operation())?;
        }
        let is_quiet = mode == "quiet";
        Ok(Self {
            operation,
            batch,
            is_quiet,
        })
    }

    /// The number of operations in a batch.
    pub(crate) const fn batch(&self) -> u64 {
        self.batch
    }

    #[expect(clippy::disallowed_methods, reason = "silence is part of the traffic")]
    pub(crate) fn pause(&self) {
        if self.is_quiet {
            thread::sleep(SILENCE);
        }
    }

    pub(crate) fn run_batch(&mut self, mut before_each: impl FnMut()) -> Result<()> {
        (0..self.batch).try_for_each(|_| {
            before_each();
            (self.operation)()
        })
    }
}

struct Route {
    listener: TcpListener,
    target: SocketAddr,
}

impl Route {
    /// Returns the client's socket and the server's.
    fn connect(&self) -> Result<[TcpStream; 2]> {
        Ok([
            TcpStream::connect(self.target)?,
            sys::accept(&self.listener)?,
        ])
    }

    /// A connection for more than one message.
    fn established(&self) -> Result<[TcpStream; 2]> {
        let ends = self.connect()?;
        ends.iter().try_for_each(|end| end.set_nodelay(true))?;
        Ok(ends)
    }

    /// Requests on open connections, which take turns.
    fn requests(self, connections: usize) -> Result<Operation> {
        let pool = (0..connections).map(|_| self.established());
        let mut pool = pool.collect::<Result<Vec<_>>>()?;
        let mut turn = connections - 1;
        Ok(Box::new(move || {
            turn = (turn + 1) % connections;
            exchange(&mut pool[turn])
        }))
    }

    /// Connections with one request each, which the server closes.
    fn connections(self) -> Operation {
        Box::new(move || {
            let mut ends = self.connect()?;
            exchange(&mut ends)?;
            let [mut client, server] = ends;
            drop(server);
            match client.read(&mut [0])? {
                0 => Ok(()),
                _ => Err("data has followed the reply".into()),
            }
        })
    }

    /// Downloads of one MiB. An instruction count misjudges copies, so neither end makes one.
    fn downloads(self) -> Result<Operation> {
        const PATH: &str = "/run/download";
        fs::write(PATH, vec![0; MIB])?;
        let (file, [client, server]) = (File::open(PATH)?, self.established()?);
        server.set_nonblocking(true)?;
        Ok(Box::new(move || {
            let (mut sent, mut received) = (0, 0);
            while received < MIB {
                if sent < MIB {
                    sent += match sys::send_file(&server, &file, sent..MIB) {
                        Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                        result => result?,
                    };
                }
                received += sys::discard(&client, MIB)?;
            }
            Ok(())
        }))
    }
}

fn exchange([client, server]: &mut [TcpStream; 2]) -> Result<()> {
    let mut message = MESSAGE;
    client.write_all(&message)?;
    server.read_exact(&mut message)?;
    server.write_all(&message)?;
    Ok(client.read_exact(&mut message)?)
}

/// Requests between unconnected UDP sockets.
fn datagrams(server: UdpSocket, target: SocketAddr) -> Result<Operation> {
    let client = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    Ok(Box::new(move || {
        let mut message = MESSAGE;
        client.send_to(&message, target)?;
        let (_, sender) = server.recv_from(&mut message)?;
        server.send_to(&message, sender)?;
        match client.recv_from(&mut message)? {
            (_, source) if source == target => Ok(()),
            (_, source) => Err(format!("the reply has come from {source}").into()),
        }
    }))
}
