//! The web page's port, which is closed until an admin asks for a link. It serves the page's files
//! to anyone, and the API to sessions. Nothing of it is stored, so it ends with the agent.
//!
//! | module | subject |
//! |---|---|
//! | `link` | whom a link logs in, and where it leads |
//! | `connection` | the requests of a browser |
//! | `sessions` | links and sessions, and their secrets |
//! | `guard` | `Host`, `Origin`, and the headers of every reply |
//! | `bundle` | the page's files |
//! | `certificate` | TLS |

mod bundle;
mod certificate;
mod connection;
mod guard;
mod link;
mod sessions;

use std::{collections::BTreeSet, convert::Infallible, net::SocketAddr, sync::Arc};

use async_trait::async_trait;
use swarm_api::{
    HttpError,
    swarm::extensions::page::{DEFAULT_LISTEN, PageLink, PageLinkRequest},
};
use tokio::{net::TcpListener, sync::Mutex};
use tokio_util::task::AbortOnDropHandle;

pub use self::bundle::Bundle;
use self::{
    certificate::Certificate, connection::Site, guard::Guard, link::Address, sessions::Sessions,
};
use crate::{
    Api,
    http::request::{now, random_hex},
    remote::{self, check_role},
    server,
    state::page::{Page, UserKey},
};

struct Switch {
    bundle: Bundle,
    port: Mutex<Option<Port>>,
}

/// The page while it is on.
struct Port {
    bound: SocketAddr,
    site: Arc<Site>,
    server: AbortOnDropHandle<Infallible>,
}

impl Api {
    /// Lets admins turn on the web page with these files.
    #[must_use]
    pub fn with_page(mut self, bundle: Bundle) -> Self {
        let port = Mutex::default();
        self.page = Some(Arc::new(Switch { bundle, port }));
        self
    }
}

#[async_trait]
impl Page for Switch {
    async fn link(
        &self,
        api: &Api,
        request: PageLinkRequest,
        caller: &str,
        sources: &BTreeSet<UserKey>,
    ) -> Result<PageLink, HttpError> {
        let membership = api.swarm.membership().await;
        check_role(&membership)?;
        self.bundle.check()?;
        let mut holder = link::holder(api, &request, caller).await?;
        holder.login.makers.clone_from(sources);
        let (certificate, token) = (Certificate::of_operator(&request)?, random_hex()?);
        let mut port = self.port.lock().await;
        let listen = match (request.listen.as_str(), port.as_ref()) {
            ("", Some(open)) => open.bound,
            ("", None) => parse_listen(DEFAULT_LISTEN)?,
            (given, _) => parse_listen(given)?,
        };
        let has_tls = port.as_ref().is_some_and(|it| it.site.tls.is_some())
            || certificate.is_some()
            || !listen.ip().is_loopback();
        let address = Address::new(&request.address, listen, membership.node_addr, has_tls)?;
        let port = if let Some(open) = port.as_ref() {
            open.check_same(listen, certificate.as_ref())?;
            open
        } else {
            let tls = match certificate {
                None if has_tls => Some(Certificate::self_signed(&address.host)?),
                given => given,
            };
            &*port.insert(Port::open(api, &self.bundle, listen, tls).await?)
        };
        let (name, role) = (holder.login.name.clone(), holder.role);
        port.site.guard.admit(&address.host);
        port.site.sessions.add_link(&token, holder, now());
        let own = port.site.tls.as_ref().filter(|it| it.is_self_signed);
        Ok(PageLink {
            link: format!("{}/#login={token}", address.origin(port.bound.port())),
            name,
            role: role.to_string(),
            listen: port.bound.to_string(),
            fingerprint: own.map(|it| it.fingerprint.clone()).unwrap_or_default(),
        })
    }

    async fn turn_off(&self) {
        let mut port = self.port.lock().await;
        if let Some(Port { server, .. }) = port.take() {
            server.abort();
            // The address is free again before the next link is made.
            drop(server.await);
        }
    }
}

fn parse_listen(text: &str) -> Result<SocketAddr, HttpError> {
    text.parse().map_err(|_| {
        HttpError::invalid(format!(
            "invalid address {text:?} to listen on: write IP:PORT, such as {DEFAULT_LISTEN}"
        ))
    })
}

impl Port {
    async fn open(
        api: &Api,
        bundle: &Bundle,
        listen: SocketAddr,
        tls: Option<Certificate>,
    ) -> Result<Self, HttpError> {
        let failed = |error: std::io::Error| {
            let advice = "name another address with --listen";
            let text = format!("cannot serve the page on {listen}: {error}; {advice}");
            HttpError::new(409, text)
        };
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        let bound = listener.local_addr().map_err(failed)?;
        let site = Arc::new(Site {
            api: api.clone(),
            routes: server::service(api.clone()),
            bundle: bundle.clone(),
            guard: Guard::new(tls.is_some()),
            tls,
            sessions: Sessions::default(),
        });
        let served = site.clone();
        let serve = move |stream, caller, overdue| served.clone().serve(stream, caller, overdue);
        let server = AbortOnDropHandle::new(tokio::spawn(remote::accept(listener, serve)));
        Ok(Self {
            bound,
            site,
            server,
        })
    }

    /// A further link changes nothing for the sessions that there are.
    fn check_same(
        &self,
        listen: SocketAddr,
        certificate: Option<&Certificate>,
    ) -> Result<(), HttpError> {
        let (bound, present) = (self.bound, self.site.tls.as_ref());
        let is_present =
            |it: &Certificate| present.is_some_and(|p| p.fingerprint == it.fingerprint);
        let difference = if listen.ip() != bound.ip() || ![0, bound.port()].contains(&listen.port())
        {
            format!("at {bound}")
        } else if certificate.is_some_and(|it| !is_present(it)) {
            "without this certificate".to_owned()
        } else {
            return Ok(());
        };
        let text = format!("the page is already on {difference}: run \"ui --off\" first");
        Err(HttpError::new(409, text))
    }
}
