//! What the next agent has of the page.

use std::{fs, os::unix::fs::PermissionsExt as _};

use hyper::Method;
use serde_json::{Value, json};
use swarm_api::swarm::extensions::page::{LINKS_PATH, PATH, SESSION_PATH};
use tokio::net::{TcpListener, TcpStream};

use super::browser::{Browser, install_page, with_page};
use crate::support::{Engine, world::World};

const FILES: [&str; 2] = ["page.json", "page-sessions.json"];
/// Addresses that no other test gets, although they are closed at times.
const OWN_IPS: [&str; 2] = ["127.49.0.2", "127.49.0.3"];

/// Closes the port of `earlier`, and returns a copy of its files as they were before.
async fn stop(earlier: &Engine) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for name in FILES {
        let file = earlier.directory.path().join(name);
        let mode = fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        fs::copy(file, directory.path().join(name)).unwrap();
    }
    assert_eq!(earlier.delete(PATH).await.status, 204);
    assert!(!is_saved(earlier));
    directory
}

async fn start(directory: tempfile::TempDir) -> Engine {
    let engine = Engine::start_in(World::manager(), directory).await;
    install_page(&engine);
    engine
}

fn is_saved(engine: &Engine) -> bool {
    let exists = |name: &&str| engine.directory.path().join(name).exists();
    FILES.iter().any(exists)
}

#[tokio::test]
async fn a_persistent_page_keeps_its_sessions_with_their_roles_but_no_link_and_no_logout() {
    let first = with_page().await;
    let listen = json!({"Listen": format!("{}:0", OWN_IPS[0])});
    let mut viewer = Browser::of(first.post(LINKS_PATH, listen).await.json());
    assert_eq!(viewer.log_in().await.status, 201);
    assert!(!is_saved(&first));
    let request = json!({"Persist": true, "Role": "admin"});
    let link = async || Browser::of(first.post(LINKS_PATH, request.clone()).await.json());
    let (mut admin, mut left, mut unused) = (link().await, link().await, link().await);
    assert_eq!(admin.log_in().await.status, 201);
    assert_eq!(left.log_in().await.status, 201);
    let logout = left.send(Method::DELETE, SESSION_PATH, Value::Null);
    assert_eq!(logout.await.status, 204);
    let before = viewer.get(SESSION_PATH).await.json();

    let second = start(stop(&first).await).await;
    let link = second.post(LINKS_PATH, json!({})).await.json();
    assert_eq!(link["Listen"], viewer.link["Listen"]);
    assert_eq!(viewer.get(SESSION_PATH).await.json(), before);
    assert_eq!(viewer.get("/swarm").await.status, 403);
    assert_eq!(admin.get("/swarm").await.status, 200);
    assert_eq!(left.get("/info").await.status, 401);
    assert_eq!(unused.log_in().await.status, 401);
}

#[tokio::test]
async fn a_persistent_page_keeps_its_address_and_certificate_and_waits_for_a_taken_port() {
    let first = with_page().await;
    let signed = rcgen::generate_simple_self_signed(["swarm.example".to_owned()]).unwrap();
    let mut request = json!({
        "Certificate": signed.cert.pem(),
        "Key": signed.signing_key.serialize_pem(),
    });
    let certificate = request.clone();
    request["Listen"] = json!(format!("{}:0", OWN_IPS[1]));
    (request["Address"], request["Persist"]) = (json!("swarm.example:443"), json!(true));
    let address = Browser::of(first.post(LINKS_PATH, request).await.json()).address;

    let files = stop(&first).await;
    let taken = TcpListener::bind(address).await.unwrap();
    let second = start(files).await;
    let (status, text) = second.post(LINKS_PATH, json!({})).await.refusal();
    assert!(status == 409 && text.contains("ui --off"), "{text}");
    drop(taken);
    // Another certificate than the port's would be refused.
    let link = second.post(LINKS_PATH, certificate).await.json();
    let link = link["Link"].as_str().unwrap();
    assert!(link.starts_with("https://swarm.example:443/#login="));
    assert!(TcpStream::connect(address).await.is_ok());
}
