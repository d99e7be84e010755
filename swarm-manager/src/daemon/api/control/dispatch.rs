//! The gRPC server of the control service, generated from [`swarm_model::requests::calls`]. It
//! converts a message to arguments, calls the row's handler, and converts the reply.

use std::sync::Arc;

use futures::stream;
use swarm_model::{author, requests::calls::prelude::*};
use swarm_proto::{
    Wire,
    client::AUTHOR_KEY,
    control_message,
    convert::field::argument,
    wire::{self, control_server::Control},
};
use tonic::{Request, Response, Status};

use super::{Items, Reader, Reply, Writer};
use crate::daemon::{
    Manager,
    api::{
        caller::{Caller, Principal},
        malformed, refuse,
    },
};

/// The control service.
#[derive(Clone, Debug)]
pub(crate) struct ControlApi {
    manager: Arc<Manager>,
}

impl ControlApi {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        Self { manager }
    }

    fn reader(&self) -> Result<Reader, Status> {
        let running = self.manager.running().map_err(refuse)?;
        Ok(Reader { running })
    }

    /// Only managers and their agents can call, so the author that they name is trusted.
    fn writer<T>(&self, request: &Request<T>) -> Result<Writer, Status> {
        let reader = self.reader()?;
        let Some(caller) = request.extensions().get::<Caller>() else {
            let author = author::UNKNOWN.to_owned();
            return Ok(Writer { reader, author });
        };

        let via = match &caller.principal {
            Principal::Node { id, .. } => id.clone(),
            Principal::Local | Principal::Anonymous => reader.running.node_id(),
        };
        let name = request.metadata().get(AUTHOR_KEY);
        let name = name.and_then(|name| name.to_str().ok());
        let author = author::of_request(name, reader.running.raft.store().read().node(&via));
        Ok(Writer { reader, author })
    }
}

/// Implements the service with a method for each row of the table, and those of the other calls.
macro_rules! dispatch {
    ($(
        $(#[$doc:meta])*
        $kind:ident $name:ident($($argument:ident: $type:ty),*) -> $reply:ty
            = $rpc:ident($message:ident $fields:tt) $(in $stream:ident)? $(within $seconds:literal)?;
    )*) => {
        #[tonic::async_trait]
        impl Control for ControlApi {
            $(
                $(type $stream = response_type!($kind, $reply);)?

                async fn $rpc(
                    &self,
                    request: Request<wire::$message>,
                ) -> Reply<response_type!($kind, $reply)> {
                    let handler = handler!($kind, self, request)?;
                    let control_message!($message $fields) = request.into_inner();
                    $(let $argument = argument(stringify!($argument), $argument).map_err(malformed)?;)*

                    let reply: $reply = handler.$name($($argument),*).await.map_err(refuse)?;
                    Ok(Response::new(response!($kind, reply)))
                }
            )*

            type GetBackupStream = Items<wire::BackupPart>;
            type WatchStream = Items<wire::ClusterEvent>;
            type ListPastEventsStream = Items<wire::ClusterEvent>;

            async fn get_unlock_key(&self, _: Request<wire::Empty>) -> Reply<wire::UnlockKey> {
                self.reader()?.unlock_key().await
            }

            async fn get_backup(
                &self,
                request: Request<wire::BackupRequest>,
            ) -> Reply<Self::GetBackupStream> {
                self.reader()?.backup(request.into_inner()).await
            }

            async fn watch(
                &self,
                request: Request<wire::WatchRequest>,
            ) -> Reply<Self::WatchStream> {
                Ok(Response::new(self.reader()?.watch(request.get_ref().tasks)))
            }

            async fn list_past_events(
                &self,
                _: Request<wire::Empty>,
            ) -> Reply<Self::ListPastEventsStream> {
                Ok(Response::new(self.reader()?.past_events()))
            }
        }
    };
}

/// The value that has a row's handler as a method. This is the only source of a [`Writer`].
macro_rules! handler {
    (write, $api:ident, $request:ident) => {
        $api.writer(&$request)
    };
    ($kind:ident, $api:ident, $request:ident) => {
        $api.reader()
    };
}

/// The type of a row's response: a stream for a list, and otherwise one message.
macro_rules! response_type {
    (list, $reply:ty) => { Items<<<$reply as IntoIterator>::Item as Wire>::Message> };
    ($kind:ident, $reply:ty) => { <$reply as Wire>::Message };
}

/// Converts a handler's reply to the row's response.
macro_rules! response {
    (list, $reply:ident) => {
        items($reply)
    };
    ($kind:ident, $reply:ident) => {
        $reply.to_wire()
    };
}

swarm_model::control_calls!(dispatch);

fn items<T: Wire + Send + 'static>(objects: Vec<T>) -> Items<T::Message> {
    let messages = objects.into_iter().map(|object| Ok(object.to_wire()));
    Box::pin(stream::iter(messages))
}
