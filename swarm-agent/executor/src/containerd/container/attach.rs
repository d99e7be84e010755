//! Clients of a container's output and stdin.
//!
//! Each client has a connection of its own to the log shim. One that attaches before a start is
//! connected when the task exists and its process has not begun, so it misses nothing.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::pending;
use futures::stream::{self, BoxStream, StreamExt as _};
use parking_lot::Mutex;
use swarm_agent_logs::live::{self, Frame};
use swarm_agent_logs::{LogQuery, LogSource, LogStream, reader};
use swarm_executor_base::sys::time;
use swarm_model::logs::driver::LogPlan;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;

use super::record::Record;
use super::stdio::{STDIN, StreamDirs};
use super::store::ContainerStore;
use crate::container_dir::ContainerDir;
use crate::containerd::client::Api;
use crate::executor::Attachment;
use crate::spec::{AttachSpec, ContainerId, closes_stdin};
use crate::{Error, Timestamp};

/// Chunks, of 64 KiB at most, that wait for a slow client or a slow process.
const CHANNEL_CHUNKS: usize = 4;
/// More than the pipes and the socket between a container and the agent can hold.
const MAX_REST_BYTES: usize = 8 << 20;

type Output = BoxStream<'static, (LogSource, Bytes)>;
/// Whether the process has been started. The sender is dropped when the run has ended.
type Run = watch::Receiver<bool>;

/// Attaches clients to containers, and tells them when a run starts and ends.
#[derive(Debug)]
pub(crate) struct Attachments {
    api: Api,
    containers: Arc<ContainerStore>,
    streams: StreamDirs,
    /// The clients of each container. Changed only under the container's lock.
    clients: Mutex<BTreeMap<ContainerId, Vec<Client>>>,
}

#[derive(Debug)]
struct Client {
    run: watch::Sender<bool>,
    /// Until it has its connection.
    waiting: Option<oneshot::Sender<UnixStream>>,
}

impl Attachments {
    pub(crate) fn new(api: Api, containers: Arc<ContainerStore>, streams: StreamDirs) -> Self {
        Self {
            api,
            containers,
            streams,
            clients: Mutex::default(),
        }
    }

    /// `connection` is `None` for a client of the next run.
    fn add(
        &self,
        id: &ContainerId,
        connection: Option<UnixStream>,
    ) -> (oneshot::Receiver<UnixStream>, Run) {
        let (sender, connected) = oneshot::channel();
        let (run, receiver) = watch::channel(connection.is_some());
        let waiting = match connection {
            Some(connection) => {
                drop(sender.send(connection));
                None
            }
            None => Some(sender),
        };
        let mut all = self.clients.lock();
        let clients = all.entry(id.clone()).or_default();
        clients.retain(|client| !client.run.is_closed());
        clients.push(Client { run, waiting });
        (connected, receiver)
    }

    /// Connects the clients that wait to the log shim of a new task.
    pub(super) async fn connect(&self, id: &ContainerId) {
        let waiting: Vec<_> = {
            let mut all = self.clients.lock();
            let clients = all.get_mut(id).into_iter().flatten();
            clients.filter_map(|client| client.waiting.take()).collect()
        };
        for client in waiting {
            match live::connect(&self.streams.directory(id)).await {
                // The client may have left.
                Ok(connection) => drop(client.send(connection)),
                Err(error) => {
                    tracing::warn!(container = %id, %error, "cannot connect to the log shim; a client gets no output");
                }
            }
        }
    }

    pub(super) fn started(&self, id: &ContainerId) {
        for client in self.clients.lock().get(id).into_iter().flatten() {
            client.run.send_replace(true);
        }
    }

    /// The run has ended. Clients still get the rest of its output.
    pub(super) fn end(&self, id: &ContainerId) {
        self.clients.lock().remove(id);
    }

    pub(crate) fn end_all(&self) {
        self.clients.lock().clear();
    }

    pub(crate) async fn attach(
        &self,
        id: &ContainerId,
        spec: AttachSpec,
    ) -> Result<Attachment, Error> {
        let _attaching = self.containers.lock(id).await;
        let record = self.containers.record(id).await?;
        let history = self.containers.directory(id).history();
        let can_start = record.setup.standalone.is_some() || !history.closed;

        let mut connection = None;
        if spec.stream && history.is_running() {
            connection = live::connect(&self.streams.directory(id)).await.ok();
        }
        if connection.is_none() && (!spec.stream || history.is_running() || !can_start) {
            return self.attach_to_log(id, &record, spec);
        }

        if spec.logs {
            check_log_is_kept(&record)?;
        }
        let log = spec.logs.then(|| self.containers.directory(id).log());
        // The log of a running container is read up to where the log shim takes over.
        let (earlier, log) = match connection {
            Some(_) => (stream::empty().boxed(), log),
            None => (replay(log.as_deref(), time::now()), None),
        };

        let (connected, run) = self.add(id, connection);
        let closes_stdin = closes_stdin(&record.setup);
        let stdin = (spec.stdin && record.setup.spec.open_stdin)
            .then(|| self.feed_stdin(id, run.clone(), closes_stdin));

        let (sender, frames) = mpsc::channel(CHANNEL_CHUNKS);
        tokio::spawn(relay(connected, run, sender));
        let later =
            ReceiverStream::new(frames).flat_map(move |frame| output(frame, log.as_deref()));
        Ok(Attachment {
            output: earlier.chain(later).boxed(),
            stdin,
            closes_stdin,
        })
    }

    /// Where no output will come, or the log shim has no socket: one of release 0.2.0, or one that
    /// has just ended.
    fn attach_to_log(
        &self,
        id: &ContainerId,
        record: &Record,
        spec: AttachSpec,
    ) -> Result<Attachment, Error> {
        let query = LogQuery {
            follow: spec.stream,
            tail: (!spec.logs).then_some(0),
            ..LogQuery::default()
        };
        let output = match read_log(self.containers.directory(id), record, query) {
            Err(Error::LogsNotKept) if !spec.logs => stream::empty().boxed(),
            lines => texts(lines?),
        };
        Ok(Attachment {
            output,
            stdin: None,
            closes_stdin: false,
        })
    }

    /// Passes a client's input on from the start of the run to its end.
    fn feed_stdin(
        &self,
        id: &ContainerId,
        mut run: Run,
        closes_stdin: bool,
    ) -> mpsc::Sender<Bytes> {
        let (sender, mut input) = mpsc::channel::<Bytes>(CHANNEL_CHUNKS);
        let api = self.api.clone();
        let id = id.clone();
        let fifo = self.streams.directory(&id).join(STDIN);
        let end = ended(run.clone());

        let feeding = async move {
            if run.wait_for(|started| *started).await.is_err() {
                return;
            }
            while let Some(bytes) = input.recv().await {
                if let Err(error) = write_fifo(&fifo, &bytes).await {
                    tracing::debug!(container = %id, %error, "dropping input: stdin is closed");
                }
            }
            if closes_stdin {
                api.close_stdin(&id, "").await;
            }
        };

        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = end => {}
                () = feeding => {}
            }
        });
        sender
    }
}

/// Reads a container's log. Following ends with the current run. A task's container that has not
/// started yet is waited for.
pub(crate) fn read_log(
    directory: ContainerDir,
    record: &Record,
    mut query: LogQuery,
) -> Result<LogStream, Error> {
    check_log_is_kept(record)?;

    let log = directory.log();
    let first = directory.history();
    query.follow &= first.started_at.is_some() || record.setup.standalone.is_none();

    let ended = move || {
        let history = directory.history();
        // A container whose directory is gone writes no more lines.
        !directory.exists() || history.closed || history.earlier_runs != first.earlier_runs
    };
    Ok(reader::read(log, query, ended))
}

fn check_log_is_kept(record: &Record) -> Result<(), Error> {
    if LogPlan::of(record.setup.log_driver.as_ref())?.no_files {
        return Err(Error::LogsNotKept);
    }
    Ok(())
}

/// Opens the FIFO for one write, so that an idle client does not keep stdin open after another
/// has closed it.
async fn write_fifo(fifo: &Path, bytes: &[u8]) -> std::io::Result<()> {
    pipe::OpenOptions::new()
        .open_sender(fifo)?
        .write_all(bytes)
        .await
}

async fn ended(mut run: Run) {
    while run.changed().await.is_ok() {}
}

/// Reads the log shim's frames as fast as the client takes them, until the run has ended. The
/// rest is read at once, because containerd kills a log shim that lingers.
async fn relay(connected: oneshot::Receiver<UnixStream>, run: Run, client: mpsc::Sender<Frame>) {
    let connection = tokio::select! {
        connection = connected => connection,
        () = client.closed() => return,
    };
    let Ok(mut frames) = connection.map(live::frames) else {
        return;
    };
    let paced = async {
        while let Ok(room) = client.reserve().await
            && let Some(frame) = frames.next().await
        {
            room.send(frame);
        }
        // A process may close its output and run on.
        pending::<()>().await;
    };
    tokio::select! {
        () = paced => {}
        () = ended(run) => {}
        () = client.closed() => return,
    }
    let (mut rest, mut bytes) = (Vec::new(), 0);
    while bytes < MAX_REST_BYTES
        && let Some(frame) = frames.next().await
    {
        bytes += frame.size();
        rest.push(frame);
    }
    let mut rest = stream::iter(rest).chain(frames);
    while let Some(frame) = rest.next().await
        && client.send(frame).await.is_ok()
    {}
}

/// What a frame gives a client. `log` is given if the client wants the earlier output.
fn output(frame: Frame, log: Option<&Path>) -> Output {
    match frame {
        Frame::Begin(until) => replay(log, until),
        Frame::Unfinished(..) if log.is_none() => stream::empty().boxed(),
        Frame::Unfinished(source, data) | Frame::Output(source, data) => {
            stream::iter([(source, data)]).boxed()
        }
    }
}

fn replay(log: Option<&Path>, until: Timestamp) -> Output {
    let query = LogQuery {
        until,
        ..LogQuery::default()
    };
    match log {
        Some(log) => texts(reader::read(log.to_owned(), query, || true)),
        None => stream::empty().boxed(),
    }
}

fn texts(lines: LogStream) -> Output {
    let texts = lines.map(|line| match line {
        Ok(line) => (line.source, Bytes::from(line.text)),
        Err(error) => (
            LogSource::Stderr,
            format!("Error attaching: {error}\n").into(),
        ),
    });
    texts.boxed()
}
