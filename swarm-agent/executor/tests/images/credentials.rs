//! Registries that give their images only to those who log in.

use std::collections::BTreeSet;

use super::*;

/// `user:secret`.
const PASSWORD: &str = "Basic dXNlcjpzZWNyZXQ=";
const GRANT: &str = "grant_type=refresh_token&refresh_token=se%2Bcret&service=guard&";

pub(super) fn password(password: &str) -> RegistryCredentials {
    RegistryCredentials::of_user("user".into(), password.into())
}

/// Demands tokens, and grants them for the password or the identity token `se+cret`. A token has
/// expired once it was used, but `lasting` never does.
pub(super) fn demand_tokens(
    front: &Front,
    mut granted: impl FnMut(&Request) -> Action + Send + 'static,
) {
    let mut valid = BTreeSet::new();
    let mut numbers = 0..;
    front.script(move |request| {
        let shown = request.header("authorization").unwrap_or_default();
        if request.has(" /token") {
            if shown != PASSWORD && !request.body.starts_with(GRANT) {
                return status(if request.has("POST") { 400 } else { 401 });
            }
            let token = numbers.next().unwrap().to_string();
            valid.insert(format!("Bearer {token}"));
            return Action::Reply(200, String::new(), json!({ "token": token }).to_string());
        }
        if valid.remove(shown) || shown == "Bearer lasting" {
            return granted(request);
        }
        let realm = format!("realm=\"http://{}/token\",service=\"guard\"", request.front);
        status_with(401, &format!("WWW-Authenticate: Bearer {realm}"))
    });
}

pub(super) fn demand_password(front: &Front) {
    front.script(|request| match request.header("authorization") {
        Some(PASSWORD) => Action::Pass,
        _ => status_with(401, "WWW-Authenticate: Basic realm=\"guard\""),
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_image_is_pulled_with_a_password_or_a_token() {
    let world = World::new().await;
    let executor = connect(&world, registries()).await;
    let token = |token: &str| RegistryCredentials::IdentityToken(token.into());
    let access = |token: &str| RegistryCredentials::AccessToken(token.into());
    for (has_tokens, tag, wrong, right) in [
        (true, "server", token("other"), token("se+cret")),
        (true, "broken", password("other"), password("secret")),
        (true, "stubborn", access("other"), access("lasting")),
        (false, "exit7", password("other"), password("secret")),
    ] {
        let front = Front::start(&world.registry, None).await;
        demand_password(&front);
        if has_tokens {
            demand_tokens(&front, |_| Action::Pass);
        }
        let pull = async |auth| {
            let image = front.image(&format!("app:{tag}"));
            within(executor.pull(&PullRequest { image, auth })).await
        };
        for auth in [None, Some(wrong)] {
            let error = pull(auth).await.unwrap_err().to_string();
            assert!(error.contains("pull access denied"), "{error}");
        }
        let outcome = pull(Some(right)).await.unwrap();
        assert!(matches!(outcome, PullOutcome::Pulled(_)), "{outcome:?}");
        for request in front.seen(" /token") {
            let query = request.line + &request.body;
            assert!(query.contains("scope=repository%3Aapp%3Apull"), "{query}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_digest_that_is_here_from_another_repository_needs_the_consent_of_the_named_one() {
    let world = World::new().await;
    let executor = connect(&world, registries()).await;
    let here = pulled(&executor, &world.image("app:exit7")).await;
    let front = Front::start(&world.registry, None).await;
    demand_password(&front);
    let image = front.image(&format!("app@{}", here.manifest_digest));
    let error = refused(&executor, &image).await;
    assert!(error.contains("pull access denied"), "{error}");
    executor.find_image(&image).await.unwrap_err();
    let auth = Some(password("secret"));
    let private = PullRequest { image, auth };
    let outcome = within(executor.pull(&private)).await.unwrap();
    assert!(matches!(outcome, PullOutcome::Pulled(_)), "{outcome:?}");
    assert!(front.seen("/blobs/").is_empty());
    front.script(|_| Action::Close);
    let outcome = within(executor.pull(&private)).await.unwrap();
    assert!(matches!(outcome, PullOutcome::Present(_)), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_has_the_reason_of_the_registry() {
    let world = World::new().await;
    let executor = connect(&world, registries()).await;
    let front = Front::start(&world.registry, None).await;
    let body = json!({"errors": [{"code": "DENIED", "message": "the token has expired"}]});
    front.script(move |request| match request.header("authorization") {
        Some(_) => Action::Reply(403, String::new(), body.to_string()),
        None => status_with(401, "WWW-Authenticate: Basic realm=\"guard\""),
    });
    let (image, auth) = (front.image("app:exit7"), Some(password("secret")));
    let error = within(executor.pull(&PullRequest { image, auth })).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("denied: the token has expired"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_of_a_redirect_gets_no_credentials() {
    let world = World::new().await;
    let executor = connect(&world, registries()).await;
    let front = Front::start(&world.registry, None).await;
    let storage = Front::start(&world.registry, None).await;
    let address = storage.address.clone();
    demand_tokens(&front, move |request| {
        let location = format!("Location: http://{address}/first{}", request.target());
        if request.has("/blobs/") {
            return status_with(307, &location);
        }
        Action::Pass
    });
    let private = PullRequest {
        image: front.image("app:exit7"),
        auth: Some(password("secret")),
    };
    // Not even if it demands them.
    demand_tokens(&storage, |_| Action::Pass);
    let error = within(executor.pull(&private)).await.unwrap_err();
    assert!(error.to_string().contains("denied"), "{error}");
    let asked = storage.seen("/token");
    assert_eq!(asked.len(), 1);
    assert_eq!(asked[0].header("authorization"), None);
    // It may demand a token that anybody gets.
    storage.script(|request| {
        if let Some(path) = request.target().strip_prefix("/first") {
            return status_with(302, &format!("Location: {path}"));
        }
        let challenge = format!("Bearer realm=\"http://{}/token\"", request.front);
        match request.header("authorization") {
            Some(_) => Action::Pass,
            None if request.has("/token") => {
                Action::Reply(200, String::new(), r#"{"access_token":"public"}"#.into())
            }
            None => status_with(401, &format!("WWW-Authenticate: {challenge}")),
        }
    });
    within(executor.pull(&private)).await.unwrap();
    let seen = storage.seen("");
    let shown = seen.iter().filter_map(|it| it.header("authorization"));
    assert_eq!(shown.collect::<Vec<_>>(), ["Bearer public"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_asks_for_no_repository_and_tells_a_refusal_from_an_outage() {
    let (front, registries) = (Front::start("", None).await, registries());
    let login = async |secret| {
        let known = within(log_in(&front.address, &password(secret), &registries)).await;
        known.map_err(|failure| failure.to_string())
    };
    demand_tokens(&front, |_| status(200));
    assert_eq!(login("secret").await, Ok(()));
    let asked = &front.seen("/token")[0].line;
    assert_eq!(asked, "GET /token?service=guard&account=user");
    assert!(login("other").await.unwrap_err().contains("denied"));
    front.script(|request| {
        let challenge = format!(
            "WWW-Authenticate: Bearer realm=\"http://{}/token\"",
            request.front
        );
        status_with(if request.has("/token") { 503 } else { 401 }, &challenge)
    });
    assert!(login("secret").await.unwrap_err().contains("503"));
    front.script(|_| status(404));
    assert!(login("secret").await.unwrap_err().contains("no registry"));
}
