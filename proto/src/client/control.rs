//! The client for user requests to the cluster. Most of its methods are generated from the table in
//! [`swarm_model::requests::calls`].

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream::BoxStream};
use swarm_model::{
    autolock::SecretKey, error::ControlError, requests::calls::prelude::*, time::Timestamp,
};
use tonic::{Request, metadata::AsciiMetadataValue, transport::Channel};
use zeroize::Zeroize as _;

use super::{CALL_TIMEOUT, collect, read, within};
use crate::{MAX_MESSAGE_BYTES, Wire, control_message, convert::field::Field, wire};

/// The metadata that names the client on whose behalf a change is requested.
pub const AUTHOR_KEY: &str = "swarm-author";

/// An object was created, changed or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct ClusterEvent {
    /// Kind of the object: `service`, `node`, ...
    pub kind: String,
    /// `create`, `update` or `remove`.
    pub action: String,
    /// Identifier of the object.
    pub id: String,
    /// The object's name, and what has changed, by the names of Docker's events.
    pub attributes: BTreeMap<String, String>,
    /// When, by the clock of the manager that proposed the change.
    pub at: Timestamp,
}

/// Client of `swarm.v1.Control`. Cheap to clone.
///
/// A `reference` is an identifier, a name or an unambiguous prefix of an identifier.
#[derive(Clone, Debug)]
pub struct ControlClient {
    inner: wire::control_client::ControlClient<Channel>,
    author: Option<AsciiMetadataValue>,
}

/// Generates a method of the client for each row of the table.
macro_rules! client_methods {
    ($(
        $(#[$doc:meta])*
        $kind:ident $name:ident($($argument:ident: $type:ty),*) -> $reply:ty
            = $rpc:ident($message:ident $fields:tt) $(in $stream:ident)? $(within $seconds:literal)?;
    )*) => {$(
        $(#[$doc])*
        pub async fn $name(&self, $($argument: $type),*) -> Result<$reply, ControlError> {
            $(let $argument = Field::to_field(&$argument.to_owned());)*
            let message: wire::$message = control_message!($message $fields);

            let mut rpc = self.rpc();
            send!($kind, self, rpc.$rpc(message), timeout!($($seconds)?))
        }
    )*};
}

/// Makes a call as the kind of its row demands, and converts the reply. The call is boxed, because
/// some messages would make the futures of all callers large.
macro_rules! send {
    (read, $client:ident, $rpc:ident.$method:ident($message:ident), $timeout:expr) => {
        read(within($timeout, Box::pin($rpc.$method($message))).await?)
    };
    (list, $client:ident, $rpc:ident.$method:ident($message:ident), $timeout:expr) => {
        collect($timeout, Box::pin($rpc.$method($message))).await
    };
    (write, $client:ident, $rpc:ident.$method:ident($message:ident), $timeout:expr) => {
        read(within($timeout, Box::pin($rpc.$method($client.signed($message)))).await?)
    };
}

/// The timeout of a row.
macro_rules! timeout {
    () => {
        CALL_TIMEOUT
    };
    ($seconds:literal) => {
        Duration::from_secs($seconds)
    };
}

impl ControlClient {
    /// Makes a client that uses a channel from [`crate::tls`].
    pub fn new(channel: Channel) -> Self {
        Self {
            inner: wire::control_client::ControlClient::new(channel)
                .max_decoding_message_size(MAX_MESSAGE_BYTES),
            author: None,
        }
    }

    /// A client whose changes are those of `author`. Without one, their author is unknown.
    #[must_use]
    pub fn on_behalf_of(self, author: Option<&str>) -> Self {
        let author = author.and_then(|name| name.parse().ok());
        Self { author, ..self }
    }

    /// The request for a change.
    fn signed<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(author) = &self.author {
            request.metadata_mut().insert(AUTHOR_KEY, author.clone());
        }
        request
    }

    fn rpc(&self) -> wire::control_client::ControlClient<Channel> {
        self.inner.clone()
    }

    swarm_model::control_calls!(client_methods);

    /// Gets the key that unlocks managers after a restart. `None` if managers are not locked.
    pub async fn unlock_key(&self) -> Result<Option<SecretKey>, ControlError> {
        let mut rpc = self.rpc();
        let mut response = within(CALL_TIMEOUT, rpc.get_unlock_key(wire::Empty {})).await?;
        let key = SecretKey::from_slice(&response.unlock_key);
        response.unlock_key.zeroize();
        Ok(key)
    }

    /// Gets a backup of the cluster, sealed with `key`. It is complete unless an item is an error.
    pub async fn backup(
        &self,
        key: &SecretKey,
    ) -> Result<BoxStream<'static, Result<Vec<u8>, ControlError>>, ControlError> {
        let mut rpc = self.rpc();
        let key = key.bytes().to_vec();
        let parts = within(CALL_TIMEOUT, rpc.get_backup(wire::BackupRequest { key })).await?;
        let data = |part: Result<wire::BackupPart, tonic::Status>| match part {
            Ok(part) => Ok(part.data),
            Err(refusal) => Err(crate::status::from_status(&refusal)),
        };
        Ok(parts.map(data).boxed())
    }

    /// The events from now on: only tasks, or everything but tasks. The stream ends with the
    /// manager.
    pub async fn watch(
        &self,
        tasks: bool,
    ) -> Result<BoxStream<'static, ClusterEvent>, ControlError> {
        let mut rpc = self.rpc();
        let events = within(CALL_TIMEOUT, rpc.watch(wire::WatchRequest { tasks })).await?;
        let read = |event: Result<_, _>| {
            event
                .ok()
                .and_then(|event| ClusterEvent::from_wire(event).ok())
        };
        Ok(events
            .filter_map(move |event| std::future::ready(read(event)))
            .boxed())
    }

    /// Gets the latest notable events that this manager has applied, oldest first.
    pub async fn past_events(&self) -> Result<Vec<ClusterEvent>, ControlError> {
        collect(CALL_TIMEOUT, self.rpc().list_past_events(wire::Empty {})).await
    }
}
