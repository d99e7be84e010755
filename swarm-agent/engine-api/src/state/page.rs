//! The switch of the web page. Its server is a layer above the routes, which reach it by this trait.

use std::collections::BTreeSet;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use swarm_api::{
    HttpError,
    swarm::extensions::page::{PageLink, PageLinkRequest},
};
use swarm_model::types::UserRole;

use super::Api;

/// A user. The fingerprint of its certificate tells it from a later one of the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct UserKey {
    pub(crate) name: String,
    pub(crate) fingerprint: String,
}

/// Among a request's extensions, marks it as one of a session of the page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FromBrowser;

#[async_trait]
pub(crate) trait Page: Send + Sync {
    /// Makes a link for `caller` that ends with each of `sources`, and turns the page on if it is off.
    async fn link(
        &self,
        api: &Api,
        request: PageLinkRequest,
        caller: &str,
        sources: &BTreeSet<UserKey>,
    ) -> Result<PageLink, HttpError>;

    /// Makes a link that logs a user below `admin` in as itself, if the page is on.
    async fn own_link(
        &self,
        api: &Api,
        request: PageLinkRequest,
        user: &UserKey,
        role: UserRole,
    ) -> Result<PageLink, HttpError>;

    /// Turns the page on again if it was set to stay on. Returns once that has succeeded.
    async fn resume(&self, api: &Api);

    /// Closes the port for good, which ends all links, sessions and streams.
    async fn turn_off(&self) -> Result<(), HttpError>;
}
