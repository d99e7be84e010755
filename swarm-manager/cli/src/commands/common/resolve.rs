//! Finds the names of nodes and services by their ids, and the id of the node called `self`.

use std::collections::BTreeMap;

use swarm_api::{
    swarm::{node::Node, service::Service},
    system::info::Info,
};

use crate::app::App;
use crate::error::CliError;

/// Looks up names, and asks the server only once for each id.
#[derive(Debug)]
pub(crate) struct Names {
    off: bool,
    known: BTreeMap<String, String>,
}

impl Names {
    /// `off` leaves every id as it is.
    pub(crate) const fn new(off: bool) -> Self {
        Self {
            off,
            known: BTreeMap::new(),
        }
    }

    /// The name of an object. An object that cannot be asked for, because it was removed, is shown
    /// by its id.
    async fn name(&mut self, id: &str, ask: impl Future<Output = Option<String>>) -> String {
        if self.off || id.is_empty() {
            return id.to_owned();
        }
        if let Some(name) = self.known.get(id) {
            return name.clone();
        }
        let name = ask.await.unwrap_or_else(|| id.to_owned());
        self.known.insert(id.to_owned(), name.clone());
        name
    }

    /// A node's name, else its host name, else its id.
    pub(crate) async fn node(&mut self, app: &App, id: &str) -> String {
        let ask = async {
            let node: Node = app.client.get(&format!("/nodes/{id}"), &[]).await.ok()?;
            let mut names = [node.spec.name, node.description.hostname].into_iter();
            names.find(|name| !name.is_empty())
        };
        self.name(id, ask).await
    }

    /// A service's name, else its id.
    pub(crate) async fn service(&mut self, app: &App, id: &str) -> String {
        let ask = async {
            let (path, query) = (format!("/services/{id}"), [("insertDefaults", "false")]);
            let service: Service = app.client.get(&path, &query).await.ok()?;
            Some(service.spec.name)
        };
        self.name(id, ask).await
    }
}

/// A node reference with `self` replaced by this host's node id.
pub(crate) async fn node_reference(app: &App, reference: &str) -> Result<String, CliError> {
    if reference != "self" {
        return Ok(reference.to_owned());
    }
    let info: Info = app.client.get("/info", &[]).await?;
    if !info.swarm.node_id.is_empty() {
        return Ok(info.swarm.node_id);
    }
    // Outside of a swarm. The error of a call that needs a manager explains it to the user.
    app.client.get::<Vec<Node>>("/nodes", &[]).await?;
    Err(CliError::refused("node ID not found in /info"))
}
