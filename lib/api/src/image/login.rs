//! `docker login`: the engine checks credentials with a registry, and the client then stores them.

use swarm_derive::docker;

/// Credentials to check.
#[docker]
pub struct Login {
    /// Name of the user.
    pub username: String,
    /// Password or access token.
    #[debug(skip)]
    pub password: String,
    /// The registry, for Docker's own as a URL.
    pub server_address: String,
    /// A token that a registry has given instead of a password.
    #[unsupported]
    pub identity_token: String,
}

/// The response if the registry knows the user.
#[docker]
pub struct LoggedIn {
    /// A text that clients print.
    pub status: String,
    /// Always empty: the client keeps the password.
    pub identity_token: String,
}

impl LoggedIn {
    /// The response with Docker's message.
    pub fn new() -> Self {
        Self {
            status: String::from("Login Succeeded"),
            identity_token: String::new(),
        }
    }
}

impl Login {
    /// `HOST[:PORT]` of the registry.
    pub fn registry(&self) -> &str {
        registry_of(&self.server_address)
    }
}

/// `HOST[:PORT]` of a registry that is named by that or by a URL; `docker.io` for Docker Hub.
pub fn registry_of(server: &str) -> &str {
    let address = server.split_once("://").map_or(server, |(_, rest)| rest);
    match address.split('/').next().unwrap_or_default() {
        _ if server.is_empty() => "docker.io",
        "index.docker.io" | "registry-1.docker.io" => "docker.io",
        host => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_registry_is_named_by_its_host_or_by_a_url() {
        for (server, registry) in [
            ("", "docker.io"),
            ("https://index.docker.io/v1/", "docker.io"),
            ("quay.io", "quay.io"),
            ("https:///path", ""),
            ("http://10.0.0.1:5000/v2/", "10.0.0.1:5000"),
        ] {
            let login = Login {
                server_address: server.to_owned(),
                ..Login::default()
            };
            assert_eq!(login.registry(), registry);
        }
    }
}
