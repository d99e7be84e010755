//! Registries that are slow, overloaded, or behind a connection that breaks.

use std::iter::repeat;

use super::*;

const PART: usize = 100_000;

/// An image whose top layer is in no other image and cannot be compressed. Returns that layer.
async fn push_unique(world: &World, name: &str) -> String {
    let mut noise = vec![0; 3 * PART + PART / 2];
    getrandom::fill(&mut noise).unwrap();
    let write = |root: &Path| std::fs::write(root.join("noise"), noise).unwrap();
    world.push_changed(name, &json!({}), write).await;
    let manifest = get(world, &name.replace(':', "/manifests/")).await;
    manifest["layers"][1]["digest"].as_str().unwrap().to_owned()
}

/// Where each download of a blob was to begin, in units of [`PART`].
fn offsets(front: &Front, blob: &str) -> Vec<usize> {
    let offset = |request: &Request| {
        let range = request.header("range").unwrap_or("bytes=0-");
        range[6..range.len() - 1].parse::<usize>().unwrap() / PART
    };
    front.seen(blob).iter().map(offset).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_is_resumed_where_its_download_broke() {
    use Action::{Close, Corrupt, Cut, CutWithoutRange, Stall};
    let world = World::new().await;
    let mut registries = registries();
    registries.timeouts.stall = Duration::from_secs(3);
    let executor = connect(&world, registries).await;
    let front = Front::start(&world.registry, None).await;
    let drip = [vec![Cut(1); 9], vec![Cut(PART)]].concat();
    for (actions, expected) in [
        (
            vec![Cut(PART), Close, status(503), Stall(PART)],
            vec![0, 1, 1, 1, 2],
        ),
        (vec![Cut(PART), CutWithoutRange(2 * PART)], vec![0, 1, 2]),
        (vec![Cut(PART), status(416)], vec![0, 1, 0]),
        (vec![Cut(PART), Corrupt], vec![0, 1, 0]),
        // Attempts that make progress do not count.
        (drip, [vec![0; 10], vec![1]].concat()),
    ] {
        let layer = push_unique(&world, "app:big").await;
        front.script_for(&layer, actions.clone());
        let image = pulled(&executor, &front.image("app:big")).await;
        assert_eq!(image.layers[1].0, layer);
        assert_eq!(offsets(&front, &layer), expected, "{actions:?}");
    }
    let layer = push_unique(&world, "app:bad").await;
    front.script_for(&layer, [Cut(PART), Corrupt].into_iter().cycle());
    let error = refused(&executor, &front.image("app:bad")).await;
    assert!(
        error.contains(&format!("registry {}", front.address)),
        "{error}"
    );
    front.script_for(&layer, repeat(Corrupt));
    let error = refused(&executor, &front.image("app:bad")).await;
    assert!(error.ends_with("does not match its digest)"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_pull_continues_a_failed_or_cancelled_one() {
    let world = World::new().await;
    let mut executor = connect(&world, registries()).await;
    let front = Front::start(&world.registry, None).await;
    let (layer, image) = (push_unique(&world, "app:big").await, front.image("app:big"));
    let mut steps = executor.pulling();
    front.script_for(&layer, [Action::Cut(PART), Action::Silence]);
    let stopped = request(image.clone());
    let stalled = async {
        while steps.next().await.unwrap().step != PullStep::Downloaded {}
        while front.seen(&layer).len() < 2 {
            tokio::task::yield_now().await;
        }
        ctr(&world, "leases list")
    };
    let leases = tokio::select! {
        outcome = executor.pull(&stopped) => panic!("{outcome:?}"),
        leases = within(stalled) => leases,
    };
    assert!(
        leases.contains("swarm.pull") && !leases.contains("expire"),
        "{leases}"
    );
    within(async {
        while ctr(&world, "leases list").contains("swarm.pull") {
            tokio::task::yield_now().await;
        }
    })
    .await;
    front.script_for(
        &layer,
        [Action::Cut(PART)].into_iter().chain(repeat(status(502))),
    );
    let error = refused(&executor, &image).await;
    assert!(
        error.ends_with("is unavailable: 502 Bad Gateway)"),
        "{error}"
    );
    assert_eq!(offsets(&front, &layer), [1, 2, 2, 2, 2, 2, 2, 2]);
    assert!(ctr(&world, "leases list").contains("gc.expire"));
    // Neither a restart nor a garbage collection loses anything.
    drop(executor);
    executor = connect(&world, registries()).await;
    ctr(&world, "leases create --id other");
    ctr(&world, "leases delete --sync other");
    front.script(|_| Action::Pass);
    pulled(&executor, &image).await;
    assert_eq!(offsets(&front, "GET /v2/app/"), [2], "all else was here");
    assert_eq!(ctr(&world, "leases list --quiet"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn transient_failures_are_retried_and_retry_after_is_obeyed() {
    let front = Front::start("", None).await;
    let manifest = json!({"manifests": []}).to_string();
    let (image, registries) = (request(front.image("app:1")), registries());
    let busy = |seconds| status_with(429, &format!("Retry-After: {seconds}"));
    let quota = r#"{"errors":[{"code":"TOOMANYREQUESTS","message":"pull rate limit"}]}"#;
    let quota = Action::Reply(429, "Retry-After: 3600\r\n".into(), quota.into());
    let circle = status_with(307, "Location: /v2/app/manifests/1");
    for (actions, requests, error) in [
        (
            vec![status(500), Action::Close, status(408), busy(0)],
            5,
            "",
        ),
        (
            vec![status(503); 9],
            5,
            "unavailable: 503 Service Unavailable",
        ),
        (
            vec![quota],
            1,
            "toomanyrequests: pull rate limit (retry after 3600s)",
        ),
        (vec![status(400)], 1, ": 400 Bad Request"),
        (vec![status(404)], 1, "No such image"),
        (vec![circle; 20], 11, "stopped after 10 redirects"),
        (vec![busy(1)], 2, ""),
    ] {
        let pause = Duration::from_secs((requests == 2).into());
        let mut actions = actions.into_iter();
        let good = Action::Reply(200, String::new(), manifest.clone());
        front.script(move |request| {
            let fault = request.has("manifests").then(|| actions.next());
            fault.flatten().unwrap_or_else(|| good.clone())
        });
        let start = Instant::now();
        let found = within(resolve_image(&image, &registries)).await;
        let found = found.err().map(|error| error.to_string());
        assert_eq!(found.is_none(), error.is_empty(), "{found:?}");
        assert!(
            found.as_ref().is_none_or(|text| text.contains(error)),
            "{found:?}"
        );
        assert_eq!(front.seen("manifests").len(), requests, "{error}");
        assert!(start.elapsed() >= pause);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_costs_one_head_and_a_slow_registry_is_waited_for() {
    let world = World::new().await;
    let mut registries = registries();
    registries.timeouts.during_outage = Duration::from_millis(500);
    let executor = connect(&world, registries).await;
    let front = Front::start(&world.registry, None).await;
    let (image, slow) = (front.image("app:exit7"), Duration::from_millis(1500));
    let first = pulled(&executor, &image).await;
    front.script(|_| Action::Pass);
    assert_eq!(pulled(&executor, &image).await, first);
    let lines = front.seen("/app/").into_iter().map(|request| request.line);
    assert_eq!(lines.collect::<Vec<_>>(), ["HEAD /v2/app/manifests/exit7"]);
    front.script_for("HEAD", [status(405)]);
    assert_eq!(pulled(&executor, &image).await, first);

    let moved = world.push("app:exit7", &json!({"Cmd": ["/new"]})).await;
    front.script_for("/v2/", [Action::Delay(slow)]);
    assert_eq!(pulled(&executor, &image).await.manifest_digest, moved);

    let kept = async || match within(executor.pull(&request(image.clone()))).await {
        Ok(PullOutcome::Kept { failure, .. }) => failure.to_string(),
        other => panic!("{other:?}"),
    };
    front.script(|_| status(503));
    assert!(kept().await.ends_with("503 Service Unavailable"));
    let explicit = within(executor.pull_or_fail(&request(image.clone()), "")).await;
    assert!(explicit.unwrap_err().to_string().contains("503"));
    // During the outage a task does not wait for the timeout, which would be another failure.
    front.script(|_| Action::Silence);
    assert!(kept().await.ends_with("503 Service Unavailable"));
    // A user's pull does wait, and its success ends the outage for tasks.
    front.script_for("HEAD", repeat(Action::Delay(slow)));
    let explicit = within(executor.pull_or_fail(&request(image.clone()), "")).await;
    assert_eq!(explicit.unwrap(), pulled(&executor, &image).await);
}
