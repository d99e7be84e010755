//! When the port is open, what other sites can do with it, and which files it serves.

use std::sync::Arc;

use hyper::Method;
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use swarm_api::swarm::extensions::page::{LINKS_PATH, PATH, SESSION_PATH};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use super::browser::{Browser, STREAM, install_page, until_closed, with_page};
use crate::{
    access::begin,
    support::{Engine, WORKER_TEXT, client::exchange, refused, with_web, world::World},
    tls,
};

/// An address that no other test gets, although it is closed at times.
const OWN_IP: &str = "127.49.0.1";

#[tokio::test]
async fn the_page_is_off_until_a_link_is_made_and_after_it_is_turned_off() {
    let engine = with_web().await;
    let taken = TcpListener::bind((OWN_IP, 0)).await.unwrap();
    let address = taken.local_addr().unwrap();
    let request = json!({"Listen": address.to_string()});
    let link = async |request: &Value| engine.post(LINKS_PATH, request.clone()).await;
    let (status, text) = link(&request).await.refusal();
    assert!(status == 404 && text.contains("npm run build"), "{text}");
    install_page(&engine);
    let (status, text) = link(&request).await.refusal();
    assert!(status == 409 && text.contains("already in use"), "{text}");
    drop(taken);
    for (member, value, status) in [
        ("Role", json!("root"), 400),
        ("Role", json!("release"), 400),
        ("Services", json!(["web"]), 400),
        ("Name", json!("a b"), 400),
        ("User", json!("nosuch"), 404),
        ("Address", json!("swarm.example"), 400),
        ("Key", json!("no key"), 400),
        ("Lifetime", json!(1), 400),
    ] {
        let mut request = request.clone();
        request[member] = value;
        assert_eq!(link(&request).await.status, status, "{request}");
    }
    assert!(TcpStream::connect(address).await.is_err());

    let first = link(&request).await.json();
    let start = format!("http://{address}/#login=");
    assert!(first["Link"].as_str().unwrap().starts_with(&start));
    let second = link(&json!({})).await.json();
    assert!(second["Listen"] == first["Listen"] && second["Link"] != first["Link"]);
    let moved = link(&json!({"Listen": "127.0.0.1:0"})).await.refusal();
    let text = format!("the page is already on at {address}: run \"ui --off\" first");
    assert_eq!(moved, (409, text));
    assert_eq!(engine.delete(PATH).await.status, 204);
    assert!(TcpStream::connect(address).await.is_err());

    let mut browser = Browser::logged_in(&engine, json!({})).await;
    let events = browser.events().await;
    assert_eq!(engine.delete(PATH).await.status, 204);
    until_closed(events).await;
    browser.address = Browser::with_link(&engine, json!({})).await.address;
    assert_eq!(browser.get("/services").await.status, 401);

    let worker = Engine::start(World::worker()).await;
    install_page(&worker);
    let refusal = worker.post(LINKS_PATH, request).await.refusal();
    assert_eq!(refusal, refused(503, WORKER_TEXT));
}

#[tokio::test]
async fn a_request_with_another_host_or_origin_does_nothing() {
    let engine = with_page().await;
    let mut admin = Browser::with_link(&engine, json!({"Role": "admin"})).await;
    let mut foreign = admin.with("origin", "http://other.example");
    assert_eq!(foreign.log_in().await.status, 403);
    // As through `ssh -L 9:...`.
    admin = admin.with("host", "localhost:9");
    admin = admin.with("origin", "http://localhost:9");
    assert_eq!(admin.log_in().await.status, 201);

    for host in ["other.example:9", "localhost.example", "a@localhost:9"] {
        let rebound = admin.with("host", host);
        let rebound = rebound.with("origin", &format!("http://{host}"));
        for path in ["/", "/services"] {
            assert_eq!(rebound.get(path).await.status, 403, "{host}{path}");
        }
    }
    for origin in ["", "null", "http://localhost:8", "https://localhost:9"] {
        let other = admin.with("origin", origin);
        let removal = other.send(Method::DELETE, "/services/web", Value::Null);
        assert_eq!(removal.await.status, 403, "{origin}");
        assert_eq!(other.socket("/events", STREAM).await.err(), Some(403));
        // A browser names no origin when the page itself reads.
        let status = other.get("/services/web").await.status;
        assert_eq!(status, if origin.is_empty() { 200 } else { 403 });
    }
    admin.events().await;
    let removal = admin.send(Method::DELETE, "/services/web", Value::Null);
    assert_eq!(removal.await.status, 200);
}

#[tokio::test]
async fn only_the_bundle_is_served_without_a_login_and_only_it_can_run_scripts() {
    let engine = with_page().await;
    let mut browser = Browser::with_link(&engine, json!({})).await;
    let index = browser.get("/").await;
    assert_eq!(index.body, b"<!doctype html>");
    assert_eq!(index.header("cache-control"), "no-store");
    let policy = index.header("content-security-policy");
    assert!(policy.starts_with("default-src 'none'; script-src 'self'; "));
    for (accepted, coding, body) in [
        ("gzip, br", "gzip", "compressed"),
        ("gzip;q=0", "", "plain"),
        ("", "", "plain"),
    ] {
        let browser = browser.with("accept-encoding", accepted);
        let script = browser.get("/assets/main-1.js").await;
        let names = ["content-encoding", "content-type", "cache-control"];
        let kind = "text/javascript; charset=utf-8";
        let expected = [coding, kind, "max-age=31536000, immutable"];
        assert_eq!(names.map(|name| script.header(name)), expected);
        assert_eq!(script.body, body.as_bytes());
    }
    let outside = engine.directory.path().join("share/swarm/outside.js");
    for (path, status) in [
        ("/assets/../../outside.js", 404),
        ("/assets/..%2F..%2Foutside.js", 404),
        (&format!("/assets/{}", outside.display()), 404),
        ("/assets/nosuch.js", 404),
        ("/../outside.js", 401),
        ("/_ping", 401),
    ] {
        assert_eq!(browser.get(path).await.status, status, "{path}");
    }

    let refusal = browser.get("/services").await;
    browser.log_in().await;
    for reply in [refusal, browser.get("/services").await] {
        assert!(reply.header("content-security-policy").ends_with("sandbox"));
        assert_eq!(reply.header("x-content-type-options"), "nosniff");
        assert_eq!(reply.header("cache-control"), "no-store");
    }
}

#[tokio::test]
async fn with_the_operators_certificate_the_port_speaks_only_tls() {
    let engine = with_page().await;
    let signed = || rcgen::generate_simple_self_signed(["swarm.example".to_owned()]).unwrap();
    let (own, other) = (signed(), signed());
    let mut request = json!({
        "Listen": "127.0.0.1:0",
        "Address": "swarm.example:443",
        "Certificate": own.cert.pem(),
        "Key": other.signing_key.serialize_pem(),
    });
    assert_eq!(engine.post(LINKS_PATH, request.clone()).await.status, 400);
    request["Key"] = json!(own.signing_key.serialize_pem());
    let browser = Browser::with_link(&engine, request).await;
    let link = browser.link["Link"].as_str().unwrap();
    assert!(link.starts_with("https://swarm.example:443/#login="));
    let plain = TcpStream::connect(browser.address).await.unwrap();
    let plain = tls::until_closed(begin(plain, "GET /", "").await).await;
    assert!(!plain.contains("HTTP"), "{plain}");

    let mut roots = RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(swarm_http::crypto_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let stream = TcpStream::connect(browser.address).await.unwrap();
    let name = "swarm.example".try_into().unwrap();
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream);
    let stream = stream.await.unwrap();
    let browser = browser.with("host", "swarm.example");
    let browser = browser.with("origin", "https://swarm.example");
    let (login, headers) = (browser.login().to_string(), browser.header_list());
    let reply = exchange(stream, Method::POST, SESSION_PATH, Some(login), &headers).await;
    assert_eq!(reply.status, 201);
    assert!(reply.header("set-cookie").ends_with("; Secure"));
}
