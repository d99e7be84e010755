//! Decodes the registry credentials that Docker's clients send.

use base64::{Engine as _, engine::general_purpose::URL_SAFE, prelude::BASE64_STANDARD};
use swarm_agent_executor::RegistryCredentials;

/// Decodes what the docker client sends as X-Registry-Auth; without a user name or a token the
/// registry is asked anonymously.
pub(crate) fn credentials(encoded: &str) -> Option<RegistryCredentials> {
    let bytes = URL_SAFE
        .decode(encoded)
        .or_else(|_| BASE64_STANDARD.decode(encoded))
        .ok()?;
    let fields: serde_json::Value = serde_json::from_slice(&bytes).ok()?;
    // Go reads names in any capitals, and clients rely on it.
    let text = |name: &str| {
        let mut fields = fields.as_object()?.iter();
        let (_, value) = fields.find(|(field, _)| field.eq_ignore_ascii_case(name))?;
        value
            .as_str()
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
    };
    if let Some(token) = text("registrytoken") {
        return Some(RegistryCredentials::AccessToken(token));
    }
    if let Some(token) = text("identitytoken") {
        return Some(RegistryCredentials::IdentityToken(token));
    }
    let password = text("password").unwrap_or_default();
    Some(RegistryCredentials::of_user(text("username")?, password))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_go_before_the_password() {
        let sent = |json: &str| credentials(&URL_SAFE.encode(json));
        let token = Some(RegistryCredentials::IdentityToken("t".to_owned()));
        assert_eq!(sent(r#"{"username":"u","identitytoken":"t"}"#), token);
        assert_eq!(sent(r#"{"IdentityToken":"t"}"#), token);
        let user = sent(r#"{"Username":"u","Password":"p","identitytoken":""}"#).unwrap();
        assert_eq!(user, RegistryCredentials::of_user("u".into(), "p".into()));
        let access = Some(RegistryCredentials::AccessToken("a".to_owned()));
        assert_eq!(sent(r#"{"identitytoken":"t","registrytoken":"a"}"#), access);
        assert_eq!(sent("{}"), None);
    }
}
