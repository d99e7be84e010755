//! The flags of the commands for containers and images, by the requests that they make.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::{Request, Response, service::service_fn};
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use swarm_manager_cli::run_with;
use tokio::net::UnixListener;
use tokio::task::{LocalSet, spawn_local};

use super::{Shared, terminal};

fn without_empty(value: Value) -> Value {
    let Value::Object(fields) = value else {
        return value;
    };
    let empty = json!([null, "", 0, false, {}, [], [0, 0]]);
    let fields = fields
        .into_iter()
        .map(|(name, it)| (name, without_empty(it)));
    fields
        .filter(|(_, it)| !empty.as_array().unwrap().contains(it))
        .collect()
}

/// A request in the form of the recording. Another test compares the body of `create`.
async fn describe(request: Request<Incoming>) -> Value {
    let (head, body) = request.into_parts();
    let path = head.uri.path().splitn(3, '/').last().unwrap();
    let query = head.uri.query().unwrap_or_default().split('&');
    let query = query.map(|pair| percent_decode_str(pair).decode_utf8_lossy().into_owned());
    let is_empty =
        |pair: &String| pair.is_empty() || pair.ends_with("={}") || pair.ends_with("=[]");
    let mut parts: Vec<String> = query.filter(|pair| !is_empty(pair)).collect();
    parts.sort();
    parts.insert(0, format!("{} /{path}", head.method));
    let body = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).ok();
    let body = body
        .filter(|_| path != "containers/create")
        .map(without_empty);
    parts.into_iter().map(Value::from).chain(body).collect()
}

/// Refuses every request, and keeps the last.
async fn serve(listener: UnixListener, last: Rc<RefCell<Value>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let last = Rc::clone(&last);
        let refuse = service_fn(move |request| {
            let last = Rc::clone(&last);
            async move {
                last.replace(describe(request).await);
                Ok::<_, Infallible>(Response::builder().status(500).body(String::new()).unwrap())
            }
        });
        spawn_local(http1::Builder::new().serve_connection(TokioIo::new(stream), refuse));
    }
}

#[tokio::test]
async fn requests_are_the_stock_clients() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("engine.sock");
    let (tasks, last) = (LocalSet::new(), Rc::default());
    tasks.spawn_local(serve(
        UnixListener::bind(&socket).unwrap(),
        Rc::clone(&last),
    ));
    let lines: Vec<&str> = include_str!("requests.txt").lines().skip(1).collect();
    for case in lines.chunks(2) {
        let shown = Shared::default();
        let terminal = terminal(&shown, &shown, Timestamp::UNIX_EPOCH);
        let words: Vec<String> = case[0].split(' ').map(str::to_owned).collect();
        let host = crate::with_host(&format!("unix://{}", socket.display()));
        let code = tasks.run_until(run_with(&words, host, terminal)).await;
        let expected: Value = serde_json::from_str(case[1]).unwrap();
        assert_eq!(
            (last.take(), code),
            (expected, 1),
            "{}: {}",
            case[0],
            shown.text()
        );
    }
}
