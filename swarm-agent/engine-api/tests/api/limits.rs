//! Requests beyond the limits of the API.

use hyper::Method;

use crate::support::{Engine, world::World};

#[tokio::test]
async fn a_body_beyond_a_limit_is_refused_with_the_limit() {
    let engine = Engine::start(World::manager()).await;
    let mounts = "{},".repeat(1_000_000);
    for (body, status, text) in [
        (
            format!(r#"{{"Name":"{}"}}"#, "x".repeat(20 << 20)),
            413,
            "the request is too large: the limit is 8 MiB",
        ),
        (
            format!(r#"{{"TaskTemplate":{{"ContainerSpec":{{"Mounts":[{mounts}{{}}]}}}}}}"#),
            413,
            "too many values in the request: the limit is 400000",
        ),
        (
            "[".repeat(100_000),
            400,
            "invalid JSON: nested too deeply: the limit is 100 levels",
        ),
        // Brackets and commas in a string do not count, and the error does not repeat all of it.
        (
            format!(r#"{{"Labels":"\"{}"}}"#, "[,".repeat(300_000)),
            400,
            "expected a map",
        ),
    ] {
        let json = [("content-type", "application/json")];
        let reply = engine.send(Method::POST, "/services/create", Some(body), &json);
        let (found, message) = reply.await.refusal();
        assert_eq!(found, status, "{message}");
        assert!(
            message.ends_with(text) && message.len() <= 4096,
            "{message}"
        );
    }
}
