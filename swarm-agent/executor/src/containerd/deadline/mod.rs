//! The deadlines of all calls to containerd and, through it, to shims.
//!
//! A call fails when containerd ceases to reply at all, or when the [`Limit`] of its method has
//! passed. Each message of a stream starts that time again. The call is then cancelled, but may
//! still take effect.

#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use containerd_client::services::v1::version_client::VersionClient;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::{Service, ServiceExt as _};

/// The deadline of a call that writes nothing to a disk.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a call may take while containerd replies to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    /// Also outlasts a containerd that replies to nothing.
    Unlimited,
    Total(Duration),
    /// Passes after a period of this length in which containerd has done no disk I/O.
    Idle(Duration),
}

impl Limit {
    /// `path` has the form `/containerd.services.tasks.v1.Tasks/Wait`.
    fn of(path: &str) -> Self {
        let name = path.rsplit('.').next().unwrap_or(path);
        match name.split_once('/').unwrap_or_default() {
            ("Tasks", "Wait") | ("Events", "Subscribe") => Self::Unlimited,
            // The runtime runs hooks, and mounting or unmounting an overlay may sync the disk. A
            // list takes 2 s for each shim that hangs.
            ("Tasks", "Create" | "Start" | "Delete" | "List") => {
                Self::Total(Duration::from_mins(5))
            }
            ("Tasks" | "Events" | "Version" | "Introspection", _)
            | ("Containers" | "Images", "Get" | "List" | "ListStream") => {
                Self::Total(REPLY_TIMEOUT)
            }
            // These may end with the sync of gigabytes, which no counter shows, or wait for the
            // garbage collector.
            ("Diff" | "Snapshots" | "Content", _) | ("Images" | "Leases", "Delete") => {
                Self::Idle(Duration::from_mins(10))
            }
            _ => Self::Idle(Duration::from_mins(2)),
        }
    }
}

/// A connection whose calls fail with `DeadlineExceeded`. A [`Limit`] among the extensions of a
/// request replaces that of its method.
#[derive(Clone, Debug)]
pub(crate) struct TimedChannel {
    channel: Channel,
    socket: Arc<PathBuf>,
    /// How long containerd may reply to nothing.
    max_silence: Duration,
}

impl TimedChannel {
    pub(crate) fn new(channel: Channel, socket: &Path) -> Self {
        Self {
            channel,
            socket: Arc::new(socket.to_owned()),
            max_silence: REPLY_TIMEOUT,
        }
    }

    async fn within<T>(&self, limit: Limit, step: impl Future<Output = T>) -> Result<T, Status> {
        tokio::select! {
            biased;
            done = step => Ok(done),
            reason = self.expired(limit) => Err(Status::deadline_exceeded(reason)),
        }
    }

    /// Returns the reason.
    async fn expired(&self, limit: Limit) -> String {
        let no_reply = |time| format!("no reply within {time:?}");
        match limit {
            Limit::Unlimited => std::future::pending().await,
            Limit::Total(time) => {
                let silent = timeout(time, self.until_silent()).await;
                no_reply(silent.map_or(time, |()| self.max_silence))
            }
            Limit::Idle(period) => tokio::select! {
                () = self.until_silent() => no_reply(self.max_silence),
                () = until_idle(period, || self.disk_bytes()) => {
                    format!("no reply and no disk I/O for {period:?}")
                }
            },
        }
    }

    async fn until_silent(&self) {
        loop {
            sleep(self.max_silence / 4).await;
            let mut client = VersionClient::new(self.channel.clone());
            if timeout(self.max_silence, Box::pin(client.version(())))
                .await
                .is_err()
            {
                return;
            }
        }
    }

    /// The bytes that containerd has read from and written to disks (proc_pid_io(5)).
    async fn disk_bytes(&self) -> Option<u64> {
        let counters = process_file(&self.socket, "io").await?;
        let of_disks = counters
            .lines()
            .filter_map(|line| line.split_once("_bytes: "));
        of_disks.map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
    }

    fn timed_body(self, limit: Limit, body: Body) -> Body {
        let frames = stream::unfold((self, body), move |(this, mut body)| async move {
            let frame = this.within(limit, body.frame()).await;
            Some((frame.transpose()?.flatten(), (this, body)))
        });
        Body::new(StreamBody::new(frames.fuse()))
    }
}

impl Service<http::Request<Body>> for TimedChannel {
    type Response = http::Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Self::Response, Status>>;

    /// The wait for the connection belongs to the call, so that the deadline covers it.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let own = request.extensions().get::<Limit>().copied();
        let limit = own.unwrap_or_else(|| Limit::of(request.uri().path()));
        let (this, sending) = (self.clone(), self.channel.clone().oneshot(request));
        Box::pin(async move {
            let response = this.within(limit, sending).await?;
            let response = response.map_err(|error| Status::from_error(error.into()))?;
            Ok(response.map(|body| this.timed_body(limit, body)))
        })
    }
}

/// Returns after a period in which a counter has not changed. One that cannot be read may have.
async fn until_idle<F: Future<Output = Option<u64>>>(period: Duration, counter: impl Fn() -> F) {
    // Most calls end before the first reading.
    sleep(period / 10).await;
    loop {
        let before = counter().await;
        sleep(period).await;
        if before.is_some() && counter().await == before {
            return;
        }
    }
}

/// A file in containerd's `/proc/PID`.
pub(super) async fn process_file(socket: &Path, name: &str) -> Option<String> {
    let connection = UnixStream::connect(socket).await.ok()?;
    let pid = connection.peer_cred().ok()?.pid()?;
    fs::read_to_string(format!("/proc/{pid}/{name}")).ok()
}
