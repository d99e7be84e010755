//! [`Plugins`]: the managed plugins as the Engine API uses them.

use std::sync::Arc;

use async_trait::async_trait;
use futures::{StreamExt as _, stream::BoxStream};
use swarm_agent_engine_api::{
    FileStream, HostError, PluginChange, PluginTarget, Plugins, PullEvent, PushEvent,
};
use swarm_agent_executor::{BlobInfo, PullStep, PushStep};
use swarm_api::{
    HttpError,
    plugin::{Plugin, PluginPrivilege},
};
use swarm_model::image_reference::ImageReference;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::images::{layer_step, push_step, request};
use crate::plugins::ManagedPlugins;

pub(crate) struct Installed(pub(crate) Arc<ManagedPlugins>);

#[async_trait]
impl Plugins for Installed {
    fn plugins(&self) -> Vec<Plugin> {
        self.0.list()
    }

    async fn privileges(
        &self,
        remote: &ImageReference,
        auth: &str,
    ) -> Result<Vec<PluginPrivilege>, HostError> {
        let request = request(&remote.to_string(), auth);
        Ok(self.0.privileges(&request).await?)
    }

    async fn create(&self, name: &str, archive: FileStream) -> Result<String, HostError> {
        Ok(self.0.create(name, archive).await?)
    }

    fn pull(
        &self,
        remote: &ImageReference,
        auth: &str,
        granted: Vec<PluginPrivilege>,
        target: PluginTarget,
    ) -> BoxStream<'static, PullEvent> {
        let (plugins, request) = (Arc::clone(&self.0), request(&remote.to_string(), auth));
        events(|client| async move {
            let report = |layer: &str, step: PullStep| {
                drop(client.send(PullEvent::Layer(layer.to_owned(), layer_step(step))));
            };
            match plugins.pull(&request, &granted, &target, &report).await {
                Ok(digest) => PullEvent::Done {
                    digest,
                    is_new: true,
                },
                Err(error) => PullEvent::Failed(error.into()),
            }
        })
    }

    fn push(&self, plugin: &Plugin, auth: &str) -> BoxStream<'static, PushEvent> {
        let (plugins, request) = (Arc::clone(&self.0), request(&plugin.name, auth));
        let id = plugin.id.clone();
        events(|client| async move {
            let report = |layer: &str, step: PushStep| {
                drop(client.send(PushEvent::Layer(layer.to_owned(), push_step(step))));
            };
            match plugins.push(&id, &request, &report).await {
                Ok(BlobInfo { digest, size, .. }) => PushEvent::Done { digest, size },
                Err(error) => PushEvent::Failed(error.into()),
            }
        })
    }

    async fn change(&self, id: &str, change: PluginChange) -> Result<(), HostError> {
        let (plugins, id) = (Arc::clone(&self.0), id.to_owned());
        let changing = tokio::spawn(async move {
            match change {
                PluginChange::Enable { timeout_seconds } => {
                    plugins.enable(&id, timeout_seconds).await
                }
                PluginChange::Disable { force } => plugins.disable(&id, force).await,
                PluginChange::Set(arguments) => plugins.set(&id, &arguments).await,
                PluginChange::Remove { force } => plugins.remove(&id, force).await,
            }
        });
        let changed = changing.await;
        Ok(changed.map_err(|error| HttpError::new(500, error.to_string()))??)
    }
}

/// What `work` sends, at most one event for each megabyte, and then its result. Dropping the stream
/// cancels the work.
fn events<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    work: impl FnOnce(UnboundedSender<T>) -> F,
) -> BoxStream<'static, T> {
    let (client, receiver) = unbounded_channel();
    let work = work(client.clone());
    tokio::spawn(async move {
        tokio::select! {
            end = work => drop(client.send(end)),
            () = client.closed() => {}
        }
    });
    UnboundedReceiverStream::new(receiver).boxed()
}
