//! What a link and a session allow, and when they end.

use hyper::Method;
use serde_json::{Value, json};
use swarm_agent_engine_api::Role;
use swarm_api::swarm::extensions::page::{LINKS_PATH, SESSION_PATH};
use swarm_model::types::User;

use super::browser::{Browser, STREAM, until_closed, with_page};
use crate::support::{Engine, client::exchange, refused, users::User as Client, web, world::now};

#[tokio::test]
async fn a_link_works_once_and_its_session_needs_both_cookie_and_key_until_the_logout() {
    let engine = with_page().await;
    let mut browser = Browser::with_link(&engine, json!({"Name": "jo"})).await;
    let mut second = browser.clone();
    let login = browser.log_in().await;
    let cookie = login.header("set-cookie");
    assert!(cookie.ends_with("; HttpOnly; SameSite=Strict"), "{cookie}");
    assert_eq!(second.log_in().await.status, 401);

    let session = browser.get(SESSION_PATH).await.json();
    let end = &login.json()["ExpiresAt"];
    let expected = json!({
        "Name": "ui:jo", "Role": "view", "Services": [], "AllowsLogs": false, "ExpiresAt": end,
    });
    assert_eq!(session, expected);
    let other = Browser::logged_in(&engine, json!({})).await;
    for name in ["cookie", "x-swarm-key"] {
        for value in ["", other.headers[name].as_str()] {
            let half = browser.with(name, value);
            assert_eq!(half.get("/services").await.status, 401, "{name}");
            assert_eq!(half.socket("/events", STREAM).await.err(), Some(401));
        }
    }

    let events = browser.events().await;
    let logout = browser.send(Method::DELETE, SESSION_PATH, Value::Null);
    assert_eq!(logout.await.status, 204);
    until_closed(events).await;
    assert_eq!(browser.get("/services").await.status, 401);
    assert_eq!(other.get("/services").await.status, 200);
}

async fn scale(engine: &Engine, browser: &Browser, spec: Value) -> u16 {
    let version = engine.get("/services/web").await.json()["Version"]["Index"].clone();
    let path = format!("/v1.52/services/web/update?version={version}");
    browser.send(Method::POST, &path, spec).await.status
}

#[tokio::test]
async fn a_session_has_the_rights_of_its_role_and_no_more() {
    let engine = with_page().await;
    let before = engine.get("/services/web").await.json();
    let viewer = Browser::logged_in(&engine, json!({})).await;
    assert_eq!(scale(&engine, &viewer, web(3)).await, 403);
    let link = viewer.send(Method::POST, LINKS_PATH, json!({"Role": "admin"}));
    assert_eq!(link.await.status, 403);
    assert_eq!(engine.get("/services/web").await.json(), before);

    let ci = Browser::logged_in(&engine, json!({"Role": "release", "Services": ["web"]})).await;
    let session = ci.get(SESSION_PATH).await.json();
    assert_eq!(session["Services"], json!([before["ID"]]));
    assert_eq!(scale(&engine, &ci, web(3)).await, 200);
    let mut more = web(3);
    more["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["A=b"]);
    assert_eq!(scale(&engine, &ci, more).await, 403);

    // As after the host has left, and has become a manager of another swarm.
    engine.world.lock().membership.node_id = "x".repeat(25).parse().unwrap();
    assert_eq!(viewer.get("/info").await.status, 401);
}

#[tokio::test]
async fn a_users_session_needs_the_leader_and_ends_with_the_user() {
    let engine = with_page().await;
    let fingerprint = engine.user(Role::Admin).fingerprint;
    let mut user = User {
        expires_at: engine.world.lock().grants[&fingerprint].expires_at,
        fingerprint: fingerprint.clone(),
        ..User::default()
    };
    user.spec.name = "jo".into();
    engine.world.lock().users.push(user);
    let both = json!({"User": "jo", "Role": "view"});
    assert_eq!(engine.post(LINKS_PATH, both).await.status, 400);
    let mut jo = Browser::with_link(&engine, json!({"User": "jo"})).await;
    let mut unused = Browser::with_link(&engine, json!({"User": "jo"})).await;

    engine.world.lock().is_leaderless = true;
    let refusal = refused(503, "cannot check the user jo: no leader");
    assert_eq!(jo.log_in().await.refusal(), refusal);
    let without_user = Browser::logged_in(&engine, json!({})).await;
    assert_eq!(without_user.get("/info").await.status, 200);
    engine.world.lock().is_leaderless = false;
    assert_eq!(jo.log_in().await.json()["Role"], "admin");
    assert_eq!(jo.get("/swarm").await.status, 200);

    // The fake leader sends no event at a removal, but is asked often after an expiry.
    let world = || engine.world.lock();
    let renewed = world().grants.clone();
    world().grants.get_mut(&fingerprint).unwrap().expires_at = now();
    let events = jo.events().await;
    world().grants.clear();
    until_closed(events).await;
    let refusal = refused(401, "user jo has been removed");
    assert_eq!(jo.get("/services").await.refusal(), refusal);
    assert_eq!(unused.log_in().await.refusal(), refusal);
    world().grants = renewed;
    assert_eq!(jo.get("/services").await.status, 401);
}

#[tokio::test]
async fn every_user_gets_a_link_with_its_own_role_and_no_other() {
    let engine = with_page().await;
    let users = [Role::Discover, Role::View, Role::Release].map(|it| (it, engine.user(it)));
    let ask = async |user: &Client, request: Value| {
        let (body, json) = (request.to_string(), ("content-type", "application/json"));
        let stream = user.connect().await;
        exchange(stream, Method::POST, LINKS_PATH, Some(body), &[json]).await
    };
    let (status, text) = ask(&users[1].1, json!({})).await.refusal();
    assert!(status == 409 && text.contains("ui --persist"), "{text}");
    Browser::with_link(&engine, json!({})).await;
    for (role, user) in &users {
        for (member, value) in [
            ("Role", json!("admin")),
            ("User", json!("admin")),
            ("Name", json!("jo")),
            ("Services", json!(["web"])),
            ("Listen", json!("127.0.0.1:0")),
            ("Key", json!("key")),
            ("Persist", json!(true)),
        ] {
            let status = ask(user, json!({member: value})).await.status;
            assert_eq!(status, 403, "{role} {member}");
        }
        let mut browser = Browser::of(ask(user, json!({})).await.json());
        let session = browser.log_in().await.json();
        assert_eq!([&session["Name"], &session["Role"]], [role.name(); 2]);
        assert_eq!(browser.get("/swarm").await.status, 403);
        let renewal = browser.send(Method::POST, LINKS_PATH, json!({})).await;
        assert_eq!(renewal.status, 403);
        engine.world.lock().grants.remove(&user.fingerprint);
        assert_eq!(browser.get("/services").await.status, 401);
    }
}

#[tokio::test]
async fn a_link_and_every_link_that_is_made_from_it_end_with_the_first_maker() {
    let engine = with_page().await;
    let admin = engine.user(Role::Admin);
    let (first, request) = (
        Browser::with_link(&engine, json!({})).await,
        json!({"Role": "admin"}),
    );
    let body = Some(request.to_string());
    let made = exchange(
        admin.connect().await,
        Method::POST,
        LINKS_PATH,
        body,
        &first.header_list(),
    )
    .await;
    let mut own = Browser {
        link: made.json(),
        ..first.clone()
    };
    assert_eq!(own.log_in().await.status, 201);
    let derive = async || Browser {
        link: own
            .send(Method::POST, LINKS_PATH, request.clone())
            .await
            .json(),
        ..first.clone()
    };
    let (mut derived, mut unused) = (derive().await, derive().await);
    assert_eq!(derived.log_in().await.status, 201);
    assert_eq!(derived.get("/swarm").await.status, 200);

    engine.world.lock().grants.clear();
    let refusal = refused(401, "user admin has been removed");
    assert_eq!(own.get("/swarm").await.refusal(), refusal);
    assert_eq!(derived.get("/swarm").await.refusal(), refusal);
    assert_eq!(unused.log_in().await.refusal(), refusal);
}
