//! The page while it is on: its listener, and what is saved of it.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc};

use swarm_api::{HttpError, swarm::extensions::page::PageLink};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::{
    Bundle,
    certificate::Certificate,
    connection::Site,
    guard::Guard,
    link::Address,
    sessions::{Holder, Sessions},
    store::{Settings, Store},
};
use crate::{
    Api,
    http::request::{now, random_hex},
    remote, server,
};

pub(super) struct Port {
    pub(super) bound: SocketAddr,
    pub(super) site: Arc<Site>,
    /// The default address of links. `None` unless the page is set to stay on.
    saved_address: Option<String>,
    server: AbortOnDropHandle<Infallible>,
}

pub(super) fn storage_error(operation: &str, error: &io::Error) -> HttpError {
    let text = format!("cannot {operation} the page's settings: {error}");
    HttpError::new(500, text)
}

impl Site {
    pub(super) fn new(api: &Api, bundle: &Bundle, tls: Option<Certificate>, store: Store) -> Self {
        Self {
            api: api.clone(),
            routes: server::service(api.clone()),
            bundle: bundle.clone(),
            guard: Guard::new(tls.is_some()),
            sessions: Sessions::new(tls.is_some()),
            tls,
            store,
        }
    }
}

impl Port {
    /// `advice` ends the error.
    pub(super) async fn open(
        site: Site,
        listen: SocketAddr,
        advice: &str,
    ) -> Result<Self, HttpError> {
        let failed = |error: io::Error| {
            let text = format!("cannot serve the page on {listen}: {error}; {advice}");
            HttpError::new(409, text)
        };
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        let bound = listener.local_addr().map_err(failed)?;
        let site = Arc::new(site);
        let served = site.clone();
        let serve = move |stream, caller, overdue| served.clone().serve(stream, caller, overdue);
        let server =
            AbortOnDropHandle::new(swarm_loops::spawn("page", remote::accept(listener, serve)));
        Ok(Self {
            bound,
            site,
            saved_address: None,
            server,
        })
    }

    /// Opens the port as an earlier agent has saved it, if one has.
    pub(super) async fn reopen(
        api: &Api,
        bundle: &Bundle,
        store: Store,
    ) -> Result<Option<Self>, HttpError> {
        let saved = store.load().await;
        let Some((settings, sessions)) = saved.map_err(|it| storage_error("read", &it))? else {
            return Ok(None);
        };
        let tls = settings.certificate.as_ref().map(Certificate::saved);
        let site = Site::new(api, bundle, tls.transpose()?, store);
        site.guard.hosts().extend(settings.hosts);
        for session in sessions {
            site.sessions.restore(session, now());
        }
        let advice = "free that address, or run \"ui --off\" to forget it";
        let mut port = Self::open(site, settings.listen, advice).await?;
        port.saved_address = Some(settings.address);
        Ok(Some(port))
    }

    /// Returns once the address is free again.
    pub(super) async fn close(self) {
        self.server.abort();
        drop(self.server.await);
    }

    pub(super) const fn is_persistent(&self) -> bool {
        self.saved_address.is_some()
    }

    /// The address that a request has given, or else the saved one.
    pub(super) fn address<'a>(&'a self, given: &'a str) -> &'a str {
        let saved = self.saved_address.as_deref();
        saved.filter(|_| given.is_empty()).unwrap_or(given)
    }

    /// Saves the port as it is now. `address` becomes the default of links, unless it is empty.
    pub(super) async fn persist(&mut self, address: &str) -> Result<(), HttpError> {
        let address = self.address(address).to_owned();
        let settings = Settings {
            listen: self.bound,
            address: address.clone(),
            hosts: self.site.guard.hosts().clone(),
            certificate: self.site.tls.as_ref().map(|it| it.pem.clone()),
        };
        let saved = self.site.store.save(settings).await;
        saved.map_err(|error| storage_error("save", &error))?;
        self.saved_address = Some(address);
        self.site.save_sessions().await;
        Ok(())
    }

    pub(super) fn link(&self, holder: Holder, address: &Address) -> Result<PageLink, HttpError> {
        let (name, role, token) = (holder.login.name.clone(), holder.role, random_hex()?);
        self.site.guard.admit(&address.host);
        self.site.sessions.add_link(&token, holder, now());
        let own = self.site.tls.as_ref().filter(|it| it.pem.is_self_signed);
        Ok(PageLink {
            link: format!("{}/#login={token}", address.origin(self.bound.port())),
            name,
            role: role.to_string(),
            listen: self.bound.to_string(),
            fingerprint: own.map_or_default(|it| it.fingerprint.clone()),
        })
    }

    /// A further link changes nothing for the sessions that there are.
    pub(super) fn check_same(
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
