//! Responds to a registry's challenges with the user's password, or with a token from its token
//! server (CNCF Distribution, "Token Authentication" and "Oauth2 Token Authentication").

use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use reqwest::header::{CONTENT_TYPE, HeaderMap, WWW_AUTHENTICATE};
use reqwest::{RequestBuilder, StatusCode, Url};
use serde_json::Value;
use swarm_executor_base::PullFailure;

use super::retry::Fault;
use super::transport::Transport;
use crate::RegistryCredentials;

/// Of a token whose server does not say.
const DEFAULT_LIFETIME: Duration = Duration::from_mins(1);

/// What a registry demands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Challenge {
    Basic,
    Bearer(TokenServer),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TokenServer {
    realm: Url,
    service: Option<String>,
    /// Separated by spaces.
    scopes: String,
}

impl Challenge {
    /// Of several challenges, the one for a token.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        let values = headers.get_all(WWW_AUTHENTICATE).iter();
        let values = values.filter_map(|value| value.to_str().ok());
        let challenges = values.flat_map(|value| http_auth::ChallengeParser::new(value).flatten());
        let known = challenges.filter_map(|challenge| {
            let parameter = |name: &str| {
                let mut all = challenge.params.iter();
                let found = all.find(|(key, _)| key.eq_ignore_ascii_case(name));
                found.map(|(_, value)| value.to_unescaped())
            };
            match challenge.scheme.to_lowercase().as_str() {
                "basic" => Some(Self::Basic),
                "bearer" => Some(Self::Bearer(TokenServer {
                    realm: parameter("realm")?.parse().ok()?,
                    service: parameter("service"),
                    scopes: parameter("scope").unwrap_or_default(),
                })),
                _ => None,
            }
        });
        known.min_by_key(|challenge| *challenge == Self::Basic)
    }
}

/// Authorizes the requests of one user to one registry.
#[derive(derive_more::Debug)]
pub(super) struct Authorizer {
    /// Separated by spaces. `None` for a login, which asks for access to nothing.
    scope: Option<String>,
    #[debug(skip)]
    state: Mutex<State>,
}

#[derive(Clone)]
struct State {
    credentials: Option<RegistryCredentials>,
    challenge: Option<Challenge>,
    token: Option<Token>,
}

#[derive(Clone)]
struct Token {
    text: String,
    requested: Instant,
    lifetime: Duration,
}

impl Authorizer {
    pub(super) fn new(credentials: Option<RegistryCredentials>, repository: Option<&str>) -> Self {
        Self {
            scope: repository.map(|path| format!("repository:{path}:pull")),
            state: Mutex::new(State {
                credentials,
                challenge: None,
                token: None,
            }),
        }
    }

    /// The same user, who asks for other rights.
    pub(super) fn with_scope(&self, scope: String) -> Self {
        let mut state = self.state().clone();
        state.token = None;
        Self {
            scope: Some(scope),
            state: Mutex::new(state),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Takes note of a 401. Returns whether the next request can be authorized differently.
    pub(super) fn challenged(&self, challenge: Option<Challenge>) -> bool {
        let mut state = self.state();
        let is_new = challenge.is_some() && challenge != state.challenge;
        if is_new {
            state.challenge = challenge;
        }
        state.token = None;
        is_new || matches!(state.challenge, Some(Challenge::Bearer(_)))
    }

    /// Adds what the registry has demanded, with a new token if the last one has expired.
    pub(super) async fn authorize(
        &self,
        transport: &Transport,
        request: RequestBuilder,
    ) -> Result<RequestBuilder, Fault> {
        let state = self.state().clone();
        let token = state.token;
        let token = token.filter(|token| token.requested.elapsed() < token.lifetime);
        Ok(match (state.credentials, state.challenge, token) {
            (Some(RegistryCredentials::AccessToken(token)), ..) => request.bearer_auth(token),
            (_, Some(Challenge::Bearer(_)), Some(token)) => request.bearer_auth(token.text),
            (user, Some(Challenge::Bearer(server)), None) => {
                request.bearer_auth(self.renew(transport, &server, user.as_ref()).await?)
            }
            (Some(RegistryCredentials::Password { username, password }), Some(_), _) => {
                request.basic_auth(username, Some(password))
            }
            _ => request,
        })
    }

    async fn renew(
        &self,
        transport: &Transport,
        server: &TokenServer,
        user: Option<&RegistryCredentials>,
    ) -> Result<String, Fault> {
        let mut token = self.fetch(transport, server, user).await;
        if let Err(fault) = &token
            && let PullFailure::Unauthorized { registry, .. } = &fault.failure
            && user.is_some()
            && self
                .scope
                .as_ref()
                .is_some_and(|scope| !scope.contains(",push"))
        {
            // A public image can be pulled with credentials that have expired.
            tracing::warn!(%registry, "credentials were refused; pulling anonymously");
            self.state().credentials = None;
            token = self.fetch(transport, server, None).await;
        }
        let token = token?;
        self.state().token = Some(token.clone());
        Ok(token.text)
    }

    async fn fetch(
        &self,
        transport: &Transport,
        server: &TokenServer,
        user: Option<&RegistryCredentials>,
    ) -> Result<Token, Fault> {
        let requested = Instant::now();
        let request = self.token_request(transport, server, user);
        let mut response = transport.send(request).await?;
        // OAuth 2 refuses an invalid grant with 400 (RFC 6749 section 5.2).
        let is_oauth = matches!(user, Some(RegistryCredentials::IdentityToken(_)));
        if is_oauth && response.status() == StatusCode::BAD_REQUEST {
            return Err(transport.denied().into());
        }
        response = transport.success(response).await?;
        let body = transport.read("access token", response).await?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let texts = ["access_token", "token"].map(|key| body[key].as_str());
        let text = texts.into_iter().flatten().find(|text| !text.is_empty());
        let text = text.ok_or_else(|| transport.failed("its token server sent no token"))?;
        let lifetime = body["expires_in"].as_u64().map(Duration::from_secs);
        Ok(Token {
            text: text.to_owned(),
            requested,
            lifetime: lifetime.unwrap_or(DEFAULT_LIFETIME),
        })
    }

    fn token_request(
        &self,
        transport: &Transport,
        server: &TokenServer,
        user: Option<&RegistryCredentials>,
    ) -> RequestBuilder {
        let mut scopes = Vec::new();
        if let Some(own) = &self.scope {
            // A mirror may know the repository by another name.
            let demanded = server.scopes.split_whitespace();
            scopes.extend(own.split(' '));
            scopes.extend(demanded.filter(|scope| !own.split(' ').any(|it| it == *scope)));
        }
        let service = server.service.iter().map(|name| ("service", name.as_str()));
        let mut url = server.realm.clone();
        if let Some(RegistryCredentials::IdentityToken(token)) = user {
            // A form is encoded as a query is.
            url.query_pairs_mut()
                .clear()
                .extend_pairs([("grant_type", "refresh_token"), ("refresh_token", token)])
                .extend_pairs(service)
                .extend_pairs((!scopes.is_empty()).then(|| ("scope", scopes.join(" "))))
                .append_pair("client_id", "docker");
            let request = transport.client().post(server.realm.clone());
            let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
            return request.body(url.query().unwrap_or_default().to_owned());
        }
        url.query_pairs_mut()
            .extend_pairs(service)
            .extend_pairs(scopes.iter().map(|scope| ("scope", scope)));
        let Some(RegistryCredentials::Password { username, password }) = user else {
            return transport.client().get(url);
        };
        url.query_pairs_mut().append_pair("account", username);
        let request = transport.client().get(url);
        request.basic_auth(username, Some(password))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_challenge_for_a_token_is_found_among_others() {
        let of = |values: &[&str]| {
            let values = values.iter().map(|value| value.parse().unwrap());
            Challenge::of(&values.map(|value| (WWW_AUTHENTICATE, value)).collect())
        };
        let bearer =
            r#"bearer Realm="https://a/t?x=1,2", service=s,scope="repository:a:pull,push""#;
        let expected = Some(Challenge::Bearer(TokenServer {
            realm: "https://a/t?x=1,2".parse().unwrap(),
            service: Some("s".to_owned()),
            scopes: "repository:a:pull,push".to_owned(),
        }));
        assert_eq!(of(&["Basic realm=\"r\"", bearer]), expected);
        assert_eq!(of(&[&format!("Basic realm=\"r\", {bearer}")]), expected);
        assert_eq!(of(&["Negotiate", "BASIC"]), Some(Challenge::Basic));
        assert_eq!(of(&["Bearer service=\"no realm\""]), None);
    }
}
