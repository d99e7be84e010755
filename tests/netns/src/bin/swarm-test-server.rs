//! A web server as it should be, for tests that count lost requests. It needs `DELAY_MS` before it
//! listens on port 80, with `DUAL_STACK` in both families. After SIGTERM it refuses new connections, answers what is asked on the
//! others and closes them, and ends with the last one. After a request for `/stop-listening` it
//! refuses new connections too, but goes on.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use nix::sys::signal::{SigSet, Signal};

const PORT: u16 = 80;
/// Bytes of the page `/long`. They fit into a socket's send buffer.
const LONG: usize = 16_000;
/// A client that says nothing for this long is gone.
const IDLE: Duration = Duration::from_secs(30);
/// Time between two checks of the connections that are left.
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
struct State {
    stopping: AtomicBool,
    is_deaf: AtomicBool,
    connections: AtomicUsize,
}

fn main() -> anyhow::Result<()> {
    let mut stop = SigSet::empty();
    stop.add(Signal::SIGTERM);
    stop.thread_block()?; // in every thread, so that the signal waits for `wait`
    let delay = std::env::var("DELAY_MS").unwrap_or_default();
    let state = Arc::new(State::default());
    let served = Arc::clone(&state);
    thread::spawn(move || {
        thread::park_timeout(Duration::from_millis(delay.parse().unwrap_or_default()));
        serve(&served)
    });
    stop.wait()?;
    state.stopping.store(true, Ordering::SeqCst);
    wake_listener();
    while state.connections.load(Ordering::SeqCst) > 0 {
        thread::park_timeout(PAUSE);
    }
    Ok(())
}

/// The listener looks at the state after each connection.
fn wake_listener() {
    drop(TcpStream::connect((Ipv4Addr::LOCALHOST, PORT)));
}

fn serve(state: &Arc<State>) -> anyhow::Result<()> {
    let listener = if std::env::var_os("DUAL_STACK").is_some() {
        TcpListener::bind((Ipv6Addr::UNSPECIFIED, PORT))?
    } else {
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?
    };
    // The listener counts as well. Otherwise the process could end between `accept` and the
    // counting of that connection.
    state.connections.fetch_add(1, Ordering::SeqCst);
    let start = |stream| {
        state.connections.fetch_add(1, Ordering::SeqCst);
        let state = Arc::clone(state);
        thread::spawn(move || {
            // The client notices, and counts, what goes wrong.
            drop(serve_connection(stream, &state));
            state.connections.fetch_sub(1, Ordering::SeqCst);
        });
    };
    while !state.stopping.load(Ordering::SeqCst) && !state.is_deaf.load(Ordering::SeqCst) {
        start(listener.accept()?.0);
    }
    if state.is_deaf.load(Ordering::SeqCst) {
        // Closing resets the connections in the queue. Before SIGTERM, the agent waits for them.
        listener.set_nonblocking(true)?;
        listener.incoming().map_while(Result::ok).for_each(start);
    }
    state.connections.fetch_sub(1, Ordering::SeqCst);
    Ok(())
}

/// Serves the requests of a connection until one side wants to close it.
fn serve_connection(mut stream: TcpStream, state: &State) -> std::io::Result<()> {
    stream.set_read_timeout(Some(IDLE))?;
    stream.set_nodelay(true)?;
    let mut request = Vec::new();
    let mut part = [0; 1024];
    loop {
        request.clear();
        while !request.ends_with(b"\r\n\r\n") {
            match stream.read(&mut part)? {
                0 => return Ok(()),
                size => request.extend_from_slice(&part[..size]),
            }
        }
        if request.starts_with(b"GET /stop-listening ") {
            state.is_deaf.store(true, Ordering::SeqCst);
            wake_listener();
        }
        let requested = String::from_utf8_lossy(&request).contains("Connection: close");
        let is_long = request.starts_with(b"GET /long ");
        let body = "ok".repeat(if is_long { LONG / 2 } else { 1 });
        let length = body.len();
        let last = requested || state.stopping.load(Ordering::SeqCst);
        let connection = if last { "close" } else { "keep-alive" };
        write!(
            stream,
            "HTTP/1.1 200 OK\r\nConnection: {connection}\r\nContent-Length: {length}\r\n\r\n{body}"
        )?;
        if last {
            return Ok(());
        }
    }
}
