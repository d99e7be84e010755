//! Logging in with an identity token. It is a refresh token of OAuth 2, which the registry's authorization server exchanges for a
//! token for one repository (CNCF Distribution, "Oauth2 Token Authentication").

use reqwest::Url;
use reqwest::header::{CONTENT_TYPE, WWW_AUTHENTICATE};

/// The request for an access token. `None` if the registry at `api`, the root of its API, has no authorization server.
pub(super) async fn request(
    http: &reqwest::Client,
    api: &str,
    repository: &str,
    identity_token: &str,
) -> reqwest::Result<Option<reqwest::RequestBuilder>> {
    let answer = http.get(api).send().await?;
    let challenges = answer.headers().get_all(WWW_AUTHENTICATE).iter();
    let mut challenges = challenges.filter_map(|value| value.to_str().ok()?.split_once(' '));
    let bearer = challenges.find(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let (_, challenge) = bearer.unwrap_or_default();
    let Ok(realm) = Url::parse(parameter(challenge, "realm")) else {
        return Ok(None);
    };
    // A form is encoded as a query is.
    let mut form = realm.clone();
    form.query_pairs_mut().clear().extend_pairs([
        ("grant_type", "refresh_token"),
        ("refresh_token", identity_token),
        ("service", parameter(challenge, "service")),
        ("scope", &format!("repository:{repository}:pull")),
        ("client_id", "docker"),
    ]);
    let form = form.query().unwrap_or_default().to_owned();
    let kind = "application/x-www-form-urlencoded";
    Ok(Some(http.post(realm).header(CONTENT_TYPE, kind).body(form)))
}

/// The token in the answer of an authorization server.
pub(super) fn granted(answer: &[u8]) -> Option<String> {
    let answer: serde_json::Value = serde_json::from_slice(answer).ok()?;
    answer["access_token"].as_str().map(str::to_owned)
}

/// A value of `name="value",name="value"`; empty if there is none.
fn parameter<'a>(challenge: &'a str, name: &str) -> &'a str {
    let mut pairs = challenge.split(',').filter_map(|pair| pair.split_once('='));
    let found = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name));
    found.map_or("", |(_, value)| value.trim().trim_matches('"'))
}
