//! A server that responds from a recording, and notes requests that differ from it.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc};

use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
};

/// One recorded request with its response.
#[derive(Debug, Clone)]
pub(crate) struct Exchange {
    /// Method and target without the API version.
    route: String,
    asked: Value,
    status: String,
    pub(crate) headers: BTreeMap<String, String>,
    body: String,
}

pub(crate) fn captures() -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/captures")
}

/// Method, path and sorted decoded query, without version.
fn normal_route(request: &str) -> String {
    let mut parts = request.split_whitespace();
    let (method, target) = (parts.next().unwrap(), parts.next().unwrap());
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let path = match path.strip_prefix("/v1.") {
        Some(rest) => &rest[rest.find('/').unwrap()..],
        None => path,
    };
    let mut query: Vec<String> = query.split('&').map(decode).collect();
    query.sort();
    format!("{method} {path} {}", query.join("&"))
}

fn decode(text: &str) -> String {
    let mut out = Vec::new();
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte == b'%' {
            let hex: String = bytes.by_ref().take(2).map(char::from).collect();
            out.push(u8::from_str_radix(&hex, 16).unwrap());
        } else {
            out.push(byte);
        }
    }
    String::from_utf8(out).unwrap()
}

pub(crate) fn exchanges(name: &str) -> Vec<Exchange> {
    let text = std::fs::read_to_string(captures().join(format!("{name}.http.json"))).unwrap();
    let recorded: Vec<Value> = serde_json::from_str(&text).unwrap();
    recorded.iter().map(exchange).collect()
}

pub(crate) fn exchange(recorded: &Value) -> Exchange {
    let headers = recorded["response_headers"].as_object().unwrap();
    let recorded_body = &recorded["response_body"];
    let is_init = recorded["request"]
        .as_str()
        .unwrap()
        .contains("/swarm/init");
    let body = match recorded_body.as_str() {
        Some(text) if !is_init => text.to_owned(),
        _ => recorded_body.to_string(),
    };
    Exchange {
        route: normal_route(recorded["request"].as_str().unwrap()),
        asked: recorded["request_body"].clone(),
        status: recorded["status"].as_str().unwrap().to_owned(),
        headers: headers
            .iter()
            .map(|(k, v)| (k.clone(), v.as_str().unwrap().into()))
            .collect(),
        body,
    }
}

/// Requests that were not recorded, or that were recorded with another body.
pub(crate) type Mismatches = Arc<Mutex<Vec<String>>>;

/// Responds from the recording. Each exchange of a route is used once, and then the last one again.
pub(crate) struct Server {
    exchanges: Vec<Exchange>,
    used: Vec<bool>,
    mismatches: Mismatches,
}

impl Server {
    pub(crate) fn new(exchanges: Vec<Exchange>, mismatches: &Mismatches) -> Rc<RefCell<Self>> {
        Rc::new(RefCell::new(Self {
            used: vec![false; exchanges.len()],
            exchanges,
            mismatches: Arc::clone(mismatches),
        }))
    }

    fn response(&mut self, route: &str, body: &str) -> Vec<u8> {
        let matching: Vec<usize> = (0..self.exchanges.len())
            .filter(|at| self.exchanges[*at].route == route)
            .collect();
        let unused = matching
            .iter()
            .find(|at| !self.used[**at])
            .or_else(|| matching.last());
        let Some(at) = unused.copied() else {
            self.mismatches
                .lock()
                .push(format!("not recorded: {route}"));
            let body = r#"{"message":"page not found"}"#;
            return format!(
                "HTTP/1.1 404 Not Found\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            )
            .into();
        };
        self.used[at] = true;
        let exchange = &self.exchanges[at];
        if !exchange.asked.is_string() {
            let sent: Value = serde_json::from_str(body).unwrap_or_default();
            if sent != exchange.asked {
                let mismatch = format!("{route}: sent {sent}, recorded {}", exchange.asked);
                self.mismatches.lock().push(mismatch);
            }
        }
        let mut head = format!("{}\r\n", exchange.status);
        for (name, value) in &exchange.headers {
            if !matches!(
                name.as_str(),
                "content-length" | "transfer-encoding" | "date"
            ) {
                head.extend([
                    name, ": ", value, "
",
                ]);
            }
        }
        let body = if route.starts_with("HEAD") {
            ""
        } else {
            &exchange.body
        };
        format!("{head}content-length: {}\r\n\r\n{body}", body.len()).into()
    }
}

pub(crate) async fn serve(listener: UnixListener, server: Rc<RefCell<Server>>) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::task::spawn_local(serve_one(stream, Rc::clone(&server)));
    }
}

async fn serve_one(mut stream: UnixStream, server: Rc<RefCell<Server>>) {
    let mut received = Vec::new();
    loop {
        let mut chunk = [0; 8192];
        let count = stream.read(&mut chunk).await.unwrap();
        if count == 0 {
            return;
        }
        received.extend_from_slice(&chunk[..count]);
        let text = String::from_utf8_lossy(&received).into_owned();
        let Some((head, body)) = text.split_once("\r\n\r\n") else {
            continue;
        };
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        if body.len() < length.map_or(0, |length| length.parse().unwrap()) {
            continue;
        }
        let response = server.borrow_mut().response(&normal_route(head), body);
        stream.write_all(&response).await.unwrap();
        return;
    }
}
