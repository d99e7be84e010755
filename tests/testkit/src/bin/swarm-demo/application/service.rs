//! The program of every service of the application, and of its customers. It serves requests of
//! the simplest HTTP, calls other services, and logs both.

use std::{
    hash::{BuildHasher as _, RandomState},
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _},
    str::FromStr,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use clap::Args;
use nix::sys::signal::{SigSet, Signal};

const METRICS_PORT: u16 = 9100;
const METRICS_BYTES: u64 = 8000;
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The port to serve
    #[arg(long, env = "PORT")]
    port: Option<u16>,
    /// The services to call for each request: `HOST:PORT[,pooled][,PERCENT%]`
    #[arg(long, env = "CALLS", value_delimiter = ' ')]
    calls: Vec<Call>,
    /// Make the calls at about this interval instead
    #[arg(long, env = "INTERVAL_MS")]
    interval_ms: Option<u64>,
    /// The mean size of a reply
    #[arg(long, env = "REPLY_BYTES", default_value_t = 400)]
    reply_bytes: u64,
    /// The names of its work in the log
    #[arg(long, env = "OPERATIONS", value_delimiter = ',')]
    operations: Vec<String>,
}

type Connection = BufReader<TcpStream>;

#[derive(Debug, Clone)]
struct Call {
    server: String,
    percent: u64,
    is_pooled: bool,
    pool: Arc<Mutex<Option<Connection>>>,
}

impl FromStr for Call {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let mut words = text.split(',');
        let mut call = Self {
            server: words.next().unwrap_or_default().to_owned(),
            percent: 100,
            is_pooled: false,
            pool: Arc::default(),
        };
        for word in words {
            if word == "pooled" {
                call.is_pooled = true;
            } else {
                let percent = word.strip_suffix('%');
                call.percent = percent
                    .context("expected `pooled` or a percentage")?
                    .parse()?;
            }
        }
        Ok(call)
    }
}

impl Call {
    /// Sends a request to every address of the server's name.
    fn make(&self) -> io::Result<()> {
        let pool = || self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = pool().take();
        let connections = if let Some(connection) = kept {
            vec![connection]
        } else {
            let addresses = self.server.to_socket_addrs()?;
            addresses.map(connect).collect::<io::Result<_>>()?
        };
        for mut connection in connections {
            connection.get_mut().write_all(b"GET / HTTP/1.1\r\n\r\n")?;
            let length = read_head(&mut connection)?;
            io::copy(&mut connection.by_ref().take(length), &mut io::sink())?;
            if self.is_pooled {
                *pool() = Some(connection);
            }
        }
        Ok(())
    }
}

/// Runs until SIGTERM, which process 1 of a container gets only if it asks for it.
pub(crate) fn run(options: Options) -> anyhow::Result<()> {
    let terminate = SigSet::from(Signal::SIGTERM);
    terminate.thread_block()?;
    let options = Arc::new(options);
    if let Some(port) = options.port {
        let service = Arc::clone(&options);
        listen(port, move || {
            if service.interval_ms.is_none() {
                work(&service);
            }
            around(service.reply_bytes)
        })?;
        listen(METRICS_PORT, || around(METRICS_BYTES))?;
        println!("INFO listening on port {port}");
    }
    if let Some(interval) = options.interval_ms {
        thread::spawn(move || {
            loop {
                thread::park_timeout(Duration::from_millis(around(interval)));
                work(&options);
            }
        });
    }
    terminate.wait()?;
    println!("INFO shutting down");
    Ok(())
}

#[expect(clippy::print_stderr, reason = "it is the task's log")]
fn work(options: &Options) {
    let start = Instant::now();
    for call in &options.calls {
        if below(100) < call.percent
            && let Err(error) = call.make()
        {
            eprintln!("ERROR cannot reach {}: {error}", call.server);
            return;
        }
    }
    if let Some(operation) = options.operations.iter().max_by_key(|_| below(u64::MAX)) {
        let (request, took) = (below(1 << 32), start.elapsed().as_secs_f64() * 1000.0);
        println!("INFO {operation} request={request:08x} took={took:.1}ms");
    }
}

/// Serves a port on threads of its own. `handle` gives the size of each reply.
fn listen(port: u16, handle: impl Fn() -> u64 + Clone + Send + 'static) -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let handle = handle.clone();
            thread::spawn(move || serve(client, handle));
        }
    });
    Ok(())
}

/// Ends with an error when the client closes the connection.
fn serve(client: TcpStream, handle: impl Fn() -> u64) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut client = BufReader::new(client);
    loop {
        read_head(&mut client)?;
        let length = handle();
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
        let mut reply = head.into_bytes();
        io::repeat(b'.').take(length).read_to_end(&mut reply)?;
        client.get_mut().write_all(&reply)?;
    }
}

fn connect(server: SocketAddr) -> io::Result<Connection> {
    let stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(BufReader::new(stream))
}

/// Reads the head of a request or a reply, and gives the length of its body.
fn read_head(connection: &mut Connection) -> io::Result<u64> {
    let mut length = 0;
    for line in connection.lines() {
        let line = line?;
        if line.is_empty() {
            return Ok(length);
        }
        if let Some(value) = line.strip_prefix("Content-Length: ") {
            length = value.parse().map_err(io::Error::other)?;
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// A random number between half of the mean and one and a half.
fn around(mean: u64) -> u64 {
    mean / 2 + below(mean + 1)
}

fn below(limit: u64) -> u64 {
    RandomState::new().hash_one(()) % limit
}
