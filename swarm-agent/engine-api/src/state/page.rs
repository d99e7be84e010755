//! The switch of the web page. Its server is a layer above the routes, which reach it by this trait.

use std::collections::BTreeSet;

use async_trait::async_trait;
use swarm_api::{
    HttpError,
    swarm::extensions::page::{PageLink, PageLinkRequest},
};

use super::Api;

/// A user. The fingerprint of its certificate tells it from a later one of the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UserKey {
    pub(crate) name: String,
    pub(crate) fingerprint: String,
}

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

    /// Closes the port, which ends all links, sessions and streams.
    async fn turn_off(&self);
}
