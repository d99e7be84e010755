//! A command in a task on any node, in the form that the routes know from local containers.
//! `cluster::agent_calls` is the other end.

use std::future::pending;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use swarm_agent_engine_api::{ExecSession, HostError};
use swarm_api::{container::exec::ExecCreate, logs::LogSource};
use swarm_model::{
    agent_call::{
        AgentRequest, CallFailure, CallInput, ExecRequest, ReplyItem, STDIN_CHUNK_BYTES,
        STDIN_WINDOW,
    },
    id::{NodeId, TaskId},
};
use swarm_proto::client::{AgentsClient, ReplyStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

/// The exit code if the command's own is not known, as with ssh.
const CONNECTION_FAILED: u8 = 255;
/// Number of chunks that may wait in each direction.
const QUEUE: usize = 2;

/// Starts the command. `agents` must have a connection of its own.
pub(super) async fn start(
    agents: AgentsClient,
    node: &NodeId,
    task: &TaskId,
    request: ExecCreate,
) -> Result<ExecSession, HostError> {
    let (tty, has_stdin) = (request.tty, request.attach_stdin);
    let (to_agent, inputs) = mpsc::channel(QUEUE);
    let request = AgentRequest::Exec(exec_request(task, request));
    let opened = agents.open(node, &request, inputs).await;
    let (pid, reply) = started(opened, node).await?;
    let (printed, output) = mpsc::channel(QUEUE);
    let (input, stdin) = mpsc::channel(QUEUE);
    let (resize, sizes) = mpsc::channel(1);
    let (detach, detached) = oneshot::channel();
    let call = Call {
        node: node.clone(),
        tty,
        to_agent,
        printed,
        window: Semaphore::new(STDIN_WINDOW),
    };
    let exit = tokio::spawn(async move {
        let to_agent = async {
            tokio::join!(call.send_stdin(stdin), call.send_sizes(sizes));
            pending().await
        };
        tokio::select! {
            biased;
            () = call.client_gone(detached) => None,
            code = call.receive(reply) => Some(code),
            never = to_agent => never,
        }
    });
    Ok(ExecSession {
        pid,
        output: ReceiverStream::new(output).boxed(),
        exit: exit.map(|code| code.ok().flatten()).boxed(),
        input: has_stdin.then_some(input),
        resize: tty.then_some(resize),
        detach: Some(detach),
    })
}

fn exec_request(task: &TaskId, request: ExecCreate) -> ExecRequest {
    let given = |text: String| Some(text).filter(|text| !text.is_empty());
    let [height, width] = request.console_size.unwrap_or_default();
    ExecRequest {
        task: task.clone(),
        command: request.cmd,
        env: request.env,
        user: given(request.user),
        workdir: given(request.working_dir),
        tty: request.tty,
        stdin: request.attach_stdin,
        privileged: request.privileged,
        height,
        width,
    }
}

/// Waits for the process identifier.
async fn started(
    opened: Result<ReplyStream, CallFailure>,
    node: &NodeId,
) -> Result<(u32, ReplyStream), HostError> {
    let failed = |failure| HostError::CannotExecute {
        code: CONNECTION_FAILED.into(),
        reason: format!("cannot run the command on node {node}: {failure}"),
    };
    let mut reply = opened.map_err(failed)?;
    match reply.next().await.transpose().map_err(failed)? {
        Some(ReplyItem::Started(pid)) => Ok((pid, reply)),
        Some(ReplyItem::NotStarted { code, reason }) => {
            Err(HostError::CannotExecute { code, reason })
        }
        Some(_) | None => Err(failed(CallFailure::Unsupported)),
    }
}

/// The call of a running command. Dropping it ends the call.
struct Call {
    node: NodeId,
    tty: bool,
    to_agent: mpsc::Sender<CallInput>,
    printed: mpsc::Sender<(LogSource, Bytes)>,
    /// The chunks of stdin that the agent has room for.
    window: Semaphore,
}

impl Call {
    /// Passes the output on, and returns the exit code.
    async fn receive(&self, mut reply: ReplyStream) -> i64 {
        let failure = loop {
            match reply.next().await {
                Some(Ok(ReplyItem::Stdout(bytes))) => self.print(LogSource::Stdout, bytes).await,
                Some(Ok(ReplyItem::Stderr(bytes))) => self.print(LogSource::Stderr, bytes).await,
                Some(Ok(ReplyItem::StdinTaken)) => self.window.add_permits(1),
                Some(Ok(ReplyItem::Exited(code))) => return code.into(),
                Some(Ok(_)) => {}
                Some(Err(failure)) => break failure,
                None => break CallFailure::NotConnected,
            }
        };
        let (node, end) = (&self.node, if self.tty { "\r\n" } else { "\n" });
        let text = format!("lost the connection to the command on node {node}: {failure}{end}");
        self.print(LogSource::Stderr, text.into()).await;
        CONNECTION_FAILED.into()
    }

    async fn print(&self, source: LogSource, bytes: Vec<u8>) {
        drop(self.printed.send((source, bytes.into())).await); // the client may have detached
    }

    /// A call that has ended shows in its reply.
    async fn send(&self, input: CallInput) {
        drop(self.to_agent.send(input).await);
    }

    async fn send_stdin(&self, mut stdin: mpsc::Receiver<Bytes>) {
        while let Some(bytes) = stdin.recv().await {
            for chunk in bytes.chunks(STDIN_CHUNK_BYTES) {
                if let Ok(room) = self.window.acquire().await {
                    room.forget();
                }
                self.send(CallInput::Stdin(chunk.to_vec())).await;
            }
        }
        self.send(CallInput::CloseStdin).await;
    }

    async fn send_sizes(&self, mut sizes: mpsc::Receiver<[u16; 2]>) {
        while let Some([height, width]) = sizes.recv().await {
            self.send(CallInput::Resize { height, width }).await;
        }
    }

    /// Resolves when the output is dropped, unless the client has detached before.
    async fn client_gone(&self, mut detached: oneshot::Receiver<()>) {
        self.printed.closed().await;
        if detached.try_recv().is_ok() {
            self.send(CallInput::Detach).await;
            pending::<()>().await;
        }
    }
}
