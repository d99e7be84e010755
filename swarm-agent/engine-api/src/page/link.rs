//! What a request for a link asks for: whom it logs in, and where the browser finds the page.

use std::net::{IpAddr, SocketAddr};

use swarm_api::{HttpError, swarm::extensions::page::PageLinkRequest};
use swarm_model::{requests::Grant, types::UnknownRole};

use super::{
    guard::{is_loopback, split_authority},
    sessions::{Holder, LINK_LIFETIME, SESSION_LIFETIME},
};
use crate::{
    Api, Role,
    http::request::now,
    remote::{Login, Rights},
    state::page::UserKey,
};

/// As for a user's name.
const MAX_NAME_LEN: usize = 64;

/// Needs a leader only for a user or for services.
pub(super) async fn holder(
    api: &Api,
    request: &PageLinkRequest,
    caller: &str,
) -> Result<Holder, HttpError> {
    if !request.user.is_empty() {
        return of_user(api, request).await;
    }
    let role = role(request).map_err(HttpError::invalid)?;
    let mut services = Vec::new();
    for reference in &request.services {
        services.push(api.control.service(reference).await?.id);
    }
    let name = Some(request.name.as_str()).filter(|name| !name.is_empty());
    // No user's name has a colon.
    let name = format!("ui:{}", name.unwrap_or(caller));
    let grant = Grant {
        role,
        services,
        expires_at: now() + LINK_LIFETIME + SESSION_LIFETIME,
        ..Grant::default()
    };
    let rights = Rights::Fixed(grant, api.swarm.membership().await.node_id);
    let login = Login::new(name, rights);
    Ok(Holder { login, role })
}

/// For a user below `admin`, which may ask only for itself and may not change the port.
pub(super) fn own_holder(
    request: &PageLinkRequest,
    user: &UserKey,
    role: Role,
) -> Result<Holder, HttpError> {
    let own = |given: &str, own: &str| if given == own { own } else { "" }.to_owned();
    let permitted = PageLinkRequest {
        user: own(&request.user, &user.name),
        role: own(&request.role, role.name()),
        address: request.address.clone(),
        ..PageLinkRequest::default()
    };
    if *request != permitted {
        let text = format!(
            "the role {role} may ask only for a link to its own user: run \"ui\" with no option but --address"
        );
        return Err(HttpError::new(403, text));
    }
    let login = Login::new(user.name.clone(), Rights::OfUser(user.fingerprint.clone()));
    Ok(Holder { login, role })
}

/// Checks a request without a user.
fn role(request: &PageLinkRequest) -> Result<Role, String> {
    let role = match request.role.as_str() {
        "" => Role::View,
        given => given.parse().map_err(|it: UnknownRole| it.to_string())?,
    };
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_.@-".contains(letter);
    let name = &request.name;
    if name.len() > MAX_NAME_LEN || !name.chars().all(is_allowed) {
        Err(format!(
            "invalid name {name:?}: it has up to {MAX_NAME_LEN} letters, digits and characters of _.@-"
        ))
    } else if role == Role::Release && request.services.is_empty() {
        Err("the role release needs the services that it may change: use --service".into())
    } else if role != Role::Release && !request.services.is_empty() {
        Err("only the role release is limited to services".into())
    } else {
        Ok(role)
    }
}

/// The fingerprint keeps a later user of the same name from reviving the session.
async fn of_user(api: &Api, request: &PageLinkRequest) -> Result<Holder, HttpError> {
    if !(request.name.is_empty() && request.role.is_empty() && request.services.is_empty()) {
        let text = "a user has its own name, role and services: use either --user or these";
        return Err(HttpError::invalid(text));
    }
    let name = request.user.clone();
    let mut users = api.control.users().await?.into_iter();
    let user = users.find(|user| user.spec.name == name);
    let user = user.ok_or_else(|| HttpError::new(404, format!("user {name} not found")))?;
    if user.expires_at <= now() {
        return Err(HttpError::new(409, format!("user {name} has expired")));
    }
    let rights = Rights::OfUser(user.fingerprint);
    let (login, role) = (Login::new(name, rights), user.spec.role);
    Ok(Holder { login, role })
}

/// Where the browser connects to.
#[derive(Debug)]
pub(super) struct Address {
    has_tls: bool,
    /// In lower case, and an IPv6 address in brackets.
    pub(super) host: String,
    /// `None` stands for the one that the agent listens on.
    port: Option<u16>,
}

impl Address {
    /// Without `given` it is where the agent listens, or for all interfaces the node's address.
    pub(super) fn new(
        given: &str,
        listen: SocketAddr,
        advertised: Option<IpAddr>,
        has_tls: bool,
    ) -> Result<Self, HttpError> {
        let advertised = advertised.filter(|_| listen.ip().is_unspecified());
        let (host, port) = match advertised.unwrap_or_else(|| listen.ip()) {
            _ if !given.is_empty() => split_authority(given).ok_or_else(|| {
                HttpError::invalid(format!(
                    "invalid address {given:?}: write HOST or HOST:PORT"
                ))
            })?,
            IpAddr::V4(ip) => (ip.to_string(), None),
            IpAddr::V6(ip) => (format!("[{ip}]"), None),
        };
        if !has_tls && !is_loopback(&host) {
            return Err(HttpError::invalid(format!(
                "refusing a link to {host} without TLS: use --listen with an address other than loopback, or --tls-cert"
            )));
        }
        Ok(Self {
            has_tls,
            host,
            port,
        })
    }

    pub(super) fn origin(&self, bound: u16) -> String {
        let scheme = if self.has_tls { "https" } else { "http" };
        format!("{scheme}://{}:{}", self.host, self.port.unwrap_or(bound))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_leads_to_the_given_address_or_the_nodes_and_never_over_plain_http_to_another_host() {
        let node = "192.0.2.1".parse().ok();
        for (given, listen, has_tls, expected) in [
            ("", "127.0.0.1:0", false, Some("http://127.0.0.1:7")),
            ("", "[::1]:0", false, Some("http://[::1]:7")),
            ("localhost:9", "[::1]:0", false, Some("http://localhost:9")),
            ("swarm.example", "127.0.0.1:0", false, None),
            ("", "0.0.0.0:0", true, Some("https://192.0.2.1:7")),
            ("", "192.0.2.2:0", true, Some("https://192.0.2.2:7")),
            ("A.example", "[::]:0", true, Some("https://a.example:7")),
            ("https://a.example", "[::]:0", true, None),
        ] {
            let address = Address::new(given, listen.parse().unwrap(), node, has_tls);
            let origin = address.ok().map(|it| it.origin(7));
            assert_eq!(origin.as_deref(), expected, "{given} {listen}");
        }
    }
}
