//! The web page's port, which is closed until an admin asks for a link. It serves the page's files
//! to anyone, and the API to sessions. It ends with the agent, unless it is set to stay on.
//!
//! | module | subject |
//! |---|---|
//! | `port` | the listener |
//! | `link` | whom a link logs in, and where it leads |
//! | `connection` | the requests of a browser |
//! | `store` | the files of a page that stays on |
//! | `sessions` | links and sessions, and their secrets |
//! | `guard` | `Host`, `Origin`, and the headers of every reply |
//! | `bundle` | the page's files |
//! | `certificate` | TLS |

mod bundle;
mod certificate;
mod connection;
mod guard;
mod link;
mod port;
mod sessions;
mod store;

use std::{collections::BTreeSet, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use swarm_api::{
    HttpError,
    swarm::extensions::page::{DEFAULT_LISTEN, PageLink, PageLinkRequest},
};
use tokio::sync::{Mutex, MutexGuard};
use tracing::warn;

pub use self::bundle::Bundle;
use self::{
    certificate::Certificate,
    connection::Site,
    link::Address,
    port::{Port, storage_error},
    store::Store,
};
use crate::{
    Api, Role,
    remote::check_role,
    state::page::{Page, UserKey},
};

/// The time between attempts to open a saved port, whose address the host may get late at its boot.
const REOPEN_PERIOD: Duration = Duration::from_secs(5);

struct Switch {
    bundle: Bundle,
    /// Where the settings are saved.
    directory: PathBuf,
    port: Mutex<Option<Port>>,
}

impl Api {
    /// Lets admins turn on the web page with these files. A page that is set to stay on is saved in
    /// `directory`.
    #[must_use]
    pub fn with_page(mut self, bundle: Bundle, directory: PathBuf) -> Self {
        self.page = Some(Arc::new(Switch {
            bundle,
            directory,
            port: Mutex::default(),
        }));
        self
    }
}

impl Switch {
    /// The port, after opening it if it is closed and saved.
    async fn port(&self, api: &Api) -> Result<MutexGuard<'_, Option<Port>>, HttpError> {
        let mut port = self.port.lock().await;
        if port.is_none() {
            *port = Port::reopen(api, &self.bundle, Store::new(&self.directory)).await?;
        }
        Ok(port)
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
        let certificate = Certificate::of_operator(&request)?;
        let mut port = self.port(api).await?;
        let listen = match (request.listen.as_str(), port.as_ref()) {
            ("", Some(open)) => open.bound,
            ("", None) => default_listen(&request)?,
            (given, _) => parse_listen(given)?,
        };
        let has_tls = port.as_ref().is_some_and(|it| it.site.tls.is_some())
            || certificate.is_some()
            || !listen.ip().is_loopback();
        let given = request.address.as_str();
        let address = port.as_ref().map_or(given, |open| open.address(given));
        let address = Address::new(address, listen, membership.node_addr, has_tls)?;
        let port = if let Some(open) = port.as_mut() {
            open.check_same(listen, certificate.as_ref())?;
            open
        } else {
            let tls = match certificate {
                None if has_tls => Some(Certificate::self_signed(&address.host)?),
                given => given,
            };
            let site = Site::new(api, &self.bundle, tls, Store::new(&self.directory));
            port.insert(Port::open(site, listen, "name another address with --listen").await?)
        };
        let is_new_host = !port.site.guard.admits(&address.host);
        let link = port.link(holder, &address)?;
        if request.persist {
            port.persist(given).await?;
        } else if is_new_host && port.is_persistent() {
            port.persist("").await?;
        }
        Ok(link)
    }

    async fn own_link(
        &self,
        api: &Api,
        request: PageLinkRequest,
        user: &UserKey,
        role: Role,
    ) -> Result<PageLink, HttpError> {
        let holder = link::own_holder(&request, user, role)?;
        let node = api.swarm.membership().await.node_addr;
        let port = self.port(api).await?;
        let off = "the page is off on this manager: an admin turns it on with \"ui --persist\"";
        let port = port.as_ref().ok_or_else(|| HttpError::new(409, off))?;
        let (given, has_tls) = (request.address.as_str(), port.site.tls.is_some());
        let address = Address::new(port.address(given), port.bound, node, has_tls)?;
        if !given.is_empty() && !port.site.guard.admits(&address.host) {
            let text = format!("the page is not served as {given}: only an admin can add a name");
            return Err(HttpError::new(403, text));
        }
        port.link(holder, &address)
    }

    async fn resume(&self, api: &Api) {
        let mut is_reported = false;
        while let Err(error) = self.port(api).await.map(drop) {
            if !std::mem::replace(&mut is_reported, true) {
                warn!(finding = "event", %error, "cannot turn the web page on again; retrying");
            }
            tokio::time::sleep(REOPEN_PERIOD).await;
        }
    }

    async fn turn_off(&self) -> Result<(), HttpError> {
        let mut port = self.port.lock().await;
        let open = port.take();
        let store = open.as_ref().map(|it| it.site.store.clone());
        let store = store.unwrap_or_else(|| Store::new(&self.directory));
        let cleared = store.clear().await;
        if let Some(open) = open {
            open.close().await;
        }
        drop(port);
        cleared.map_err(|error| storage_error("remove", &error))
    }
}

/// A manager beside Docker's often has the default port, and the page then takes a free one. It
/// does not if a proxy or a tunnel, which the request's address names, expects the default.
fn default_listen(request: &PageLinkRequest) -> Result<SocketAddr, HttpError> {
    let mut listen = parse_listen(DEFAULT_LISTEN)?;
    if request.address.is_empty() && std::net::TcpListener::bind(listen).is_err() {
        listen.set_port(0);
    }
    Ok(listen)
}

fn parse_listen(text: &str) -> Result<SocketAddr, HttpError> {
    text.parse().map_err(|_| {
        HttpError::invalid(format!(
            "invalid address {text:?} to listen on: write IP:PORT, such as {DEFAULT_LISTEN}"
        ))
    })
}
