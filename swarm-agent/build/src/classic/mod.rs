//! `/build`: the agent is BuildKit's client, on behalf of its own.

mod context;
mod llb;
mod progress;
mod services;
mod solve_request;

use std::{path::PathBuf, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt as _, TryFutureExt as _,
    future::{pending, ready},
    stream::BoxStream,
};
use swarm_agent_engine_api::{FileStream, HostError};
use swarm_api::{
    HttpError,
    build::{
        reply::BuildEvent,
        request::{BuildRequest, ContextSource},
    },
};
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

use self::{context::Context, progress::Progress, services::Services};
use crate::{
    backend::Backend,
    daemon::config::HOST_GATEWAY_LABEL,
    grpc::{
        Channel, control, decode, encode,
        messages::{StatusRequest, Workers},
    },
    node::failed,
    session::{self, Client, Clients},
    table::{Entry, Table},
};

/// Events that a slow client may be behind. Then BuildKit waits.
const BACKLOG: usize = 64;
/// How long the status may stay silent after the end of its build. It does so if BuildKit has
/// refused the build.
const LAST_STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// The builds that run.
pub(crate) struct Builds {
    backend: Arc<Backend>,
    clients: Clients,
    /// Those with an identifier from their client.
    named: Table<Handle>,
    /// The directory for contexts.
    spool: PathBuf,
}

/// What other requests can do with a build.
#[derive(Clone)]
struct Handle {
    cancel: CancellationToken,
    upload: mpsc::Sender<Result<Context, HostError>>,
}

struct Build {
    backend: Arc<Backend>,
    channel: Channel,
    request: BuildRequest,
    /// BuildKit's identifier of the build and of our session.
    reference: String,
    client: Option<Client>,
    events: mpsc::Sender<BuildEvent>,
    _entry: Option<Entry<Handle>>,
}

impl Builds {
    pub(crate) fn new(backend: Arc<Backend>, clients: Clients, spool: PathBuf) -> Self {
        Self {
            backend,
            clients,
            named: Table::default(),
            spool,
        }
    }

    pub(crate) async fn start(
        &self,
        request: BuildRequest,
        mut body: FileStream,
    ) -> Result<BoxStream<'static, BuildEvent>, HostError> {
        let (upload, uploads) = mpsc::channel(1);
        let cancel = CancellationToken::new();
        let handle = Handle {
            cancel: cancel.clone(),
            upload,
        };
        let (events, receiver) = mpsc::channel(BACKLOG);
        let prepared = async {
            let build = self.prepare(request, handle, events).await?;
            let context = match build.request.context {
                ContextSource::Body => Some(Context::receive(&self.spool, &mut body).await?),
                ContextSource::Upload | ContextSource::Session | ContextSource::Remote(_) => None,
            };
            Ok::<_, HostError>((build, context))
        }
        .await;
        discard(body).await;
        let (build, context) = prepared?;
        tokio::spawn(async move {
            let last = tokio::select! {
                ended = build.run(context, uploads) => ended,
                () = cancel.cancelled() => Err(Status::cancelled("the build was cancelled")),
                () = build.events.closed() => return,
            };
            match last {
                Ok(None) => {}
                Ok(Some(id)) => build.send(BuildEvent::Built(id)).await,
                Err(error) => build.send(BuildEvent::Failed(error.message().into())).await,
            }
        });
        Ok(ReceiverStream::new(receiver).boxed())
    }

    async fn prepare(
        &self,
        request: BuildRequest,
        handle: Handle,
        events: mpsc::Sender<BuildEvent>,
    ) -> Result<Build, HostError> {
        let (id, session) = (&request.id, &request.session);
        let entry = (!id.is_empty()).then(|| self.named.insert(id, handle));
        let taken = || HttpError::new(409, format!("a build with the ID {id} is running"));
        let entry = entry.map(|entry| entry.ok_or_else(taken)).transpose()?;
        let channel = self.backend.connect().await?;
        let mut client = None;
        if !session.is_empty() {
            let missing = || HttpError::invalid(format!("no active session for {session}"));
            client = Some(self.clients.wait_for(session).await.ok_or_else(missing)?);
        }
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(failed("cannot generate an identifier"))?;
        Ok(Build {
            backend: Arc::clone(&self.backend),
            channel,
            request,
            reference: hex::encode(random),
            client,
            events,
            _entry: entry,
        })
    }

    pub(crate) async fn upload(&self, id: &str, mut body: FileStream) -> Result<(), HostError> {
        let unwanted = || HttpError::new(404, format!("no build {id} waits for a context"));
        let Some(handle) = self.named.wait_for(id).await else {
            discard(body).await;
            return Err(unwanted().into());
        };
        let context = Context::receive(&self.spool, &mut body).await;
        discard(body).await;
        let outcome = context.as_ref().map(drop).map_err(Clone::clone);
        handle.upload.try_send(context).map_err(|_| unwanted())?;
        outcome
    }

    pub(crate) fn cancel(&self, id: &str) {
        if let Some(handle) = self.named.get(id) {
            handle.cancel.cancel();
        }
    }
}

/// A client that cannot write its whole request does not read the response.
async fn discard(body: FileStream) {
    body.take_while(|chunk| ready(chunk.is_ok())).count().await;
}

impl Build {
    /// Returns the ID of the image, if the build makes one.
    async fn run(
        &self,
        mut context: Option<Context>,
        mut uploads: mpsc::Receiver<Result<Context, HostError>>,
    ) -> Result<Option<String>, Status> {
        if self.request.context == ContextSource::Upload {
            let uploaded = uploads.recv().await.transpose();
            context = uploaded.map_err(|error| Status::aborted(error.to_string()))?;
        }
        drop(uploads);
        let mut solve = solve_request::new(&self.request, &self.reference, &self.gateway().await?);
        if let Some(context) = &context {
            let files = context.files(&self.request).await?;
            llb::add_context(&mut solve, &files);
        }
        let services = Arc::new(Services {
            context,
            logins: self.request.logins.clone(),
            client: self.client.clone(),
        });
        let headers = services.headers(&self.reference)?;
        let handle = move |request| Arc::clone(&services).handle(request);
        let session = async {
            // Without its session, the build fails with an error of its own.
            drop(session::offer(self.channel.clone(), headers, handle).await);
            pending().await
        };
        tokio::select! {
            solved = self.solve(encode(&solve)) => solved,
            never = session => never,
        }
    }

    /// The addresses of the host as the steps see it, separated by commas, if the build needs them.
    async fn gateway(&self) -> Result<String, Status> {
        if self.request.extra_hosts.iter().all(|host| host.1.is_some()) {
            return Ok(String::new());
        }
        let all = Request::new(Bytes::new());
        let workers = self.channel.unary(&control("ListWorkers"), all).await?;
        let workers = decode::<Workers>(workers.into_inner())?.records.into_iter();
        let mut labels = workers.filter_map(|mut it| it.labels.remove(HOST_GATEWAY_LABEL));
        labels.next().ok_or_else(|| {
            let text = format!("host-gateway needs the label {HOST_GATEWAY_LABEL} on the worker");
            Status::failed_precondition(text)
        })
    }

    /// Runs the build and reports its progress.
    async fn solve(&self, request: Bytes) -> Result<Option<String>, Status> {
        let mut solving = pin!(self.backend.solve(&self.channel, Request::new(request)));
        let (method, reference) = (control("Status"), self.reference.clone());
        let status = encode(&StatusRequest { reference });
        let mut statuses = pin!(self.channel.listen(&method, status).try_flatten_stream());
        let mut progress = Progress::default();
        let mut solved = None;
        loop {
            let status = tokio::select! {
                ended = &mut solving, if solved.is_none() => {
                    solved = Some(ended);
                    continue;
                }
                status = statuses.next() => status,
                () = sleep(LAST_STATUS_TIMEOUT), if solved.is_some() => None,
            };
            // The result of the build has the same error.
            let Some(Ok(status)) = status else { break };
            if self.request.is_classic {
                for text in progress.texts(decode(status)?) {
                    self.send(BuildEvent::Text(text)).await;
                }
            } else {
                self.send(BuildEvent::Trace(status.into())).await;
            }
        }
        let solved = match solved {
            Some(solved) => solved,
            None => solving.await,
        };
        Ok(solved?.image)
    }

    async fn send(&self, event: BuildEvent) {
        // The build ends by itself when the client is gone.
        drop(self.events.send(event).await);
    }
}
