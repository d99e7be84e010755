//! A command in the container of a task.

use alloc::{format, string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    id::TaskId,
    types::{Node, NodeState, Task, TaskState},
};

/// Number of [`CallInput::Stdin`] that may be on their way. The agent can therefore always read its
/// input, and sees a resize or the end of the call even while the command reads nothing.
pub const STDIN_WINDOW: usize = 16;
/// Most bytes in one [`CallInput::Stdin`].
pub const STDIN_CHUNK_BYTES: usize = 32 * 1024;

/// What to run. It names a task instead of a container, so that it reaches no standalone container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecRequest {
    pub task: TaskId,
    pub command: Vec<String>,
    /// `NAME=value` pairs, in addition to the container's.
    pub env: Vec<String>,
    /// `None` for the container's.
    pub user: Option<String>,
    /// `None` for the container's.
    pub workdir: Option<String>,
    pub tty: bool,
    pub stdin: bool,
    pub privileged: bool,
    /// The first size of the terminal; zero if it is not known.
    pub height: u16,
    pub width: u16,
}

/// What the caller sends while a command or a network test runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallInput {
    /// The agent acknowledges each with [`super::ReplyItem::StdinTaken`].
    Stdin(Vec<u8>),
    CloseStdin,
    Resize {
        height: u16,
        width: u16,
    },
    /// The output is no longer wanted, and the command is to outlive the call. Otherwise it gets
    /// SIGHUP when the call ends before it.
    Detach,
    /// All nodes of a test are prepared, but for those with these numbers.
    StartProbes {
        absent: Vec<u16>,
    },
    /// All nodes have sent their probes.
    EndProbes,
}

/// The container of a task, or why no command can run in it.
pub fn exec_container<'a>(task: &'a Task, node: Option<&Node>) -> Result<&'a str, String> {
    let runs = matches!(task.status.state, TaskState::Starting | TaskState::Running);
    let container = task.status.container.as_ref().filter(|_| runs);
    let agent = node.and_then(|node| Some((node.status.state, node.description.as_ref()?)));
    let (Some(container), Some((state, agent))) = (container, agent) else {
        return Err(format!("task {} is not running", task.id));
    };
    let name = &agent.hostname;
    if state == NodeState::Down {
        return Err(format!("node {name} is down"));
    }
    Ok(&container.container_id)
}
