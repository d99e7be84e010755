//! A plugin on a unix socket whose replies a test scripts. It has threads of its own, so tests with
//! and without a runtime can use it.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::Shutdown,
    os::{
        fd::AsRawFd as _,
        unix::net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    thread,
};

use nix::sys::socket;
use serde_json::{Value, json};

/// A request to the plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// Such as `VolumeDriver.Mount`.
    pub method: String,
    /// `null` if the request has no body.
    pub body: Value,
}

/// What the plugin does with a request.
#[derive(Clone, Debug)]
pub enum Reply {
    /// It replies with the status 200.
    Json(Value),
    /// It replies with this status and body.
    Status(u16, String),
    /// It sends this in place of an HTTP response, and then hangs.
    Raw(String),
    /// It sends nothing until the client or the plugin goes away.
    Hang,
    /// It closes the connection, as a plugin that dies.
    Close,
}

/// Dropping it closes its connections and removes its socket.
#[derive(Debug)]
pub struct MockPlugin {
    socket: PathBuf,
    listener: Arc<UnixListener>,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Debug, Default)]
struct Seen {
    calls: Vec<Call>,
    connections: Vec<Weak<UnixStream>>,
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

impl MockPlugin {
    /// Listens at `socket`, and replies to `Plugin.Activate` with `implements`. If that is empty,
    /// the script gets the activation too. Panics if the socket cannot be created.
    pub fn serve(
        socket: &Path,
        implements: &[&str],
        script: impl Fn(&Call) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let plugin = Self {
            socket: socket.to_owned(),
            listener: Arc::new(UnixListener::bind(socket).expect("the plugin's socket")),
            seen: Arc::default(),
        };
        let manifest = (!implements.is_empty()).then(|| json!({"Implements": implements}));
        let seen = Arc::clone(&plugin.seen);
        let reply = Arc::new(move |call: &Call| match &manifest {
            Some(manifest) if call.method == "Plugin.Activate" => Reply::Json(manifest.clone()),
            Some(_) | None => {
                lock(&seen).calls.push(call.clone());
                script(call)
            }
        });
        let (listener, seen) = (Arc::clone(&plugin.listener), Arc::clone(&plugin.seen));
        thread::spawn(move || {
            for connection in listener.incoming().map_while(Result::ok).map(Arc::new) {
                lock(&seen).connections.push(Arc::downgrade(&connection));
                let reply = Arc::clone(&reply);
                // A client may go away at any time.
                thread::spawn(move || drop(respond(&connection, &*reply)));
            }
        });
        plugin
    }

    /// The calls that the script has got, in order.
    pub fn calls(&self) -> Vec<Call> {
        lock(&self.seen).calls.clone()
    }

    /// The number of connections that are open.
    pub fn connections(&self) -> usize {
        let seen = lock(&self.seen);
        seen.connections.iter().filter_map(Weak::upgrade).count()
    }
}

impl Drop for MockPlugin {
    fn drop(&mut self) {
        // The lab may have removed it already.
        drop(fs::remove_file(&self.socket));
        // It makes `accept` fail, which ends the thread.
        let stopped = socket::shutdown(self.listener.as_raw_fd(), socket::Shutdown::Both);
        drop(stopped.map_err(io::Error::from));
        let seen = lock(&self.seen);
        for connection in seen.connections.iter().filter_map(Weak::upgrade) {
            drop(connection.shutdown(Shutdown::Both));
        }
    }
}

fn respond(mut connection: &UnixStream, reply: &dyn Fn(&Call) -> Reply) -> io::Result<()> {
    let response = |status: u16, body: &str| {
        let length = body.len();
        format!(
            "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
        )
    };
    let (text, hangs) = match reply(&read_call(connection)?) {
        Reply::Json(body) => (response(200, &body.to_string()), false),
        Reply::Status(status, body) => (response(status, &body), false),
        Reply::Raw(text) => (text, true),
        Reply::Hang => (String::new(), true),
        Reply::Close => (String::new(), false),
    };
    connection.write_all(text.as_bytes())?;
    if hangs {
        io::copy(&mut connection, &mut io::sink())?;
    }
    Ok(())
}

fn read_call(connection: &UnixStream) -> io::Result<Call> {
    let mut reader = BufReader::new(connection);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let method = head.first().and_then(|line| line.strip_prefix("POST /"));
    let method = method.and_then(|rest| rest.split(' ').next());
    let length = head.iter().find_map(|line| {
        let line = line.to_lowercase();
        line.strip_prefix("content-length: ")?.parse::<usize>().ok()
    });
    let (method, length) = method.zip(length).ok_or(io::ErrorKind::InvalidData)?;
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    Ok(Call {
        method: method.to_owned(),
        body: serde_json::from_slice(&body).unwrap_or_default(),
    })
}
