//! Pushing to a real registry, behind one that demands credentials, redirects or fails.

use swarm_agent_executor::{PushStep, list_tags, search};
use tokio::sync::mpsc;

use super::credentials::{demand_password, demand_tokens, password};
use super::*;

/// Tags `source` and pushes it. Returns the digest, and what became of each layer.
async fn push(
    executor: &dyn Executor,
    source: &str,
    image: String,
    secret: &str,
) -> Result<(String, Vec<PushStep>), String> {
    let operations = executor.operations().unwrap();
    operations.tag(source, &name(&image)).await.unwrap();
    let (progress, mut reports) = mpsc::channel(64);
    let auth = Some(password(secret));
    let pushed = within(operations.push(&PullRequest { image, auth }, "", &progress)).await;
    let steps = std::iter::from_fn(|| reports.try_recv().ok()).map(|(_, step)| step);
    let ends = steps.filter(|it| !matches!(it, PushStep::Preparing | PushStep::Pushing { .. }));
    Ok((
        pushed.map_err(|error| error.to_string())?.digest,
        ends.collect(),
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_sends_only_what_the_registry_lacks() {
    let world = World::new().await;
    let executor = connect(&world, registries()).await;
    let image = pulled(&executor, &world.image("app:exit7")).await;
    let front = Front::start(&world.registry, None).await;
    let push =
        async |name, secret| push(&executor, &image.reference, front.image(name), secret).await;
    let pushed = |step: PushStep| Ok((image.manifest_digest.clone(), vec![step; 2]));
    demand_password(&front);
    let error = push("one:1", "other").await.unwrap_err();
    assert!(error.contains("push access denied"), "{error}");
    assert_eq!(push("one:1", "secret").await, pushed(PushStep::Pushed));
    assert_eq!(push("one:2", "secret").await, pushed(PushStep::Present));
    demand_tokens(&front, |_| Action::Pass);
    assert_eq!(
        push("two:1", "secret").await,
        pushed(PushStep::Mounted("one".into()))
    );
    for request in front.seen("/token") {
        assert!(
            request.has("scope=repository%3Atwo%3Apull%2Cpush"),
            "{request:?}"
        );
    }
    let local = executor.find_image(&front.image("two:1")).await.unwrap();
    assert!(local.pushed && !local.pullable);
    let mut tags = list_tags(&request(world.image("one")), &registries())
        .await
        .unwrap();
    tags.sort();
    assert_eq!(tags, ["1", "2"]);
    assert_eq!(
        get(&world, "two/manifests/1").await,
        get(&world, "app/manifests/exit7").await
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_follows_redirects_without_credentials_and_reports_refusals() {
    let world = World::new().await;
    let executor = connect(&world, registries()).await;
    let image = pulled(&executor, &world.image("app:exit7")).await;
    let front = Front::start(&world.registry, None).await;
    let storage = Front::start(&world.registry, None).await;
    let push = async |name| push(&executor, &image.reference, front.image(name), "secret").await;
    let denial = json!({"errors": [{"code": "DENIED", "message": "quota exceeded"}]});
    let denial = Action::Reply(403, String::new(), denial.to_string());
    front.script_for("POST", std::iter::repeat(denial));
    let error = push("one:1").await.unwrap_err();
    assert!(error.contains("denied: quota exceeded"), "{error}");
    let address = storage.address.clone();
    front.script(move |request| match request.header("authorization") {
        None => status_with(401, "WWW-Authenticate: Basic realm=\"guard\""),
        Some(_) if request.has("digest=") => status_with(
            307,
            &format!("Location: http://{address}{}", request.target()),
        ),
        Some(_) => Action::Pass,
    });
    storage.script_for("PUT", [Action::Close, status(503)]);
    assert_eq!(push("one:1").await.unwrap().0, image.manifest_digest);
    let seen = storage.seen("PUT");
    assert_eq!(
        seen.len(),
        5,
        "two layers, the configuration, and two repetitions"
    );
    assert!(seen.iter().all(|it| it.header("authorization").is_none()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_asks_the_older_api() {
    let front = Front::start("", None).await;
    let ask = async || search(&front.address, "a b", 3, None, &registries()).await;
    front.script(|_| status(404));
    assert!(
        ask()
            .await
            .unwrap_err()
            .to_string()
            .contains("does not support searches")
    );
    front.script(|_| Action::Reply(200, String::new(), r#"{"results":[1]}"#.into()));
    assert_eq!(ask().await, Ok(json!([1])));
    assert_eq!(front.seen("search")[0].line, "GET /v1/search?q=a+b&n=3");
}
