//! The state that handlers extract: the cluster, the traits of the host, events and exec instances.

pub(crate) mod event_bus;
pub(crate) mod exec_store;
mod matrix;
pub(crate) mod page;
pub(crate) mod polls;
mod resolved_images;
pub(crate) mod shared;

use std::{net::SocketAddr, sync::Arc};

use axum::extract::FromRef;

use self::{event_bus::EventBus, exec_store::ExecStore, resolved_images::ResolvedImages};
use crate::{
    Bans, Builder, CommandLine, Containers, ControlPlane, Host, Images, Lifecycle, Networks,
    Plugins, Swarm, System, Volumes,
};

/// The state of the router. A handler extracts the parts that it uses, for example
/// `State<Arc<dyn Images>>`, or all of it if it spans the cluster and this node.
#[derive(Clone)]
pub struct Api {
    pub(crate) control: Arc<dyn ControlPlane>,
    pub(crate) swarm: Arc<dyn Swarm>,
    pub(crate) containers: Arc<dyn Containers>,
    pub(crate) lifecycle: Arc<dyn Lifecycle>,
    pub(crate) images: Arc<dyn Images>,
    pub(crate) volumes: Arc<dyn Volumes>,
    pub(crate) networks: Arc<dyn Networks>,
    pub(crate) bans: Arc<dyn Bans>,
    pub(crate) system: Arc<dyn System>,
    pub(crate) builder: Arc<dyn Builder>,
    pub(crate) plugins: Option<Arc<dyn Plugins>>,
    pub(crate) page: Option<Arc<dyn page::Page>>,
    pub(crate) command_line: Option<Arc<dyn CommandLine>>,
    pub(crate) events: EventBus,
    pub(crate) execs: ExecStore,
    pub(crate) matrix: matrix::MatrixPolls,
    pub(crate) polls: polls::Polls,
    pub(crate) resolved_images: ResolvedImages,
    pub(crate) tls_address: Option<SocketAddr>,
}

impl Api {
    /// An API without clients.
    pub fn new(
        control: Arc<dyn ControlPlane>,
        host: Arc<dyn Host>,
        builder: Arc<dyn Builder>,
    ) -> Self {
        Self {
            control,
            swarm: host.clone(),
            containers: host.clone(),
            lifecycle: host.clone(),
            images: host.clone(),
            volumes: host.clone(),
            networks: host.clone(),
            bans: host.clone(),
            system: host,
            builder,
            plugins: None,
            page: None,
            command_line: None,
            events: EventBus::default(),
            execs: ExecStore::default(),
            matrix: matrix::MatrixPolls::default(),
            polls: polls::Polls::default(),
            resolved_images: ResolvedImages::default(),
            tls_address: None,
        }
    }

    /// Adds this node's managed plugins. Without them none is listed or can be installed.
    #[must_use]
    pub fn with_plugins(mut self, plugins: Arc<dyn Plugins>) -> Self {
        self.plugins = Some(plugins);
        self
    }

    /// Lets admins deploy uploaded stack files.
    #[must_use]
    pub fn with_command_line(mut self, command_line: Arc<dyn CommandLine>) -> Self {
        self.command_line = Some(command_line);
        self
    }

    /// Names the address of this node's TLS port, which new users are pointed to.
    #[must_use]
    pub fn with_tls_address(mut self, address: Option<SocketAddr>) -> Self {
        self.tls_address = address;
        self
    }
}

/// Lets handlers extract a field of [`Api`] by its type.
macro_rules! substates {
    ($($field:ident: $type:ty),+ $(,)?) => {$(
        impl FromRef<Api> for $type {
            fn from_ref(api: &Api) -> Self {
                api.$field.clone()
            }
        }
    )+};
}

substates! {
    swarm: Arc<dyn Swarm>,
    containers: Arc<dyn Containers>,
    images: Arc<dyn Images>,
    volumes: Arc<dyn Volumes>,
    networks: Arc<dyn Networks>,
    bans: Arc<dyn Bans>,
    system: Arc<dyn System>,
    builder: Arc<dyn Builder>,
    events: EventBus,
}

impl core::fmt::Debug for Api {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Api").finish_non_exhaustive()
    }
}
