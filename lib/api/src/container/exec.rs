//! Commands in running containers.

use serde_json::{Value, json};
use swarm_derive::docker;

use super::detach::DetachKeys;
use crate::HttpError;

/// Request to prepare a command.
#[docker]
pub struct ExecCreate {
    /// Identifier of the container. Docker reads it from the path, but some clients repeat it here.
    pub container: String,
    /// User: `name` or `uid`, with an optional group.
    pub user: String,
    /// Whether to run the command with all capabilities.
    pub privileged: bool,
    /// Whether the command gets a terminal.
    pub tty: bool,
    /// Height and width of the terminal.
    pub console_size: Option<[u16; 2]>,
    /// Whether the client sends input.
    pub attach_stdin: bool,
    /// Whether the client wants standard error.
    pub attach_stderr: bool,
    /// Whether the client wants standard output.
    pub attach_stdout: bool,
    /// Whether the client will leave at once. Only the request to start the command decides that.
    pub detach: bool,
    /// Keys with which the user leaves the command's terminal; empty for `ctrl-p,ctrl-q`.
    pub detach_keys: String,
    /// Variables in addition to those of the container.
    pub env: Vec<String>,
    /// Working directory.
    pub working_dir: String,
    /// The executable and its arguments.
    pub cmd: Vec<String>,
}

impl ExecCreate {
    /// Parses the keys.
    pub fn keys(&self) -> Result<DetachKeys, HttpError> {
        let keys = &self.detach_keys;
        let invalid = |_| HttpError::invalid(format!("Invalid escape keys ({keys}) provided"));
        DetachKeys::parse(keys).map_err(invalid)
    }
}

/// The response to the request.
#[docker]
pub struct ExecCreated {
    /// Identifier of the command.
    pub id: String,
}

/// Request to start a command.
#[docker]
pub struct ExecStart {
    /// Whether to return at once, without the command's output.
    pub detach: bool,
    /// Whether the client expects a terminal's output, which has no frames.
    pub tty: bool,
    /// Height and width of the terminal.
    pub console_size: Option<[u16; 2]>,
}

/// What became of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExecState {
    /// It was not started yet.
    #[default]
    Created,
    /// It runs, with this process identifier.
    Running(u32),
    /// It has ended, with this exit code. `None` if the code is not known.
    Ended(Option<i64>),
}

/// Makes the response to `/exec/{id}/json`.
pub fn inspect(id: &str, container: &str, request: &ExecCreate, state: ExecState) -> Value {
    let (program, arguments) = request
        .cmd
        .split_first()
        .map_or(("", &[][..]), |(program, rest)| (program.as_str(), rest));
    let (pid, code) = match state {
        ExecState::Created => (0, None),
        ExecState::Running(pid) => (pid, None),
        ExecState::Ended(code) => (0, code),
    };
    json!({
        "ID": id,
        "Running": matches!(state, ExecState::Running(_)),
        "ExitCode": code,
        "ProcessConfig": {
            "tty": request.tty,
            "entrypoint": program,
            "arguments": arguments,
            "privileged": request.privileged,
            "user": request.user,
        },
        "OpenStdin": request.attach_stdin,
        "OpenStderr": request.attach_stderr,
        "OpenStdout": request.attach_stdout,
        "CanRemove": matches!(state, ExecState::Ended(_)),
        "ContainerID": container,
        "DetachKeys": "",
        "Pid": pid,
    })
}
