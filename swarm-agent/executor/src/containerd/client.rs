//! The connection to containerd: clients of its services, the metadata that each call needs, and
//! the conversion of its errors. The channel reconnects by itself when containerd has been
//! restarted.

use std::error::Error as _;
use std::path::{Path, PathBuf};

use containerd_client::services::v1::containers_client::ContainersClient;
use containerd_client::services::v1::content_client::ContentClient;
use containerd_client::services::v1::diff_client::DiffClient;
use containerd_client::services::v1::events_client::EventsClient;
use containerd_client::services::v1::images_client::ImagesClient;
use containerd_client::services::v1::leases_client::LeasesClient;
use containerd_client::services::v1::namespaces_client::NamespacesClient;
use containerd_client::services::v1::snapshots::snapshots_client::SnapshotsClient;
use containerd_client::services::v1::tasks_client::TasksClient;
use containerd_client::services::v1::version_client::VersionClient;
use containerd_client::services::v1::{CreateNamespaceRequest, Namespace};
use swarm_executor_base::root_cause;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Code, Request, Status};

use super::deadline::{Limit, REPLY_TIMEOUT, TimedChannel};
use crate::Error;

/// Lists of images and tasks come in one message; containerd itself sends up to 16 MiB.
const MAX_MESSAGE_BYTES: usize = 64 << 20;

#[derive(Clone, Debug)]
pub(crate) struct Api {
    channel: TimedChannel,
    namespace: MetadataValue<Ascii>,
    socket: PathBuf,
}

impl Api {
    /// Connects, and creates the containerd namespace if it does not exist.
    pub(crate) async fn connect(socket: &Path, namespace: &str) -> Result<Self, Error> {
        let unreachable = |reason: String| Error::Unreachable {
            socket: socket.to_owned(),
            reason,
            timed_out: false,
        };
        let channel = open(socket).await?;
        let value = namespace
            .parse()
            .map_err(|_| unreachable(format!("\"{namespace}\" cannot be a namespace")))?;
        let api = Self {
            channel,
            namespace: value,
            socket: socket.to_owned(),
        };
        let request = CreateNamespaceRequest {
            namespace: Some(Namespace {
                name: namespace.to_owned(),
                ..Namespace::default()
            }),
        };
        match NamespacesClient::new(api.channel.clone())
            .create(api.request(request))
            .await
        {
            Ok(_) => Ok(api),
            Err(status) if status.code() == Code::AlreadyExists => Ok(api),
            Err(status) => Err(api.failed("create namespace")(status)),
        }
    }

    /// The same connection for another namespace, which containerd creates with its first object.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Result<Self, Error> {
        let invalid = |_| Error::invalid_setting(format!("\"{namespace}\" cannot be a namespace"));
        Ok(Self {
            namespace: namespace.parse().map_err(invalid)?,
            ..self.clone()
        })
    }

    /// For a stream with a slow reader, which would use up the HTTP/2 window of the shared
    /// connection and make other calls time out.
    pub(crate) async fn on_own_connection(&self) -> Result<Self, Error> {
        Ok(Self {
            channel: open(&self.socket).await?,
            ..self.clone()
        })
    }

    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request
            .metadata_mut()
            .insert("containerd-namespace", self.namespace.clone());
        request
    }

    /// A request whose results the lease protects from garbage collection.
    pub(crate) fn leased<T>(&self, message: T, lease: &str) -> Request<T> {
        let mut request = self.request(message);
        if let Ok(value) = lease.parse() {
            request.metadata_mut().insert("containerd-lease", value);
        }
        request
    }

    /// A request that is never cancelled. For a task of its own, whose result has the deadline.
    pub(crate) fn unlimited<T>(&self, message: T) -> Request<T> {
        let mut request = self.request(message);
        request.extensions_mut().insert(Limit::Unlimited);
        request
    }

    /// The error of a call whose deadline has passed.
    pub(crate) fn timed_out(&self, call: &'static str, reason: impl Into<String>) -> Error {
        self.failed(call)(Status::deadline_exceeded(reason))
    }

    /// For `map_err`: a call without a reply is [`Error::Unreachable`].
    pub(crate) fn failed(&self, call: &'static str) -> impl FnOnce(Status) -> Error {
        let socket = self.socket.clone();
        move |status| {
            if is_unanswered(&status) {
                let timed_out = status.code() == Code::DeadlineExceeded;
                let reason = match status.source() {
                    Some(source) => root_cause(source),
                    None if timed_out => format!("{call}: {}", status.message()),
                    None => status.message().to_owned(),
                };
                return Error::Unreachable {
                    socket,
                    reason,
                    timed_out,
                };
            }
            Error::Containerd {
                call,
                code: status.code(),
                message: status.message().to_owned(),
            }
        }
    }

    /// containerd's socket and the namespace, by which its shims are found.
    pub(super) fn address(&self) -> (&Path, &str) {
        (&self.socket, self.namespace.to_str().unwrap_or_default())
    }

    /// For services that only one caller needs.
    pub(crate) fn channel(&self) -> TimedChannel {
        self.channel.clone()
    }

    pub(crate) fn containers(&self) -> ContainersClient<TimedChannel> {
        ContainersClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn content(&self) -> ContentClient<TimedChannel> {
        ContentClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn diff(&self) -> DiffClient<TimedChannel> {
        DiffClient::new(self.channel.clone())
    }

    pub(crate) fn events(&self) -> EventsClient<TimedChannel> {
        EventsClient::new(self.channel.clone())
    }

    pub(crate) fn images(&self) -> ImagesClient<TimedChannel> {
        ImagesClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn leases(&self) -> LeasesClient<TimedChannel> {
        LeasesClient::new(self.channel.clone())
    }

    pub(crate) fn snapshots(&self) -> SnapshotsClient<TimedChannel> {
        SnapshotsClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn tasks(&self) -> TasksClient<TimedChannel> {
        TasksClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn version(&self) -> VersionClient<TimedChannel> {
        VersionClient::new(self.channel.clone())
    }
}

async fn open(socket: &Path) -> Result<TimedChannel, Error> {
    let (reason, timed_out) =
        match tokio::time::timeout(REPLY_TIMEOUT, Box::pin(containerd_client::connect(socket)))
            .await
        {
            Ok(Ok(channel)) => return Ok(TimedChannel::new(channel, socket)),
            Ok(Err(error)) => (root_cause(&error), false),
            Err(_) => (format!("no connection within {REPLY_TIMEOUT:?}"), true),
        };
    Err(Error::Unreachable {
        socket: socket.to_owned(),
        reason,
        timed_out,
    })
}

/// Whether the call may have taken effect despite this status.
pub(crate) fn is_unanswered(status: &Status) -> bool {
    status.source().is_some() || matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
}

/// `None` if containerd does not know the object. For a removal that is as good as success.
pub(crate) fn unless_missing<T>(result: Result<T, Status>) -> Result<Option<T>, Status> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(status),
    }
}
