//! What a caller asks of a registry.

/// What to pull and as whom. Without credentials the registry is asked anonymously.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullRequest {
    pub image: String,
    pub auth: Option<RegistryCredentials>,
}

/// What a user shows a registry.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub enum RegistryCredentials {
    Password {
        username: String,
        #[debug(skip)]
        password: String,
    },
    /// What a registry has given at `docker login`. Its authorization server exchanges it for an
    /// access token.
    IdentityToken(#[debug(skip)] String),
    /// What the registry itself takes as a bearer token. Docker calls it `registrytoken`.
    AccessToken(#[debug(skip)] String),
}

impl RegistryCredentials {
    /// A user with a password. Docker's credential helpers give an identity token as the password
    /// of the user `<token>`.
    pub fn of_user(username: String, password: String) -> Self {
        if username == "<token>" {
            return Self::IdentityToken(password);
        }
        Self::Password { username, password }
    }
}
