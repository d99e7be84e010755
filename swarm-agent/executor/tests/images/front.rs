//! A server in front of a registry that does to each request what its test says.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// Method and target.
    pub(crate) line: String,
    headers: Vec<String>,
    pub(crate) body: String,
    bytes: Vec<u8>,
    /// The front's own `HOST:PORT`.
    pub(crate) front: String,
}

impl Request {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        headers.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub(crate) fn has(&self, text: &str) -> bool {
        self.line.contains(text)
    }

    pub(crate) fn target(&self) -> &str {
        self.line.split_once(' ').unwrap().1
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Pass,
    Delay(Duration),
    /// Passes this many bytes of the body, and closes the connection.
    Cut(usize),
    /// The same after removing `Range` from the request.
    CutWithoutRange(usize),
    /// Passes this many bytes of the body, and then nothing.
    Stall(usize),
    /// Changes the last byte.
    Corrupt,
    /// Status, further header lines, and body.
    Reply(u16, String, String),
    /// Closes the connection without a response.
    Close,
    Silence,
    /// For CONNECT: joins the client to this address.
    Tunnel(String),
}

pub(crate) fn status(code: u16) -> Action {
    Action::Reply(code, String::new(), String::new())
}

pub(crate) fn status_with(code: u16, header: &str) -> Action {
    Action::Reply(code, format!("{header}\r\n"), String::new())
}

type Script = Box<dyn FnMut(&Request) -> Action + Send>;

struct State {
    script: Script,
    seen: Vec<Request>,
}

/// Ends with the test's runtime.
#[derive(Clone)]
pub(crate) struct Front {
    pub(crate) address: String,
    registry: String,
    state: Arc<Mutex<State>>,
}

impl Front {
    /// Passes everything, until it has a script.
    pub(crate) async fn start(registry: &str, tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (script, seen) = (Box::new(|_: &Request| Action::Pass), Vec::new());
        let front = Self {
            address: listener.local_addr().unwrap().to_string(),
            registry: registry.to_owned(),
            state: Arc::new(Mutex::new(State { script, seen })),
        };
        let serving = front.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serving.clone().accept(client, tls.clone()));
            }
        });
        front
    }

    /// Also forgets the requests so far.
    pub(crate) fn script(&self, script: impl FnMut(&Request) -> Action + Send + 'static) {
        let (script, seen) = (Box::new(script), Vec::new());
        *self.state.lock() = State { script, seen };
    }

    /// Treats the requests whose line contains `text` with these actions in turn.
    pub(crate) fn script_for(
        &self,
        text: &str,
        actions: impl IntoIterator<Item = Action, IntoIter: Send + 'static>,
    ) {
        let (text, mut actions) = (text.to_owned(), actions.into_iter());
        self.script(move |request| {
            let action = request.has(&text).then(|| actions.next());
            action.flatten().unwrap_or(Action::Pass)
        });
    }

    /// The requests whose line contains `text`.
    pub(crate) fn seen(&self, text: &str) -> Vec<Request> {
        let mut seen = self.state.lock().seen.clone();
        seen.retain(|request| request.has(text));
        seen
    }

    pub(crate) fn image(&self, name: &str) -> String {
        format!("{}/{name}", self.address)
    }

    /// Responds to the wrong protocol as Go's servers do.
    async fn accept(self, mut client: TcpStream, tls: Option<TlsAcceptor>) -> io::Result<()> {
        let mut first = [0];
        client.peek(&mut first).await?;
        match (tls, first == [0x16]) {
            (Some(tls), true) => self.serve(tls.accept(client).await?).await,
            (None, false) => self.serve(client).await,
            _ => {
                let refusal = b"HTTP/1.0 400 Bad Request\r\n\r\n";
                client.read_buf(&mut Vec::with_capacity(8192)).await?;
                client.write_all(refusal).await
            }
        }
    }

    async fn serve(self, client: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let mut client = BufReader::new(client);
        let request = self.read(&mut client).await?;
        let action = {
            let mut state = self.state.lock();
            state.seen.push(request.clone());
            (state.script)(&request)
        };
        if let Action::Tunnel(to) = &action {
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            let mut server = TcpStream::connect(to).await?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await?;
            return Ok(());
        }
        let response = self.respond(request, &action).await?;
        client.write_all(&response).await?;
        if matches!(action, Action::Stall(_) | Action::Silence) {
            client.read_u8().await?;
        }
        client.shutdown().await?;
        // Closing with unread data would reset the connection.
        client.read_to_end(&mut Vec::new()).await.map(drop)
    }

    async fn read(&self, client: &mut (impl AsyncBufReadExt + Unpin)) -> io::Result<Request> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(client.read_u8().await?.into());
        }
        let mut lines = head.trim_end().lines().map(str::to_owned);
        let mut request = Request {
            line: lines.next().unwrap().replace(" HTTP/1.1", ""),
            headers: lines.collect(),
            body: String::new(),
            bytes: Vec::new(),
            front: self.address.clone(),
        };
        let length = request.header("content-length").unwrap_or("0");
        let mut body = client.take(length.parse().unwrap());
        body.read_to_end(&mut request.bytes).await?;
        request.body = String::from_utf8_lossy(&request.bytes).into_owned();
        Ok(request)
    }

    async fn respond(&self, mut request: Request, action: &Action) -> io::Result<Vec<u8>> {
        let mut limit = usize::MAX;
        match action {
            Action::Reply(code, headers, body) => {
                let length = body.len();
                let head = format!("HTTP/1.0 {code} X\r\n{headers}Content-Length: {length}");
                return Ok(format!("{head}\r\n\r\n{body}").into());
            }
            Action::Close | Action::Silence | Action::Tunnel(_) => return Ok(Vec::new()),
            Action::Delay(delay) => tokio::time::sleep(*delay).await,
            Action::Cut(bytes) | Action::Stall(bytes) => limit = *bytes,
            Action::CutWithoutRange(bytes) => {
                request.headers.retain(|line| !line.starts_with("range"));
                limit = *bytes;
            }
            Action::Pass | Action::Corrupt => {}
        }
        let (method, target) = request.line.split_once(' ').unwrap();
        // A mirror may have a path of its own.
        let path = &target[target.find("/v2/").unwrap()..];
        let headers = request.headers.join("\r\n");
        let mut registry = TcpStream::connect(&self.registry).await?;
        let head = format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n");
        registry.write_all(head.as_bytes()).await?;
        registry.write_all(&request.bytes).await?;
        let mut response = Vec::new();
        registry.read_to_end(&mut response).await?;
        let head = response.windows(4).position(|four| four == b"\r\n\r\n");
        response.truncate(limit.saturating_add(head.unwrap() + 4));
        if matches!(action, Action::Corrupt) {
            *response.last_mut().unwrap() ^= 1;
        }
        Ok(response)
    }
}
