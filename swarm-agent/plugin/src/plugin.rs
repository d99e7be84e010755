//! Calls to one plugin: JSON in a POST request.

use std::{
    path::{Component, Path, PathBuf},
    time::Duration,
};

use http_body_util::BodyExt as _;
use hyper::{Request, StatusCode, header};
use serde::{Serialize, de::DeserializeOwned};
use swarm_http::Socket;
use tokio::time::{Instant, timeout_at};

use crate::{
    Error, Managed, Plugins,
    endpoint::Endpoint,
    reply::{self, Fault},
};

const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
/// The largest reply, in MiB. It has room for a list of 50,000 volumes.
const MAX_REPLY_MIB: usize = 16;

/// A plugin that was found.
#[derive(Clone, Debug)]
pub struct Plugin {
    pub(crate) name: String,
    pub(crate) endpoint: Endpoint,
    pub(crate) origin: Origin,
}

#[derive(Clone, Debug)]
pub(crate) enum Origin {
    Managed(Box<Managed>),
    /// The registry forgets the activation if the plugin cannot be reached.
    Socket(Plugins),
}

impl Plugin {
    /// The name as Docker shows it. That of a managed plugin has its tag.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub const fn is_managed(&self) -> bool {
        matches!(self.origin, Origin::Managed(_))
    }

    /// Calls a method, such as `VolumeDriver.Mount`. The timeout includes the connection and the
    /// whole reply. A request that was sent is never repeated, since it may have had its effect.
    pub async fn call<Q: Serialize + Sync, R: DeserializeOwned>(
        &self,
        method: &'static str,
        request: &Q,
        timeout: Duration,
    ) -> Result<R, Error> {
        let body = serde_json::to_vec(request);
        let body = body.map_err(|error| self.error(method, timeout, self.unsent(&error)))?;
        self.post(method, body, timeout).await
    }

    /// The host's path for one in a reply to `method`.
    pub fn host_path(&self, method: &'static str, returned: &str) -> Result<PathBuf, Error> {
        let path = Path::new(returned);
        if !path.is_absolute() || path.components().any(|it| it == Component::ParentDir) {
            let returned = reply::printable(returned);
            return Err(Error::InvalidReply {
                name: self.name.clone(),
                method,
                reason: format!("{returned:?} is not an absolute path without \"..\""),
            });
        }
        Ok(match &self.origin {
            Origin::Managed(managed) => managed.paths.on_host(path),
            Origin::Socket(_) => path.to_owned(),
        })
    }

    pub(crate) async fn post<R: DeserializeOwned>(
        &self,
        method: &'static str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<R, Error> {
        let timeout = match &self.origin {
            Origin::Managed(managed) => managed.timeout.map_or(timeout, |it| it.min(timeout)),
            Origin::Socket(_) => timeout,
        };
        let reply = Box::pin(self.exchange(method, body, Instant::now() + timeout)).await;
        if let (Err(Fault::Unreachable(_)), Origin::Socket(plugins)) = (&reply, &self.origin) {
            plugins.deactivate(|name| name == self.name);
        }
        let result = reply.and_then(|(status, body)| reply::decode(status, &body));
        result.map_err(|fault| self.error(method, timeout, fault))
    }

    async fn exchange(
        &self,
        method: &str,
        body: Vec<u8>,
        deadline: Instant,
    ) -> Result<(StatusCode, Vec<u8>), Fault> {
        let request = Request::post(format!("/{method}"))
            .header(header::HOST, self.endpoint.authority())
            .header(header::ACCEPT, MEDIA_TYPE)
            .header(header::CONTENT_TYPE, MEDIA_TYPE)
            .header(header::CONTENT_LENGTH, body.len())
            .body(swarm_http::whole(body))
            .map_err(|error| self.unsent(&error))?;
        let socket = self.endpoint.connect(deadline).await;
        let socket = socket.map_err(|error| self.unsent(&error))?;
        let reply = timeout_at(deadline, send(socket, request)).await;
        reply.map_err(|_| Fault::TimedOut)?
    }

    fn unsent(&self, error: &dyn std::error::Error) -> Fault {
        Fault::Unreachable(format!("{}: {error}", self.endpoint))
    }

    fn error(&self, method: &'static str, timeout: Duration, fault: Fault) -> Error {
        let name = self.name.clone();
        match fault {
            Fault::Unreachable(reason) => Error::Unreachable {
                name,
                method,
                reason,
            },
            Fault::Broken(reason) => Error::Broken {
                name,
                method,
                reason,
            },
            Fault::TimedOut => Error::TimedOut {
                name,
                method,
                timeout,
            },
            Fault::Invalid(reason) => Error::InvalidReply {
                name,
                method,
                reason,
            },
            Fault::Failed(status, message) => Error::Failed {
                name,
                method,
                status: status.as_u16(),
                message,
            },
        }
    }
}

async fn send(
    socket: Socket,
    request: Request<swarm_http::Body>,
) -> Result<(StatusCode, Vec<u8>), Fault> {
    let broken = |error: hyper::Error| {
        if error.is_parse() {
            Fault::Invalid(swarm_http::cause(&error))
        } else {
            Fault::Broken(swarm_http::cause(&error))
        }
    };
    let response = swarm_http::send(socket, request).await.map_err(broken)?;
    let (head, mut frames) = response.into_parts();
    let mut body = Vec::new();
    while let Some(frame) = frames.frame().await {
        body.extend_from_slice(&frame.map_err(broken)?.into_data().unwrap_or_default());
        if body.len() > MAX_REPLY_MIB << 20 {
            return Err(Fault::Invalid(format!("larger than {MAX_REPLY_MIB} MiB")));
        }
    }
    Ok((head.status, body))
}
