//! The switch of the web page. Its server is a layer above the routes, which reach it by this trait.

use async_trait::async_trait;
use swarm_api::{
    HttpError,
    swarm::extensions::page::{PageLink, PageLinkRequest},
};

use super::Api;

#[async_trait]
pub(crate) trait Page: Send + Sync {
    /// Makes a link for the client named `caller`, and turns the page on if it is off.
    async fn link(
        &self,
        api: &Api,
        request: PageLinkRequest,
        caller: &str,
    ) -> Result<PageLink, HttpError>;

    /// Closes the port, which ends all links, sessions and streams.
    async fn turn_off(&self);
}
