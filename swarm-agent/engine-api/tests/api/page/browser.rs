//! A client that sends what a browser with the page sends.

use std::{collections::BTreeMap, fs, net::SocketAddr};

use futures::StreamExt as _;
use hyper::{Method, header::HeaderName};
use serde_json::{Value, json};
use swarm_api::swarm::extensions::page::{LINKS_PATH, SESSION_PATH};
use tokio::{net::TcpStream, time::timeout};
use tokio_tungstenite::{
    WebSocketStream, client_async,
    tungstenite::{Error, Message, client::IntoClientRequest as _},
};

use crate::{
    access::DEADLINE,
    support::{
        Engine,
        client::{Response, exchange},
        with_web,
    },
};

pub(super) type Socket = WebSocketStream<TcpStream>;

pub(super) const STREAM: &str = "swarm.stream.v1";

/// Installs a page as the packages do, and beside it a file that is no part of it.
pub(super) fn install_page(engine: &Engine) {
    let directory = engine.directory.path().join("share/swarm/ui");
    fs::create_dir_all(directory.join("assets")).unwrap();
    for (file, content) in [
        ("index.html", "<!doctype html>"),
        ("assets/main-1.js", "plain"),
        ("assets/main-1.js.gz", "compressed"),
        ("../outside.js", "outside"),
    ] {
        fs::write(directory.join(file), content).unwrap();
    }
}

pub(super) async fn with_page() -> Engine {
    let engine = with_web().await;
    install_page(&engine);
    engine
}

#[derive(Clone)]
pub(super) struct Browser {
    pub(super) address: SocketAddr,
    /// The reply to the request for its link.
    pub(super) link: Value,
    pub(super) headers: BTreeMap<&'static str, String>,
}

impl Browser {
    /// Has a link, and has not used it.
    pub(super) async fn with_link(engine: &Engine, mut request: Value) -> Self {
        request["Listen"] = json!("127.0.0.1:0");
        let reply = engine.post(LINKS_PATH, request).await;
        assert_eq!(reply.status, 201, "{}", reply.json());
        Self::of(reply.json())
    }

    pub(super) fn of(link: Value) -> Self {
        let address: SocketAddr = link["Listen"].as_str().unwrap().parse().unwrap();
        let headers = BTreeMap::from([
            ("host", address.to_string()),
            ("origin", format!("http://{address}")),
            ("content-type", "application/json".to_owned()),
        ]);
        Self {
            address,
            link,
            headers,
        }
    }

    pub(super) async fn logged_in(engine: &Engine, request: Value) -> Self {
        let mut browser = Self::with_link(engine, request).await;
        assert_eq!(browser.log_in().await.status, 201);
        browser
    }

    pub(super) fn login(&self) -> Value {
        let link = self.link["Link"].as_str().unwrap();
        json!({"Token": link.split_once("/#login=").unwrap().1})
    }

    pub(super) async fn log_in(&mut self) -> Response {
        let reply = self.send(Method::POST, SESSION_PATH, self.login()).await;
        if let Some(key) = reply.json()["Key"].as_str() {
            let (cookie, _) = reply.header("set-cookie").split_once(';').unwrap();
            self.headers.insert("cookie", format!("other=é; {cookie}"));
            self.headers.insert("x-swarm-key", key.to_owned());
        }
        reply
    }

    /// The same with another value of a header, or without it if that is empty.
    pub(super) fn with(&self, name: &'static str, value: &str) -> Self {
        let mut other = self.clone();
        other.headers.insert(name, value.to_owned());
        other.headers.retain(|_, value| !value.is_empty());
        other
    }

    pub(super) fn header_list(&self) -> Vec<(&str, &str)> {
        let headers = self.headers.iter();
        headers.map(|(name, it)| (*name, it.as_str())).collect()
    }

    pub(super) async fn send(&self, method: Method, path: &str, body: Value) -> Response {
        let stream = TcpStream::connect(self.address).await.unwrap();
        let body = (!body.is_null()).then(|| body.to_string());
        exchange(stream, method, path, body, &self.header_list()).await
    }

    pub(super) async fn get(&self, path: &str) -> Response {
        self.send(Method::GET, path, Value::Null).await
    }

    /// The error is the status of a refused handshake.
    pub(super) async fn socket(&self, path: &str, protocol: &str) -> Result<Socket, u16> {
        let url = format!("ws://{}{path}", self.address);
        let mut request = url.into_client_request().unwrap();
        let mut headers = self.headers.clone();
        let key = headers.remove("x-swarm-key").unwrap_or_default();
        let protocols = format!("{protocol}, swarm.key.{key}");
        headers.insert("sec-websocket-protocol", protocols);
        for (name, value) in headers {
            let value = value.replace('é', "e").parse().unwrap();
            let name = HeaderName::from_static(name);
            request.headers_mut().insert(name, value);
        }
        let stream = TcpStream::connect(self.address).await.unwrap();
        match client_async(request, stream).await {
            Ok((socket, _)) => Ok(socket),
            Err(Error::Http(response)) => Err(response.status().as_u16()),
            Err(error) => panic!("{error}"),
        }
    }

    /// An open stream of events.
    pub(super) async fn events(&self) -> Socket {
        let mut socket = self.socket("/events", STREAM).await.unwrap();
        assert_eq!(next_json(&mut socket).await["Status"], 200);
        socket
    }
}

pub(super) async fn next(socket: &mut Socket) -> Message {
    let next = timeout(DEADLINE, socket.next()).await;
    next.unwrap().unwrap().unwrap()
}

pub(super) async fn next_json(socket: &mut Socket) -> Value {
    serde_json::from_slice(&next(socket).await.into_data()).unwrap()
}

pub(super) async fn until_closed(mut socket: Socket) {
    let closed = async { while let Some(Ok(_)) = socket.next().await {} };
    let closed = timeout(DEADLINE, closed).await;
    closed.expect("the WebSocket is still open");
}
